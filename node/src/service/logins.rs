//! Operator login through an identity provider (OAuth 2.0 device authorization, RFC 8628). `quoratectl login` shows a
//! code, the person approves it at the provider, and this node asks the provider for their identity. The node then
//! signs a certificate that lasts some hours. From then on the gate and the audit log treat the operator like any
//! other.
//!
//! Login rights are configured in the node settings and not in resources. Otherwise an operator who may write resources
//! could become an admin. For the same reason, the provider's keys are fetched for each login and not taken from an
//! issuer resource.

use crate::{
    admin_log::LoginNote,
    config::LoginSettings,
    http_client::{FORM, OutboundClient},
    job::issuers::fetch_keys,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Method, Request as HttpRequest, StatusCode, header};
use http_body_util::Full;
use machine::{
    Actor, Command, Name, Outcome, Registry, RequestId, Wall,
    operator::{
        OperatorCertificate, Role,
        subjects::{LoginSubject, SubjectLogin},
    },
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pki::{
    OperatorLife, PEM_BYTES_MAX,
    enrol::{Registrar, eligible},
    problem::{Problem, done},
};
use proto::admin::{BeginLoginReply, BeginLoginRequest, FinishLoginReply, FinishLoginRequest, logins_server::Logins};
use raft::Fence;
use resources::document::Issuer;
use serde::{Deserialize, de::DeserializeOwned};
use std::{fmt, sync::Arc, time::Duration};
use tokens::{ClaimPath, IssuerSettings, TrustedIssuer, VerifiedToken};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Code, Request, Response, Status, metadata::MetadataValue};

/// Maximum concurrent login calls. They are unauthenticated, and each one queries the provider.
const AT_A_TIME: usize = 4;
/// Timeout for one request to the provider.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a device code, which the client sends back.
const DEVICE_CODE_BYTES_MAX: usize = 4 * 1024;
/// How long a login waits until all nodes know the certificate.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval if the provider specifies none (RFC 8628, 3.2).
const INTERVAL_S: u64 = 5;
/// Maximum characters of a provider's explanation, or of a list of groups, in an error.
const QUOTED_CHARS_MAX: usize = 500;
/// Separates the PKCE verifier from the device code. The client keeps both, because any voter may finish a login.
const VERIFIER_END: &str = ".pkce.";

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Response metadata on a pending reply: the provider asks for a longer polling interval. Older clients ignore it.
const SLOW_DOWN: &str = "quorate-slow-down";

/// Logs in operators that an identity provider has authenticated. Clones share state.
#[derive(Clone)]
pub struct OperatorLogins {
    registrar: Registrar,
    client: OutboundClient,
    settings: Option<Arc<LoginSettings>>,
    working: Arc<Semaphore>,
}

/// The fields used from the provider's discovery document.
#[derive(Deserialize)]
struct ProviderEndpoints {
    issuer: String,
    device_authorization_endpoint: Option<String>,
    token_endpoint: String,
}

#[derive(Deserialize)]
struct DeviceAuthorization {
    device_code: String,
    user_code: String,
    verification_uri: String,
    #[serde(default)]
    verification_uri_complete: String,
    expires_in: u64,
    interval: Option<u64>,
}

#[derive(Deserialize)]
struct IssuedTokens {
    id_token: Option<String>,
}

#[derive(Deserialize)]
struct OauthError {
    error: String,
    error_description: Option<String>,
}

/// A user that the provider has identified, and what its groups grant.
struct Person {
    subject: LoginSubject,
    name: Name,
    role: Role,
    team: Option<Name>,
}

impl OauthError {
    fn message(&self) -> String {
        let description = self.error_description.as_ref().map(|text| format!(": {}", quoted(text)));
        format!("the identity provider returned the error {}{}", quoted(&self.error), description.unwrap_or_default())
    }
}

impl OperatorLogins {
    /// Login is disabled if `settings` is `None`.
    #[must_use]
    pub fn new(registrar: Registrar, settings: Option<LoginSettings>, link_local: bool) -> Self {
        let client = OutboundClient::new(link_local);
        Self { registrar, client, settings: settings.map(Arc::new), working: Arc::new(Semaphore::new(AT_A_TIME)) }
    }

    fn settings(&self) -> Result<&Arc<LoginSettings>, Problem> {
        if !self.registrar.raft().voters().contains(&self.registrar.node) {
            let voters: Vec<String> = eligible(&self.registrar.raft().view(), self.registrar.node)
                .iter()
                .map(|member| member.address.clone())
                .collect();
            let message = "this node has no vote and cannot log operators in";
            return Err(Problem::new(Code::Unavailable, "learner", message).ask(voters));
        }
        self.settings.as_ref().ok_or_else(|| {
            Problem::refused("no_logins", "operators of this cluster do not log in through an identity provider")
                .hint("an admin can name one in the node settings, under [operator_login]")
        })
    }

    async fn endpoints(&self, settings: &LoginSettings) -> Result<ProviderEndpoints, String> {
        let address = format!("{}/.well-known/openid-configuration", settings.issuer.trim_end_matches('/'));
        let (_, answer) = self.ask(Method::GET, &address, String::new()).await?;
        let found: ProviderEndpoints = read(&address, &answer)?;
        if found.issuer != settings.issuer {
            return Err(format!(
                "{address}: the discovery document names the issuer {:?}: configure exactly that value",
                found.issuer
            ));
        }
        Ok(found)
    }

    /// Sends a request to the provider. Error responses are returned too, because their body gives the reason.
    async fn ask(&self, method: Method, address: &str, form: String) -> Result<(StatusCode, Bytes), String> {
        let failed = |error: String| format!("{address}: {error}");
        let request = HttpRequest::builder()
            .method(method)
            .uri(address)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, FORM)
            .body(Full::from(form))
            .map_err(|_| failed("invalid URL".to_owned()))?;
        let response = timeout(ANSWER_TIMEOUT, self.client.send(request, None, ANSWER_BYTES_MAX)).await;
        let response = response.map_err(|_| failed(format!("no response within {ANSWER_TIMEOUT:?}")))?;
        response.map(|response| (response.status(), response.into_body())).map_err(|error| failed(error.to_string()))
    }

    /// Posts a form to an OAuth endpoint. The inner error is the provider's rejection, the outer one a fault that may
    /// pass.
    async fn post<T: DeserializeOwned>(&self, address: &str, form: String) -> Result<Result<T, OauthError>, Problem> {
        let (status, answer) = self.ask(Method::POST, address, form).await.map_err(|error| silent(&error))?;
        if status.is_success() {
            return read(address, &answer).map(Ok).map_err(|error| silent(&error));
        }
        let may_pass = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        match read::<OauthError>(address, &answer) {
            Ok(told) if !may_pass || told.error == "slow_down" => Ok(Err(told)),
            Ok(told) => Err(silent(&format!("{address}: the response is {status}: {:?}", told.error))),
            Err(_) => Err(silent(&format!("{address}: the response is {status}"))),
        }
    }

    async fn begin_login(&self) -> Result<BeginLoginReply, Problem> {
        let settings = self.settings()?;
        let endpoints = self.endpoints(settings).await.map_err(|error| silent(&error))?;
        let address = endpoints.device_authorization_endpoint;
        let address = address.ok_or_else(|| silent("the provider does not support device authorization"))?;
        let (mut scope, mut verifier) = (settings.scope.clone(), None::<String>);
        // Each of the two fallbacks is taken at most once.
        let begun = loop {
            let challenge = verifier.as_ref().map(|verifier| URL_SAFE_NO_PAD.encode(pki::sha256(verifier.as_bytes())));
            let mut fields = vec![("client_id", settings.client_id.as_str()), ("scope", &scope)];
            fields
                .extend(challenge.iter().flat_map(|it| [("code_challenge", &**it), ("code_challenge_method", "S256")]));
            let told = match self.post::<DeviceAuthorization>(&address, form(&fields)).await? {
                Ok(begun) => break begun,
                Err(told) => told,
            };
            let fewer = Vec::from_iter(scope.split(' ').filter(|scope| *scope != "groups")).join(" ");
            match told.error.as_str() {
                // `groups` is not a standard scope. Some providers reject it, and others need it without advertising it.
                "invalid_scope" if fewer != scope => scope = fewer,
                // A provider that requires PKCE responds so (RFC 7636, 4.4.1). RFC 8628 has no PKCE, so others get none.
                "invalid_request" if verifier.is_none() => {
                    let random = pki::random::<32>().map_err(|error| Problem::internal(error.to_string()))?;
                    verifier = Some(URL_SAFE_NO_PAD.encode(random));
                }
                error => {
                    tracing::warn!(%address, error = %told.message(), "the identity provider rejects the start of a login");
                    return Err(refused(told.message()).hint(match error {
                        "invalid_scope" => "an admin can check operator_login.scope",
                        "invalid_client" => "an admin can check that operator_login.client_id names a public client",
                        _ => "an admin can check the settings of the client at the provider",
                    }));
                }
            }
        };
        Ok(BeginLoginReply {
            verification_uri: begun.verification_uri,
            user_code: begun.user_code,
            verification_uri_complete: begun.verification_uri_complete,
            device_code: verifier.map(|verifier| verifier + VERIFIER_END).unwrap_or_default() + &begun.device_code,
            interval_ms: begun.interval.unwrap_or(INTERVAL_S).saturating_mul(1000),
            expires_ms: begun.expires_in.saturating_mul(1000),
        })
    }

    async fn finish_login(
        &self,
        request: FinishLoginRequest,
        note: &LoginNote,
    ) -> Result<Response<FinishLoginReply>, Problem> {
        let settings = self.settings()?;
        let FinishLoginRequest { device_code, certificate_request_pem } = request;
        if device_code.len() > DEVICE_CODE_BYTES_MAX || certificate_request_pem.len() > PEM_BYTES_MAX {
            return Err(Problem::invalid("the request is too long"));
        }
        let endpoints = self.endpoints(settings).await.map_err(|error| silent(&error))?;
        let (verifier, code) = device_code.split_once(VERIFIER_END).unzip();
        let code = code.unwrap_or(&device_code);
        let mut asked = vec![("grant_type", DEVICE_GRANT), ("device_code", code), ("client_id", &settings.client_id)];
        asked.extend(verifier.map(|verifier| ("code_verifier", verifier)));
        let tokens = match self.post::<IssuedTokens>(&endpoints.token_endpoint, form(&asked)).await? {
            Ok(tokens) => tokens,
            Err(told) => return pending(&told),
        };
        let token = tokens
            .id_token
            .ok_or_else(|| silent("the provider returned no ID token: the scope must include openid"))?;
        let Person { subject, name, role, team } = self.person(settings, &token, note).await?;
        note.update(|line| (line.role, line.team) = (Some(role.as_str()), team.as_ref().map(ToString::to_string)));
        let raft = self.registrar.raft();
        let registry = &raft.view().registry;
        // An operator keeps its name when the user's address changes.
        let name = registry.operator_subjects.get(&subject).cloned().flatten().unwrap_or(name);
        note.update(|line| line.operator = Some(name.to_string()));
        let life = OperatorLife::Fixed(settings.expires);
        let signed = self.registrar.sign_operator(&certificate_request_pem, &name, life).await?;
        let random = pki::random().map_err(|error| Problem::internal(error.to_string()))?;
        let request = RequestId { issued: Wall(self.registrar.now_ms()), random: u128::from_be_bytes(random) };
        let (sha256, not_after) = (signed.sha256, Wall(signed.not_after_ms));
        let certificate = OperatorCertificate { sha256, not_after };
        let login = SubjectLogin { subject, name: name.clone(), role, team: team.clone(), certificate };
        let command = Command::LogInSubject(login);
        let written =
            raft.propose(request, Actor::Node(self.registrar.node), command, Fence::Within(FENCE_TIMEOUT)).await?;
        if matches!(&written.outcome, Outcome::Refused(machine::ProposalRejection::AlreadyExists { .. })) {
            return Err(unavailable_name(&raft.view().registry, &subject, &name));
        }
        if let (Some(team), Outcome::Refused(machine::ProposalRejection::NotFound { .. })) = (&team, &written.outcome) {
            return Err(refused(format!("the groups of {name} map to the team {team}, which does not exist"))
                .hint("an admin can define it under `teams` in a resource file"));
        }
        let revision = done(written.outcome, raft.time().wall)?;
        note.update(|line| (line.revision, line.certificate_sha256) = (Some(revision), Some(hex::encode(sha256))));
        let team = team.map(String::from).unwrap_or_default();
        tracing::info!(operator = %name, role = role.as_str(), team = team.as_str(), "an operator has logged in");
        Ok(Response::new(FinishLoginReply {
            pending: false,
            name: name.to_string(),
            role: role.as_str().to_owned(),
            certificate_pem: signed.pem,
            authorities_pem: Registrar::anchors_pem(&raft.view())
                .map_err(|error| Problem::internal(error.to_string()))?,
            expires_at_ms: signed.not_after_ms,
            team,
        }))
    }

    /// Verifies the ID token, and returns the person that it identifies.
    async fn person(&self, settings: &LoginSettings, token: &str, note: &LoginNote) -> Result<Person, Problem> {
        let keys = fetch_keys(&self.client, &described(&settings.issuer)).await.map_err(|error| silent(&error))?.keys;
        let name = Name::new("login").map_err(|error| Problem::internal(error.to_string()))?;
        let issuer = TrustedIssuer {
            settings: IssuerSettings {
                roles: ClaimPath::new(&settings.groups),
                allows_id_tokens: true,
                ..IssuerSettings::new(name, &settings.issuer, vec![settings.client_id.clone()])
            },
            keys,
        };
        let now = self.registrar.raft().date().presumed();
        let token = tokens::verify(token, [&issuer], now)
            .map_err(|error| refused(format!("the provider's token is not accepted: {error}")))?;
        note.update(|line| line.operator = verified_name(settings, &token).ok().map(|(name, _)| name.into()));
        identified(settings, &token).map_err(refused)
    }
}

/// The reply to a poll that the provider has rejected, unless the rejection is final (RFC 8628, 3.5).
fn pending(told: &OauthError) -> Result<Response<FinishLoginReply>, Problem> {
    let mut response = Response::new(FinishLoginReply { pending: true, ..Default::default() });
    match told.error.as_str() {
        "authorization_pending" => {}
        "slow_down" => {
            response.metadata_mut().insert(SLOW_DOWN, MetadataValue::from_static("true"));
        }
        _ => return Err(refused(told.message())),
    }
    Ok(response)
}

/// The error for a login under a name that the user cannot have.
fn unavailable_name(registry: &Registry, subject: &LoginSubject, name: &Name) -> Problem {
    if registry.is_subject_revoked(subject) {
        return refused("the access of this user was revoked".to_owned());
    }
    refused(format!("the name {name} belongs to another operator, or to one that was revoked"))
        .hint(format!("an admin can free it with `quoratectl operators release {name}`"))
}

/// The subject of a token, with the name, role and team that the token gives it.
fn identified(settings: &LoginSettings, token: &VerifiedToken) -> Result<Person, String> {
    let (name, said) = verified_name(settings, token)?;
    let subject = token.subject.as_deref().filter(|subject| !subject.is_empty());
    let subject = LoginSubject::new(&settings.issuer, subject.ok_or("the provider's token has no claim \"sub\"")?);
    let (role, team) = settings.grant(|group| token.roles.iter().any(|role| **role == *group)).ok_or_else(|| {
        let arrived = if token.roles.is_empty() { "none".to_owned() } else { quoted(&token.roles.join(", ")) };
        let claim = &settings.groups;
        format!(
            "{said} is in no group that may administer this cluster: the ID token's claim {claim:?} lists {arrived}"
        )
    })?;
    Ok(Person { subject, name, role, team })
}

/// A text of the provider, shortened and escaped for an error.
fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "…" } else { "" })
}

/// The name of a token's subject as an operator, and as the provider writes it.
fn verified_name<'t>(settings: &LoginSettings, token: &'t VerifiedToken) -> Result<(Name, &'t str), String> {
    let said = token.claims.get(&settings.name).and_then(|name| name.as_str());
    let said = said.ok_or_else(|| format!("the provider's token has no claim {:?} with a name", settings.name))?;
    if token.is_unverified(&settings.name, said) {
        return Err(format!("the provider has not verified the address {said}"));
    }
    if said.contains('@')
        && settings.name != "sub"
        && !settings.trust_addresses
        && token.claims.get("email_verified").is_none()
    {
        return Err(format!(
            "the address {said} is not marked as verified (`email_verified`): if the provider verifies every address, \
             an admin can set operator_login.trust_addresses"
        ));
    }
    let name =
        Name::new(&escaped(said)).map_err(|error| format!("{said:?} cannot be the name of an operator: {error}"))?;
    Ok((name, said))
}

/// Replaces each byte that a name cannot contain by `..` and its hexadecimal value. An e-mail address has no two dots
/// in a row, so the result is not the address of another person.
fn escaped(text: &str) -> String {
    let escape = |byte: u8| {
        let is_kept = byte.is_ascii_alphanumeric() || b"._-+@".contains(&byte);
        if is_kept { char::from(byte).to_string() } else { format!("..{byte:02x}") }
    };
    if text.contains('@') { text.bytes().map(escape).collect() } else { text.to_owned() }
}

/// A minimal issuer document, only used to fetch keys by discovery.
fn described(issuer: &str) -> Issuer {
    Issuer { issuer: issuer.to_owned(), ..Issuer::default() }
}

fn form(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
    fields.collect::<Vec<_>>().join("&")
}

fn read<T: DeserializeOwned>(address: &str, answer: &[u8]) -> Result<T, String> {
    serde_json::from_slice(answer).map_err(|error| format!("{address}: invalid response: {error}"))
}

/// The error for a fault of the provider or the settings. Details go to the log, not to the unauthenticated caller.
fn silent(error: &str) -> Problem {
    tracing::warn!(%error, "an operator cannot log in");
    Problem::new(Code::Unavailable, "provider_unavailable", "the identity provider is unavailable")
        .hint("see the node's log for the cause")
}

fn refused(message: String) -> Problem {
    Problem::new(Code::PermissionDenied, "not_permitted", message)
}

impl fmt::Debug for OperatorLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OperatorLogins")
    }
}

#[tonic::async_trait]
impl Logins for OperatorLogins {
    async fn begin(&self, _: Request<BeginLoginRequest>) -> Result<Response<BeginLoginReply>, Status> {
        let _working = self.working.try_acquire().map_err(|_| busy())?;
        Ok(Response::new(self.begin_login().await?))
    }

    async fn finish(&self, request: Request<FinishLoginRequest>) -> Result<Response<FinishLoginReply>, Status> {
        let _working = self.working.try_acquire().map_err(|_| busy())?;
        let note = request.extensions().get::<LoginNote>().cloned().unwrap_or_default();
        Ok(self.finish_login(request.into_inner(), &note).await?)
    }
}

fn busy() -> Problem {
    Problem::new(Code::Unavailable, "overloaded", "too many concurrent logins: try again in a moment")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn groups_map_to_roles() {
        let settings = LoginSettings {
            issuer: "https://id.example.com".to_owned(),
            client_id: "quoratectl".to_owned(),
            scope: "openid".to_owned(),
            name: "email".to_owned(),
            trust_addresses: true,
            groups: "groups".to_owned(),
            roles: vec![
                (Role::Viewer, vec!["staff".to_owned()]),
                (Role::Admin, vec!["platform".to_owned()]),
                (Role::Security, vec!["security".to_owned()]),
            ],
            teams: Vec::new(),
            expires: Duration::from_secs(3600),
        };
        let told = |claims: Value| {
            let Value::Object(claims) = claims else { unreachable!() };
            let issuer = TrustedIssuer {
                settings: IssuerSettings {
                    roles: ClaimPath::new("groups"),
                    ..IssuerSettings::new(Name::new("login").unwrap(), "https://id.example.com", vec!["a".to_owned()])
                },
                keys: tokens::KeySet::default(),
            };
            let token = tokens::assume(claims, &issuer, Wall(1_800_000_000_000)).unwrap();
            identified(&settings, &token).map(|Person { name, role, .. }| format!("{name} {}", role.as_str()))
        };
        let ada = |groups: Value| json!({ "sub": "1", "email": "ada@example.com", "groups": groups });
        assert_eq!(told(ada(json!(["staff", "security"]))), Ok("ada@example.com security".to_owned()));
        assert_eq!(told(ada(json!(["platform", "staff"]))), Ok("ada@example.com admin".to_owned()));
        let apostrophe = json!({ "sub": "1", "email": "o'hara@example.com", "groups": ["platform"] });
        assert_eq!(told(apostrophe), Ok("o..27hara@example.com admin".to_owned()));
        assert!(told(ada(json!(["sales"]))).unwrap_err().contains("in no group"));
        assert!(told(json!({ "sub": "1", "groups": ["platform"] })).unwrap_err().contains("no claim"));
        let unverified =
            json!({ "sub": "1", "email": "ada@example.com", "email_verified": false, "groups": ["platform"] });
        assert!(told(unverified).unwrap_err().contains("not verified"));
        let stating = |verified: Value| {
            told(json!({ "sub": "1", "email": "ada@example.com", "email_verified": verified, "groups": ["platform"] }))
        };
        for verified in [json!("false"), json!("False"), json!(0)] {
            assert!(stating(verified).unwrap_err().contains("not verified"));
        }
        assert!(stating(json!(true)).is_ok() && stating(json!("true")).is_ok());
        assert!(told(json!({ "sub": "1", "email": "../root", "groups": ["platform"] })).is_err());
    }
}
