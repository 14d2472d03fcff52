//! Rejections: what a client is told when the gateway answers by itself. `application/problem+json` (RFC 9457) with a
//! stable `type`; never internals, and never whether a key exists.

use crate::identify::reason;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use resources::document::{Authenticate, Method};
use std::borrow::Cow;

/// A situation in which the gateway answers by itself. The names are public and stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemType {
    /// The request breaks a rule of HTTP, or of paths.
    BadRequest,
    /// No credential that is accepted.
    Unauthenticated,
    /// The issuer of its token, which alone can read it, does not answer.
    IdentityUnavailable,
    /// No policy permits it, or one forbids it.
    Forbidden,
    /// No route takes it.
    NoRoute,
    /// The path is there, but not for this method.
    MethodNotAllowed,
    /// The body is over its limit.
    RequestTooLarge,
    /// The body is of a media type or coding that the route does not take.
    UnsupportedMediaType,
    /// The body is not what the route's schema describes.
    InvalidBody,
    /// A parameter in path, query or header fields is not what the route's API describes.
    InvalidParameter,
    /// The request target is over its limit.
    UriTooLong,
    /// The header fields are over their limits.
    HeadersTooLarge,
    /// The client expects something that the gateway does not do.
    ExpectationFailed,
    /// The TLS connection was made for another host.
    Misdirected,
    /// The request has passed this gateway before, too often.
    LoopDetected,
    /// A document that the route needs cannot be read by this release.
    RouteUnavailable,
    /// The node holds no lease: it has lost the cluster.
    Isolated,
    /// A limit of the route is used up.
    RateLimited,
    /// Too many requests of the caller were refused, so all are for a while.
    Suspended,
    /// The cluster, not the caller, is at fault: the node holds no allowance of a limit, and none came in time.
    LimitUnavailable,
    /// The node, or the upstream's connections from it, are at their limit.
    Overloaded,
    /// The upstream could not be reached (503: nothing was sent), or failed while it answered (502).
    UpstreamUnavailable {
        /// Whether something of the request may have reached it.
        sent: bool,
    },
    /// The upstream did not answer in time.
    UpstreamTimeout,
}

/// A request that is not forwarded, or whose forwarding failed.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// What the client is told.
    pub problem: ProblemType,
    /// What the client is told beside the name.
    detail: Cow<'static, str>,
    /// What may be asked here, for 405.
    allow: Option<HeaderValue>,
    /// Seconds after which it may be asked again; 0 if that would not help.
    retry_after: u64,
    /// Places of the request that are wrong: a list.
    errors: Option<Box<serde_json::Value>>,
    /// What the client is asked for, for 401.
    challenge: Challenge,
    /// Why, in one word, for the access log and the metrics alone.
    pub reason: &'static str,
}

/// The schemes of `Authorization` that a route takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Challenge {
    /// Keys and tokens.
    Bearer,
    /// User names and passwords.
    Basic,
    /// Both.
    Either,
}

/// RFC 7617, section 2: user names and passwords are UTF-8. One realm, because a password is good for all routes.
const BASIC: HeaderValue = HeaderValue::from_static("Basic realm=\"gateway\", charset=\"UTF-8\"");

impl ProblemType {
    /// The stable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BadRequest => "bad-request",
            Self::Unauthenticated => "unauthenticated",
            Self::IdentityUnavailable => "identity-unavailable",
            Self::Forbidden => "forbidden",
            Self::NoRoute => "no-route",
            Self::MethodNotAllowed => "method-not-allowed",
            Self::RequestTooLarge => "request-too-large",
            Self::UnsupportedMediaType => "unsupported-media-type",
            Self::InvalidBody => "invalid-body",
            Self::InvalidParameter => "invalid-parameter",
            Self::UriTooLong => "uri-too-long",
            Self::HeadersTooLarge => "headers-too-large",
            Self::ExpectationFailed => "expectation-failed",
            Self::Misdirected => "misdirected",
            Self::LoopDetected => "loop-detected",
            Self::RouteUnavailable => "route-unavailable",
            Self::Isolated => "isolated",
            Self::RateLimited => "rate-limited",
            Self::Suspended => "suspended",
            Self::LimitUnavailable => "limit-unavailable",
            Self::Overloaded => "overloaded",
            Self::UpstreamUnavailable { .. } => "upstream-unavailable",
            Self::UpstreamTimeout => "upstream-timeout",
        }
    }

    /// The status code of the answer.
    #[must_use]
    pub const fn status(self) -> StatusCode {
        match self {
            Self::BadRequest | Self::InvalidBody | Self::InvalidParameter => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NoRoute => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::RequestTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::UriTooLong => StatusCode::URI_TOO_LONG,
            Self::HeadersTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::ExpectationFailed => StatusCode::EXPECTATION_FAILED,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::LoopDetected => StatusCode::LOOP_DETECTED,
            Self::RateLimited | Self::Suspended => StatusCode::TOO_MANY_REQUESTS,
            Self::RouteUnavailable
            | Self::IdentityUnavailable
            | Self::Isolated
            | Self::LimitUnavailable
            | Self::Overloaded
            | Self::UpstreamUnavailable { sent: false } => StatusCode::SERVICE_UNAVAILABLE,
            Self::UpstreamUnavailable { sent: true } => StatusCode::BAD_GATEWAY,
            Self::UpstreamTimeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// A short text for people.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::BadRequest => "The request is malformed",
            Self::Unauthenticated => "A valid credential is required",
            Self::IdentityUnavailable => "The token cannot be checked at the moment",
            Self::Forbidden => "The request is not permitted",
            Self::NoRoute => "No route matches the request",
            Self::MethodNotAllowed => "The method is not allowed here",
            Self::RequestTooLarge => "The request body is too large",
            Self::UnsupportedMediaType => "The type of the request body is not supported",
            Self::InvalidBody => "The request body is not valid",
            Self::InvalidParameter => "A parameter of the request is not valid",
            Self::UriTooLong => "The request target is too long",
            Self::HeadersTooLarge => "The header fields are too large",
            Self::ExpectationFailed => "The expectation is not supported",
            Self::Misdirected => "The connection was made for another host",
            Self::LoopDetected => "The request leads back to this gateway",
            Self::RouteUnavailable => "The route is not available on this node",
            Self::Isolated => "This node has no contact with its cluster",
            Self::RateLimited => "A rate limit is exceeded",
            Self::Suspended => "The caller is suspended after too many refused requests",
            Self::LimitUnavailable => "Rate limit state is temporarily unavailable",
            Self::Overloaded => "The gateway is overloaded",
            Self::UpstreamUnavailable { .. } => "The upstream is not available",
            Self::UpstreamTimeout => "The upstream did not answer in time",
        }
    }
}

impl Rejection {
    /// `reason` is for operators; the client sees the problem's name and title.
    #[must_use]
    pub const fn new(problem: ProblemType, reason: &'static str) -> Self {
        // For those that say so at all: another node may answer at once, this one as soon as a majority does.
        let (detail, challenge) = (Cow::Borrowed(""), Challenge::Bearer);
        Self { problem, detail, allow: None, retry_after: 1, errors: None, challenge, reason }
    }

    /// With something that the client may know.
    #[must_use]
    pub fn telling(mut self, detail: impl Into<Cow<'static, str>>) -> Self {
        self.detail = detail.into();
        self
    }

    /// With places of the request that are wrong, which the client gets as `errors`.
    #[must_use]
    pub fn listing(mut self, errors: serde_json::Value) -> Self {
        self.errors = Some(Box::new(errors));
        self
    }

    /// With what the route takes as a credential.
    #[must_use]
    pub fn challenging(mut self, authenticate: &Authenticate) -> Self {
        let mut methods = authenticate.methods().iter().flat_map(Method::each);
        if methods.clone().any(|method| *method == Method::Basic) {
            let takes_others = methods.any(|method| !matches!(method, Method::Basic | Method::ClientCertificate));
            self.challenge = if takes_others { Challenge::Either } else { Challenge::Basic };
        }
        self
    }

    /// With the time after which it may be asked again; a second at the least.
    #[must_use]
    pub fn retrying_after(mut self, seconds: u64) -> Self {
        self.retry_after = seconds.max(1);
        self
    }

    /// Of a request that will never be let pass as it is.
    #[must_use]
    pub const fn for_good(mut self) -> Self {
        self.retry_after = 0;
        self
    }

    /// With the methods that the path has.
    #[must_use]
    pub fn allowing<'m>(mut self, methods: impl Iterator<Item = &'m http::Method>) -> Self {
        let list: Vec<&str> = methods.map(http::Method::as_str).collect();
        self.allow = HeaderValue::from_str(&list.join(", ")).ok();
        self
    }

    /// What the client is told beside the name; may be empty.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// The methods that the path has, for 405.
    #[must_use]
    pub fn allowed_methods(&self) -> &str {
        self.allow.as_ref().and_then(|allow| allow.to_str().ok()).unwrap_or_default()
    }

    /// Whether a credential was shown and not accepted, whatever is wrong with it.
    #[must_use]
    pub fn is_of_a_credential(&self) -> bool {
        let is_unauthenticated = self.problem == ProblemType::Unauthenticated;
        is_unauthenticated && ![reason::NONE, reason::SEVERAL].contains(&self.reason)
    }

    /// Whether the credential may have been guessed or made up. One that has expired or was revoked was once good, and one of
    /// another issuer is good elsewhere.
    #[must_use]
    pub fn is_a_guess(&self) -> bool {
        self.problem == ProblemType::Unauthenticated && reason::GUESSES.contains(&self.reason)
    }

    /// What the client gets, but for the headers that every response carries.
    #[must_use]
    pub fn response(self, request_id: &str) -> Response<Bytes> {
        let problem = self.problem;
        let mut text = serde_json::Map::new();
        text.insert("type".to_owned(), problem.name().into());
        text.insert("title".to_owned(), problem.title().into());
        text.insert("status".to_owned(), problem.status().as_u16().into());
        if !self.detail.is_empty() {
            text.insert("detail".to_owned(), self.detail.into());
        }
        if let Some(errors) = self.errors {
            text.insert("errors".to_owned(), *errors);
        }
        text.insert("request_id".to_owned(), request_id.into());
        let bytes = Bytes::from(serde_json::Value::Object(text).to_string());
        let mut response = Response::new(bytes);
        *response.status_mut() = problem.status();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        match problem {
            ProblemType::Unauthenticated => {
                // RFC 6750, 3.1: no error where nothing was shown. RFC 9449, 7.1.
                let challenge = match self.reason {
                    reason::NONE => "Bearer",
                    reason::PROOF | reason::REPLAYED_PROOF => "DPoP error=\"invalid_dpop_proof\"",
                    _ => "Bearer error=\"invalid_token\"",
                };
                if self.challenge != Challenge::Basic {
                    headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
                }
                if self.challenge != Challenge::Bearer {
                    headers.append(header::WWW_AUTHENTICATE, BASIC);
                }
            }
            ProblemType::MethodNotAllowed => {
                headers.insert(header::ALLOW, self.allow.unwrap_or(HeaderValue::from_static("")));
            }
            ProblemType::Isolated
            | ProblemType::IdentityUnavailable
            | ProblemType::RateLimited
            | ProblemType::Suspended
            | ProblemType::LimitUnavailable
            | ProblemType::Overloaded
                if self.retry_after > 0 =>
            {
                headers.insert(header::RETRY_AFTER, HeaderValue::from(self.retry_after));
            }
            _ => {}
        }
        response
    }
}
