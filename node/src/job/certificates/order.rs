//! One ACME order (RFC 8555): prove control of the domains, send a certificate request, and fetch the certificate. The
//! caller is responsible for all writes to the replicated state.

use super::renewal::RenewalWindow;
use crate::http_client::{HttpError, OutboundClient, retry_after};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeType,
    Error, ExternalAccountKey, HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use resources::{
    acme::{ChallengeResponse, IssuedCertificate},
    document::{AcmeChallenge, CertificateOrder},
};
use rustls_pki_types::CertificateDer;
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

/// Timeout for one request to the CA.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response. A chain has about 5 kB, an order for many domains about 10 kB.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// How often and for how long an order's status is polled.
const PROGRESS: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).backoff(1.5).timeout(Duration::from_secs(120));

/// Maximum `Retry-After` that is honoured. Let's Encrypt's longest rate limit spans a week.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Maximum attempts to finish one order. With the backoff between them, they span more than a day.
const ATTEMPTS_MAX: u32 = 10;

/// A request to the CA got no response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct AcmeUnreachable(String);

/// Why an order failed.
#[derive(Debug)]
pub(super) struct OrderError {
    /// The message for operators. Contains no secret.
    pub(super) message: String,
    /// The CA does not know the account, so a new one must be registered.
    pub(super) is_account_unknown: bool,
    /// The CA issued a certificate that cannot be used. It counts against the CA's limits, and the next would likely
    /// have the same fault.
    pub(super) is_unusable: bool,
    /// Whether the order itself may still succeed.
    is_temporary: bool,
    /// The minimum time until the next attempt.
    pub(super) pause: Duration,
}

/// Gives the client for the next request. An order can take a day, during which a team's targets may shrink.
pub(super) type ClientSource = Arc<dyn Fn() -> OutboundClient + Send + Sync>;

/// A client for the CA that an order names.
#[derive(Clone)]
pub(super) struct AcmeDirectory {
    client: ClientSource,
    ca: Option<Arc<str>>,
    /// The CA's last `Retry-After`, in seconds. 0 if it sent none.
    pause_s: Arc<AtomicU64>,
    /// When this client was created, also in milliseconds since 1970. A `Retry-After` date is measured against it.
    created: (Instant, u64),
}

impl AcmeDirectory {
    pub(super) fn new(client: ClientSource, order: &CertificateOrder, now_ms: u64) -> Self {
        let ca = order.ca.as_deref().map(Into::into);
        Self { client, ca, pause_s: Arc::default(), created: (Instant::now(), now_ms) }
    }

    /// How long the CA has asked us to wait before retrying, since the last call.
    pub(super) fn take_pause(&self) -> Duration {
        Duration::from_secs(self.pause_s.swap(0, Ordering::Relaxed))
    }

    /// The seconds that a `Retry-After` header asks for. It holds a number or a date.
    fn retry_after_s(&self, value: &HeaderValue) -> Option<u64> {
        let now = Duration::from_millis(self.created.1).saturating_add(self.created.0.elapsed());
        // Whole seconds, so that the wait does not end before the date.
        let now = Duration::from_secs(now.as_secs());
        Some(retry_after(value, now)?.min(RETRY_AFTER_MAX).as_secs())
    }

    /// Registers an account, and returns it with its credentials.
    pub(super) async fn register(
        &self,
        order: &CertificateOrder,
        binding: Option<&ExternalAccountKey>,
    ) -> Result<(Account, Zeroizing<Vec<u8>>), OrderError> {
        let contact = order.contact.as_ref().map(|address| format!("mailto:{address}"));
        let contacts: Vec<&str> = contact.as_deref().into_iter().collect();
        let account = NewAccount { contact: &contacts, terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self.clone()));
        let (account, credentials) = builder.create(&account, order.directory().to_owned(), binding).await?;
        let credentials = serde_json::to_vec(&credentials).map_err(Error::from)?;
        Ok((account, Zeroizing::new(credentials)))
    }

    /// Loads the account for these credentials.
    pub(super) async fn account(&self, credentials: &[u8]) -> Result<Account, OrderError> {
        let credentials: AccountCredentials = serde_json::from_slice(credentials).map_err(Error::from)?;
        Ok(Account::builder_with_http(Box::new(self.clone())).from_credentials(credentials).await?)
    }

    async fn ask(&self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Full<Bytes>>, HttpError> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map_or_else(|never| match never {}, |body| body.to_bytes());
        let request = Request::from_parts(parts, Full::from(body));
        let mut answer = (self.client)().send(request, self.ca.as_deref(), ANSWER_BYTES_MAX).await?;
        // instant-acme gets the bounded value: it adds the header to the current time, which panics on overflow.
        let seconds = answer.headers_mut().remove(header::RETRY_AFTER).and_then(|value| self.retry_after_s(&value));
        if let Some(seconds) = seconds {
            answer.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        }
        // RFC 8555 prescribes no status for a rate limit.
        if answer.status() >= StatusCode::BAD_REQUEST {
            self.pause_s.store(seconds.unwrap_or(0), Ordering::Relaxed);
        }
        Ok(answer.map(Full::from))
    }
}

impl HttpClient for AcmeDirectory {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let authority = self.clone();
        Box::pin(async move {
            let address = request.uri().clone();
            let answer = timeout(ANSWER_TIMEOUT, authority.ask(request)).await;
            let answer = answer.map_err(|_| format!("no response within {ANSWER_TIMEOUT:?}"));
            let answer = answer.and_then(|answer| answer.map_err(|error| error.to_string()));
            answer.map(Into::into).map_err(|error| Error::Other(AcmeUnreachable(format!("{address}: {error}")).into()))
        })
    }
}

/// An order that is waiting for the CA to validate its domains or to issue the certificate.
pub(super) struct PendingOrder {
    order: Order,
    challenge: ChallengeType,
    domains: Vec<String>,
    /// Whether the CA has been asked to validate all domains.
    is_validating: bool,
    /// The private key. It is set before the certificate request is sent, because the response may be lost.
    key: Option<Zeroizing<String>>,
    /// Further calls of `finish` that may yield the certificate.
    attempts_left: u32,
    /// The challenge responses that the CA will ask for. Empty if the domains are already validated.
    pub(super) answers: Vec<ChallengeResponse>,
}

impl PendingOrder {
    /// Places an order. `replaces` is the certificate being renewed: CAs apply laxer rate limits to renewals.
    pub(super) async fn place(
        account: &Account,
        wish: &CertificateOrder,
        replaces: Option<&CertificateDer<'_>>,
    ) -> Result<Self, OrderError> {
        let identifiers: Vec<Identifier> = wish.domains.iter().cloned().map(Identifier::Dns).collect();
        let replaces = replaces.and_then(|leaf| CertificateIdentifier::try_from(leaf).ok());
        let profile = wish.profile.as_deref();
        check_profile(account, profile)?;
        let mut order = new_order(account, &identifiers, profile, replaces).await?;
        let challenge = match wish.challenge {
            AcmeChallenge::Http => ChallengeType::Http01,
            AcmeChallenge::TlsAlpn => ChallengeType::TlsAlpn01,
        };
        let mut answers = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let domain = authorization.identifier().to_string();
            let not_offered = || OrderError::new(format!("{domain}: the CA does not offer this challenge"));
            let asked = authorization.challenge(challenge.clone()).ok_or_else(not_offered)?;
            answers.push(ChallengeResponse {
                challenge: wish.challenge,
                token: asked.token.clone(),
                key_authorization: asked.key_authorization().as_str().to_owned(),
                domain: domain.clone(),
            });
        }
        let domains = wish.domains.clone();
        Ok(Self { order, challenge, domains, is_validating: false, key: None, attempts_left: ATTEMPTS_MAX, answers })
    }

    /// Asks the CA to validate, and fetches the certificate. All nodes must have the challenge responses by now.
    /// After an error, it can be called again if the order [is resumable](Self::is_resumable).
    pub(super) async fn finish(&mut self) -> Result<IssuedCertificate, OrderError> {
        self.attempts_left = self.attempts_left.saturating_sub(1);
        let finished = self.advance().await;
        if self.order.state().status == OrderStatus::Invalid
            || finished.as_ref().is_err_and(|error| !error.is_temporary)
        {
            self.attempts_left = 0;
        }
        finished
    }

    /// Whether the CA may still deliver the certificate. A new order would then have it issued twice.
    pub(super) const fn is_resumable(&self) -> bool {
        self.attempts_left > 0
    }

    /// Continues from the state that the CA reports.
    async fn advance(&mut self) -> Result<IssuedCertificate, OrderError> {
        if matches!(self.order.refresh().await?.status, OrderStatus::Pending | OrderStatus::Invalid) {
            self.validate().await?;
        }
        self.answers.clear();
        if self.order.state().status == OrderStatus::Ready {
            let failed = |error| OrderError::new(format!("the certificate request cannot be created: {error}"));
            let request = self.certificate_request().map_err(failed)?;
            self.order.finalize_csr(&request).await?;
        }
        let foreign = || OrderError::new("the CA returned an order that was already finalized".to_owned());
        let key = self.key.as_ref().ok_or_else(foreign)?;
        let chain = self.order.poll_certificate(&PROGRESS).await?;
        IssuedCertificate::from_pem(&chain, key).map_err(|error| OrderError::unusable(error.to_owned()))
    }

    /// Creates the certificate request in DER. A repeated request has the same key, since the CA may act on either.
    fn certificate_request(&mut self) -> Result<Vec<u8>, rcgen::Error> {
        // Every client accepts this curve, and its handshakes are the cheapest.
        let new = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let key = self.key.as_ref().map_or_else(new, |key| KeyPair::from_pem(key))?;
        self.key = Some(Zeroizing::new(key.serialize_pem()));
        let mut params = CertificateParams::new(self.domains.clone())?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&key)?.der().to_vec())
    }

    /// Waits until the CA has validated the domains.
    async fn validate(&mut self) -> Result<(), OrderError> {
        let mut authorizations = self.order.authorizations();
        while !self.is_validating
            && let Some(authorization) = authorizations.next().await
        {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut asked) = authorization.challenge(self.challenge.clone())
            {
                asked.set_ready().await?;
            }
        }
        self.is_validating = true;
        match self.order.poll_ready(&PROGRESS).await {
            Ok(OrderStatus::Ready) => Ok(()),
            Ok(_) => {
                let unsaid = || OrderError::new("the CA rejected the order without a reason".to_owned());
                Err(self.refusal().await.unwrap_or_else(unsaid))
            }
            Err(error) => Err(self.refusal().await.unwrap_or_else(|| error.into())),
        }
    }

    /// The CA's error for a failed challenge, if it reports one.
    async fn refusal(&mut self) -> Option<OrderError> {
        let mut authorizations = self.order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            let Ok(state) = authorization.refresh().await else { continue };
            if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
                let domain = state.identifier();
                return Some(OrderError::new(format!("{domain}: {}", Error::from(problem.clone()))));
            }
        }
        None
    }
}

/// Decodes the HMAC key of an external account. CAs hand it out in base64url, some with padding or in plain base64.
pub(super) fn external_account_key(key_id: &str, encoded: &[u8]) -> Result<ExternalAccountKey, String> {
    let letters = encoded.trim_ascii().iter().filter(|letter| **letter != b'=').map(|letter| match letter {
        b'+' => b'-',
        b'/' => b'_',
        other => *other,
    });
    let letters = Zeroizing::new(letters.collect::<Vec<u8>>());
    // The decoder's error would quote a part of the key.
    let key = URL_SAFE_NO_PAD.decode(letters.as_slice()).ok().map(Zeroizing::new).filter(|key| !key.is_empty());
    let key = key.ok_or("the secret is not in base64url: set it to the key exactly as the CA shows it")?;
    Ok(ExternalAccountKey::new(key_id.to_owned(), &key))
}

/// Rejects a profile that the CA does not offer. A CA without profiles would ignore it.
fn check_profile(account: &Account, profile: Option<&str>) -> Result<(), OrderError> {
    let mut offered: Vec<&str> = account.profiles().map(|profile| profile.name).collect();
    offered.sort_unstable();
    let Some(profile) = profile.filter(|profile| !offered.contains(profile)) else { return Ok(()) };
    let remedy = if offered.is_empty() { "remove profile".to_owned() } else { format!("use {}", offered.join(" or ")) };
    Err(OrderError::new(format!("the CA does not offer the profile {profile:?}: {remedy}")))
}

/// Creates an order. `replaces` is only dropped if the CA objects to it, because it exempts from rate limits.
async fn new_order(
    account: &Account,
    identifiers: &[Identifier],
    profile: Option<&str>,
    replaces: Option<CertificateIdentifier<'_>>,
) -> Result<Order, Error> {
    let order = || match profile {
        Some(profile) => NewOrder::new(identifiers).profile(profile),
        None => NewOrder::new(identifiers),
    };
    if let Some(before) = replaces {
        match account.new_order(&order().replaces(before)).await {
            Err(error) if concerns_replaces(&error) => {}
            placed => return placed,
        }
    }
    account.new_order(&order()).await
}

/// Whether an order may have failed because the CA does not support `replaces`, or rejects the certificate it names.
fn concerns_replaces(error: &Error) -> bool {
    match error {
        Error::Unsupported(_) => true,
        // The CA did not repeat `replaces` in its response.
        Error::Other(error) => !error.is::<AcmeUnreachable>(),
        // An unknown certificate is `malformed`, and that of another account is `unauthorized`.
        Error::Api(problem) => {
            problem.status == Some(409)
                || matches!(problem_type(error), Some("alreadyReplaced" | "malformed" | "unauthorized"))
        }
        _ => false,
    }
}

/// Whether an error in polling an order leaves the order itself intact.
fn is_temporary(error: &Error) -> bool {
    match error {
        // A proxy's error page is not JSON.
        Error::Timeout(_) | Error::Other(_) | Error::Json(_) => true,
        Error::Api(_) => matches!(problem_type(error), Some("rateLimited" | "serverInternal" | "badNonce")),
        _ => false,
    }
}

/// The type of an ACME problem, without its namespace.
fn problem_type(error: &Error) -> Option<&str> {
    let Error::Api(problem) = error else { return None };
    problem.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:")
}

/// The CA's suggested renewal window for a certificate, and how long the suggestion is valid. `None` if the CA gives
/// none.
pub(super) async fn suggested_window(
    account: &Account,
    leaf: &CertificateDer<'_>,
) -> Option<(RenewalWindow, Duration)> {
    let certificate = CertificateIdentifier::try_from(leaf).ok()?;
    let (info, holds_for) = account.renewal_info(&certificate).await.ok()?;
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
    let window = info.suggested_window;
    let window = RenewalWindow { start_ms: ms(window.start.unix_timestamp()), end_ms: ms(window.end.unix_timestamp()) };
    Some((window, holds_for))
}

impl OrderError {
    pub(super) const fn new(message: String) -> Self {
        Self { message, is_account_unknown: false, is_unusable: false, is_temporary: false, pause: Duration::ZERO }
    }

    pub(super) fn unusable(message: String) -> Self {
        Self { is_unusable: true, ..Self::new(message) }
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        let message = match (&error, problem_type(&error)) {
            (Error::Timeout(_), _) => "the CA is still processing the order".to_owned(),
            (_, Some("externalAccountRequired")) => format!("set external_account, which the CA requires: {error}"),
            _ => error.to_string(),
        };
        let pause = match &error {
            Error::Timeout(Some(until)) => Instant::from_std(*until).duration_since(Instant::now()),
            _ => Duration::ZERO,
        };
        let is_account_unknown = problem_type(&error) == Some("accountDoesNotExist");
        Self { is_account_unknown, is_temporary: is_temporary(&error), pause, ..Self::new(message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertifiedIssuer, IsCa, SerialNumber};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    /// A client whose clock shows 2027-01-03T00:00:00Z.
    fn client() -> AcmeDirectory {
        let created = (Instant::now(), 1_798_934_400_000);
        AcmeDirectory { client: Arc::new(|| OutboundClient::new(false)), ca: None, pause_s: Arc::default(), created }
    }

    /// An account at a CA that sends these responses in order: status, `Retry-After` and body. `@` is its address.
    async fn scripted(authority: &AcmeDirectory, script: &[(u16, &'static str, &'static str)]) -> Account {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let key =
            URL_SAFE_NO_PAD.encode(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der());
        let credentials = format!(r#"{{"id":"{address}/a/1","key_pkcs8":"{key}","directory":"{address}/dir"}}"#);
        let mut script = std::collections::VecDeque::from(script.to_vec());
        script.push_front((200, "0", r#"{"newNonce":"@/n","newAccount":"@/a","newOrder":"@/o","renewalInfo":"@/r"}"#));
        tokio::spawn(async move {
            while !script.is_empty() {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(if request.starts_with(b"POST") { "\"}" } else { "\r\n\r\n" }.as_bytes()) {
                    assert!(stream.read_buf(&mut request).await.unwrap() > 0);
                }
                let (status, wait, body) =
                    if request.starts_with(b"HEAD") { (200, "0", "") } else { script.pop_front().unwrap() };
                let body = body.replace('@', &address);
                let headers = format!("replay-nonce: n\r\nlocation: {address}/o/1\r\nretry-after: {wait}");
                let response =
                    format!("HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        authority.account(credentials.as_bytes()).await.unwrap()
    }

    const READY: &str = r#"{"status":"ready","authorizations":[],"finalize":"@/f"}"#;

    #[test]
    fn retry_after_is_a_number_or_a_date_up_to_a_week() {
        let seconds = |text| client().retry_after_s(&HeaderValue::from_static(text));
        assert_eq!(seconds("122400"), Some(34 * 3600));
        assert_eq!(seconds("Sun, 03 Jan 2027 02:00:00 GMT"), Some(7200));
        assert_eq!(seconds("Sunday, 03-Jan-27 02:00:00 GMT"), Some(7200));
        assert_eq!(seconds("Sun Jan  3 02:00:00 2027"), Some(7200));
        assert_eq!(seconds("Sat, 02 Jan 2027 02:00:00 GMT"), Some(0));
        assert_eq!(seconds("18446744073709551615"), Some(7 * 24 * 3600));
        assert_eq!(seconds("soon"), None);
    }

    #[tokio::test]
    async fn replaces_is_dropped_only_if_the_ca_objects_to_it() {
        for (status, problem, is_dropped, pause_s) in [
            (429, r#"{"type":"urn:ietf:params:acme:error:rateLimited"}"#, false, 122_400),
            (500, r#"{"type":"urn:ietf:params:acme:error:serverInternal"}"#, false, 0),
            (409, r#"{"type":"urn:ietf:params:acme:error:alreadyReplaced"}"#, true, 0),
            (201, READY, true, 0),
        ] {
            let authority = client();
            let account = scripted(
                &authority,
                &[(status, if status == 429 { "122400" } else { "0" }, problem), (201, "0", READY)],
            )
            .await;
            let before = CertificateIdentifier { authority_key_identifier: "AQ".into(), serial: "AQ".into() };
            assert_eq!(new_order(&account, &[], None, Some(before)).await.is_ok(), is_dropped, "{problem}");
            assert_eq!(authority.take_pause().as_secs(), pause_s, "{problem}");
        }
    }

    #[tokio::test]
    async fn a_slow_order_is_resumed_with_its_key() {
        let processing = r#"{"status":"processing","authorizations":[],"finalize":"@/f"}"#;
        let valid = r#"{"status":"valid","authorizations":[],"finalize":"@/f","certificate":"@/c"}"#;
        let chain = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        let script = [
            (201, "0", READY),
            (200, "0", READY),
            // A proxy times out, but the CA has received the certificate request.
            (504, "0", "<html>"),
            (200, "0", processing),
            (200, "180", processing),
            (200, "0", valid),
            (200, "0", valid),
            (200, "0", chain),
        ];
        let mut order = PendingOrder {
            order: new_order(&scripted(&client(), &script).await, &[], None, None).await.unwrap(),
            challenge: ChallengeType::Http01,
            domains: vec!["shop.test".to_owned()],
            is_validating: false,
            key: None,
            attempts_left: ATTEMPTS_MAX,
            answers: Vec::new(),
        };
        assert!(order.finish().await.is_err() && order.is_resumable());
        let key = KeyPair::from_pem(order.key.as_ref().unwrap()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        let key = key.serialize_der();
        let error = order.finish().await.err().unwrap();
        assert!((120..=180).contains(&error.pause.as_secs()) && order.is_resumable(), "{error:?}");
        let issued = order.finish().await.unwrap();
        assert_eq!((issued.chain[0].as_ref(), issued.key.as_slice()), ([1, 2, 3].as_slice(), key.as_slice()));
    }

    /// Serves one response body per connection, in order. Returns the request lines received.
    async fn answer(listener: TcpListener, answers: Vec<String>) -> Vec<String> {
        let mut asked = Vec::new();
        for answer in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            asked.push(String::from_utf8(request).unwrap().lines().next().unwrap().to_owned());
            let head = format!("HTTP/1.1 200 OK\r\nretry-after: 21600\r\ncontent-length: {}\r\n\r\n", answer.len());
            stream.write_all((head + &answer).as_bytes()).await.unwrap();
        }
        asked
    }

    /// RFC 9773: the certificate is identified by its CA's key identifier and its serial number.
    #[tokio::test]
    async fn the_renewal_window_is_fetched_from_the_ca() {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let mut params = CertificateParams::new(["shop.test".to_owned()]).unwrap();
        (params.use_authority_key_identifier_extension, params.serial_number) =
            (true, Some(SerialNumber::from(0x1234)));
        let leaf = params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let directory = format!(
            r#"{{"newNonce":"{address}/n","newAccount":"{address}/a","newOrder":"{address}/o","renewalInfo":"{address}/ari"}}"#
        );
        let window = r#"{"suggestedWindow":{"start":"2027-01-03T00:00:00Z","end":"2027-01-05T00:00:00Z"}}"#.to_owned();
        let answering = tokio::spawn(answer(listener, vec![directory, window]));

        let key =
            URL_SAFE_NO_PAD.encode(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der());
        let credentials = format!(r#"{{"id":"{address}/a/1","key_pkcs8":"{key}","directory":"{address}/dir"}}"#);
        let authority = client();
        let account = authority.account(credentials.as_bytes()).await.unwrap();
        let (window, holds_for) = suggested_window(&account, leaf.der()).await.unwrap();
        assert_eq!(window, RenewalWindow { start_ms: 1_798_934_400_000, end_ms: 1_799_107_200_000 });
        assert!((21_590..=21_600).contains(&holds_for.as_secs()), "{holds_for:?}");
        let asked = answering.await.unwrap();
        assert!(asked[1].starts_with("GET /ari/") && asked[1].ends_with(".EjQ HTTP/1.1"), "{asked:?}");
    }
}
