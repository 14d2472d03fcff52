//! `quoratectl login`: issues a certificate valid for some hours to an operator who authenticates with an identity
//! provider. The user opens a URL and enters a code; the node handles the exchange with the provider.

use crate::client::{self, transport};
use crate::command_line::Global;
use crate::context::LoginContext;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::operators::{key_pair, role_text};
use crate::render::{Block, CommandOutput, Printer};
use proto::admin::logins_client::LoginsClient;
use proto::admin::{BeginLoginRequest, FinishLoginReply, FinishLoginRequest};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Lower bound on the polling interval that the provider specifies.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Response metadata on a pending reply: the provider asks for a longer polling interval.
const SLOW_DOWN: &str = "quorate-slow-down";
/// How much the interval grows on each such request (RFC 8628, 3.5).
const SLOW_DOWN_STEP: Duration = Duration::from_secs(5);
/// A failed poll doubles the interval, up to this value.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Upper bound on the time that the user has to enter the code.
const CODE_LIFE_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Serialize)]
struct LoginData {
    operator: String,
    role: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    team: String,
    context: String,
    expires_at: Option<String>,
}

/// The nodes to contact for a login, and how to connect to them.
struct LoginEndpoints {
    context: LoginContext,
    endpoints: Vec<String>,
    tls: TlsConnector,
    within: Duration,
}

/// Logs in and stores the certificate in the context.
pub async fn run(global: &Global, printer: Printer) -> Result<(), Failure> {
    let chosen = global.context.clone().or_else(|| std::env::var("QUORATE_CONTEXT").ok());
    let context = LoginContext::load(chosen.as_deref())?;
    let endpoints = if global.endpoints.is_empty() { &context.endpoints } else { &global.endpoints };
    let endpoints = endpoints.iter().map(|text| transport::endpoint(text)).collect::<Result<Vec<_>, _>>()?;
    let tls = transport::tls_without_certificate(&context.path, &context.authorities)?;
    let nodes = LoginEndpoints { context, endpoints, tls, within: global.timeout.unwrap_or(client::TIMEOUT_DEFAULT) };

    let begun = nodes.ask(async |channel| LoginsClient::new(channel).begin(BeginLoginRequest {}).await).await;
    let begun = begun.map_err(|(failure, _)| failure)?.into_inner();
    let address = if begun.verification_uri_complete.is_empty() {
        &begun.verification_uri
    } else {
        &begun.verification_uri_complete
    };
    printer.notice(&format!("To log in, open {address}\nand check that it shows the code {}", begun.user_code));
    let (key, certificate_request_pem) = key_pair("login")?;
    let until = Instant::now() + Duration::from_millis(begun.expires_ms).min(CODE_LIFE_MAX);
    let mut interval = Duration::from_millis(begun.interval_ms).max(INTERVAL_MIN);
    let done: FinishLoginReply = loop {
        sleep(interval).await;
        let request = FinishLoginRequest {
            device_code: begun.device_code.clone(),
            certificate_request_pem: certificate_request_pem.clone(),
        };
        match nodes.ask(async |channel| LoginsClient::new(channel).finish(request.clone()).await).await {
            Ok(answer) if !answer.get_ref().pending => break answer.into_inner(),
            Ok(answer) if answer.metadata().contains_key(SLOW_DOWN) => interval += SLOW_DOWN_STEP,
            Ok(_) => {}
            Err((failure, true)) if Instant::now() < until => {
                printer.notice(&format!("Trying again: {}", failure.message));
                interval = interval.saturating_mul(2).min(BACKOFF_MAX).max(interval);
            }
            Err((failure, _)) => return Err(failure),
        }
        if Instant::now() >= until {
            return Err(Failure::new(Exit::NotPermitted, "code_expired", "the code has expired", "log in again"));
        }
    };
    nodes.context.keep(&done.name, done.certificate_pem, key.to_string())?;
    let role = role_text(&done.role, &done.team);
    let told = format!("Logged in as {} ({role}) until {}.", done.name, moment::text_or(done.expires_at_ms, "-"));
    let data = LoginData {
        operator: done.name,
        role: done.role,
        team: done.team,
        context: nodes.context.path.display().to_string(),
        expires_at: moment::text(done.expires_at_ms),
    };
    printer.answer(&CommandOutput::new(data, vec![Block::Text(told)]))
}

impl LoginEndpoints {
    /// Tries the nodes in turn until one responds. A failure comes with whether it may pass.
    async fn ask<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<Response<T>, (Failure, bool)> {
        let mut failed = Failure::usage("the context has no endpoints", "");
        for endpoint in &self.endpoints {
            let asked = async {
                let connecting = transport::connect(endpoint, &self.tls, self.within);
                let (channel, key) = connecting.await.map_err(|failure| (failure, true))?;
                // Entering a code supplied by a removed node would log in that node instead of this machine.
                if !self.context.voters.is_empty() && !self.context.voters.contains(&key) {
                    let message = format!("{endpoint}: it is not a voter that this context knows");
                    return Err((Failure::new(Exit::Unreachable, "not_a_voter", message, ""), true));
                }
                call(channel).await.map_err(|status| {
                    let passes = matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled);
                    (client::refused(&status), passes)
                })
            };
            match timeout(self.within, asked).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err((failure, false))) => return Err((failure, false)),
                Ok(Err((failure, true))) => failed = failure,
                Err(_) => {
                    failed =
                        Failure::new(Exit::Unreachable, "timed_out", format!("{endpoint}: no response in time"), "")
                }
            }
        }
        Err((failed, true))
    }
}
