//! Renews the operator's certificate automatically after a successful command, once two thirds of its lifetime have
//! passed. The old certificate stays valid until it expires, so an interrupted renewal leaves a working context.

use crate::exit::{Exit, Failure};
use crate::operators::key_pair;
use crate::session::Session;
use crate::{duration, moment};
use proto::admin::operators_client::OperatorsClient;
use proto::admin::{RenewOperatorReply, RenewOperatorRequest};
use std::time::Duration;
use x509_parser::parse_x509_certificate;

/// Bounds the renewal, which runs after the user's command has finished and printed its output.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Expected rejections, which cause no warning: the operator's access has a fixed end, certificates are signed
/// externally, or nodes run an older release.
const EXPECTED_RENEWAL_REJECTIONS: [&str; 4] = ["fixed_end", "signed_outside", "feature_level", "unsupported"];

/// Renews the certificate if it is due. On failure it prints a warning, and the next command retries.
pub async fn renew_if_due(session: &Session) {
    if let Err(warning) = try_renew_if_due(session).await {
        session.printer.notice(&format!("warning: {warning}"));
    }
}

/// Like [`renew_if_due`], but returns the warning.
pub async fn try_renew_if_due(session: &Session) -> Result<(), String> {
    let Some((not_before_ms, not_after_ms)) = session.context.certificates.first().and_then(|der| validity(der)) else {
        return Ok(());
    };
    if !is_due(not_before_ms, not_after_ms, moment::now_ms()) {
        return Ok(());
    }
    let renewed = tokio::time::timeout(TIMEOUT, renew(session)).await.unwrap_or_else(|_| {
        let message = format!("no response within {}", duration::text(duration::millis(TIMEOUT)));
        Err(Failure::new(Exit::Unreachable, "timed_out", message, ""))
    });
    match renewed {
        Err(failure) if !EXPECTED_RENEWAL_REJECTIONS.contains(&failure.kind.as_str()) => Err(format!(
            "this operator's certificate expires {} and was not renewed: {}",
            moment::text_or(not_after_ms, "never"),
            failure.message
        )),
        _ => Ok(()),
    }
}

async fn renew(session: &Session) -> Result<(), Failure> {
    let context = &session.context;
    let aside = context.begin_renewal()?;
    let (key, certificate_request_pem) = key_pair(&context.operator)?;
    session.client.restart();
    let call = async |channel, write| {
        let certificate_request_pem = certificate_request_pem.clone();
        OperatorsClient::new(channel).renew(RenewOperatorRequest { write: Some(write), certificate_request_pem }).await
    };
    let reply: RenewOperatorReply = session.client.write("quoratectl operators list", call).await?;
    if reply.was_superseded {
        let until = context.certificates.first().and_then(|der| validity(der)).map_or(0, |(_, end_ms)| end_ms);
        session.printer.notice(&format!(
            "warning: this copy of the context had a superseded certificate, which expires {}. If each run starts from \
             the same copy, as from a CI secret, replace that copy before then: quoratectl operators reissue {}",
            moment::text_or(until, "soon"),
            context.operator
        ));
    }
    context.finish_renewal(aside, reply.certificate_pem, key.to_string())
}

/// A certificate's `notBefore` and `notAfter`, in Unix milliseconds.
fn validity(der: &[u8]) -> Option<(u64, u64)> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
    let validity = certificate.validity();
    Some((ms(validity.not_before.timestamp()), ms(validity.not_after.timestamp())))
}

/// Whether two thirds of a certificate's lifetime have passed.
fn is_due(not_before_ms: u64, not_after_ms: u64, now_ms: u64) -> bool {
    let life = not_after_ms.saturating_sub(not_before_ms);
    now_ms.saturating_sub(not_before_ms) > life / 3 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_after_two_thirds_of_the_lifetime() {
        assert!(!is_due(1000, 1900, 500), "a clock that is late");
        assert!(!is_due(1000, 1900, 1600));
        assert!(is_due(1000, 1900, 1601));
        assert!(is_due(1000, 1900, 5000));
    }
}
