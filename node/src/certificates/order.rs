//! One ACME order (RFC 8555): prove control of the domains, send a certificate request, and fetch the certificate. The
//! caller is responsible for all writes to the replicated state.

use super::renewal::RenewalWindow;
use crate::issuers::Fetcher;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeType,
    Error, HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use resources::{
    acme::{ChallengeResponse, IssuedCertificate},
    compile::CompiledTarget,
    document::{AcmeChallenge, CertificateOrder, Target},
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
use tokio::time::timeout;
use zeroize::Zeroizing;

/// Timeout for one request to the CA.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response. A chain has about 5 kB, an order for many domains about 10 kB.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// How often and for how long an order's status is polled.
const PROGRESS: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).backoff(1.5).timeout(Duration::from_secs(120));

/// Why an order failed.
#[derive(Debug)]
pub(super) struct OrderError {
    /// The message for operators. Contains no secret.
    pub(super) message: String,
    /// The CA does not know the account, so a new one must be registered.
    pub(super) is_account_unknown: bool,
}

/// A client for the CA that an order names.
#[derive(Clone)]
pub(super) struct AcmeDirectory {
    fetcher: Fetcher,
    ca: Option<Arc<str>>,
    /// The CA's last `Retry-After`, in seconds. 0 if it sent none.
    pause_s: Arc<AtomicU64>,
}

impl AcmeDirectory {
    pub(super) fn new(fetcher: Fetcher, order: &CertificateOrder) -> Self {
        Self { fetcher, ca: order.ca.as_deref().map(Into::into), pause_s: Arc::default() }
    }

    /// How long the CA has asked us to wait before retrying.
    pub(super) fn pause(&self) -> Duration {
        Duration::from_secs(self.pause_s.load(Ordering::Relaxed))
    }

    /// Registers an account, and returns it with its credentials.
    pub(super) async fn register(&self, order: &CertificateOrder) -> Result<(Account, Zeroizing<Vec<u8>>), OrderError> {
        let contact = order.contact.as_ref().map(|address| format!("mailto:{address}"));
        let contacts: Vec<&str> = contact.as_deref().into_iter().collect();
        let account = NewAccount { contact: &contacts, terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self.clone()));
        let (account, credentials) = builder.create(&account, order.directory().to_owned(), None).await?;
        let credentials = serde_json::to_vec(&credentials).map_err(Error::from)?;
        Ok((account, Zeroizing::new(credentials)))
    }

    /// Loads the account for these credentials.
    pub(super) async fn account(&self, credentials: &[u8]) -> Result<Account, OrderError> {
        let credentials: AccountCredentials = serde_json::from_slice(credentials).map_err(Error::from)?;
        Ok(Account::builder_with_http(Box::new(self.clone())).from_credentials(credentials).await?)
    }

    async fn ask(&self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Full<Bytes>>, String> {
        let (mut parts, body) = request.into_parts();
        let target = Target::of(&parts.uri)?;
        let target = CompiledTarget::with_ca(&target, self.ca.as_deref())?;
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str()).parse();
        parts.uri = path.map_err(|_| "it is not an address".to_owned())?;
        parts.headers.insert(header::HOST, target.authority.clone());
        let body = body.collect().await.map_or_else(|never| match never {}, |body| body.to_bytes());
        let request = Request::from_parts(parts, Full::from(body));
        let answer = self.fetcher.answer(&target, request, ANSWER_BYTES_MAX).await?;
        if matches!(answer.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            let seconds = answer.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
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
            let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_TIMEOUT:?}")));
            answer.map(Into::into).map_err(|error| Error::Other(format!("{address}: {error}").into()))
        })
    }
}

/// An order that is waiting for the CA to validate its domains.
pub(super) struct PendingOrder {
    order: Order,
    challenge: ChallengeType,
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
        let replacing = match replaces {
            // Fails if the CA does not support `replaces`, or considers the certificate already replaced.
            Some(before) => account.new_order(&NewOrder::new(&identifiers).replaces(before)).await.ok(),
            None => None,
        };
        let mut order = match replacing {
            Some(order) => order,
            None => account.new_order(&NewOrder::new(&identifiers)).await?,
        };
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
            let not_offered = || OrderError::new(format!("{domain}: the authority does not offer this challenge"));
            let asked = authorization.challenge(challenge.clone()).ok_or_else(not_offered)?;
            answers.push(ChallengeResponse {
                challenge: wish.challenge,
                token: asked.token.clone(),
                key_authorization: asked.key_authorization().as_str().to_owned(),
                domain: domain.clone(),
            });
        }
        Ok(Self { order, challenge, answers })
    }

    /// Asks the CA to validate, and fetches the certificate. All nodes must have the challenge responses by now.
    pub(super) async fn finish(mut self) -> Result<IssuedCertificate, OrderError> {
        let mut authorizations = self.order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut asked) = authorization.challenge(self.challenge.clone())
            {
                asked.set_ready().await?;
            }
        }
        match self.order.poll_ready(&PROGRESS).await {
            Ok(OrderStatus::Ready) => {}
            Ok(_) => {
                let unsaid = || OrderError::new("the authority does not say why it refuses the order".to_owned());
                return Err(self.refusal().await.unwrap_or_else(unsaid));
            }
            Err(error) => return Err(self.refusal().await.unwrap_or_else(|| error.into())),
        }
        let key = Zeroizing::new(self.order.finalize().await?);
        let chain = self.order.poll_certificate(&PROGRESS).await?;
        IssuedCertificate::from_pem(&chain, &key).map_err(|error| OrderError::new(error.to_owned()))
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
        Self { message, is_account_unknown: false }
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        let kind = if let Error::Api(problem) = &error { problem.r#type.as_deref() } else { None };
        let is_account_unknown = kind == Some("urn:ietf:params:acme:error:accountDoesNotExist");
        Self { message: error.to_string(), is_account_unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SerialNumber};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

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

        let key = URL_SAFE_NO_PAD.encode(KeyPair::generate().unwrap().serialize_der());
        let credentials = format!(r#"{{"id":"{address}/a/1","key_pkcs8":"{key}","directory":"{address}/dir"}}"#);
        let authority = AcmeDirectory { fetcher: Fetcher::new(false), ca: None, pause_s: Arc::default() };
        let account = authority.account(credentials.as_bytes()).await.unwrap();
        let (window, holds_for) = suggested_window(&account, leaf.der()).await.unwrap();
        assert_eq!(window, RenewalWindow { start_ms: 1_798_934_400_000, end_ms: 1_799_107_200_000 });
        assert!((21_590..=21_600).contains(&holds_for.as_secs()), "{holds_for:?}");
        let asked = answering.await.unwrap();
        assert!(asked[1].starts_with("GET /ari/") && asked[1].ends_with(".EjQ HTTP/1.1"), "{asked:?}");
    }
}
