//! The optional fields of the access log, and the headers that it never has.

use http::HeaderName;

/// Maximum headers in a line. With 512 bytes of each, they add at most 8 KiB before escaping.
const HEADERS_MAX: usize = 16;
/// Parts of the names of headers with credentials that `is_secret_name` does not know.
const CREDENTIAL_PARTS: [&str; 8] =
    ["assertion", "csrf", "dpop", "jwt", "oidc-data", "sec-websocket-protocol", "session", "xsrf"];

/// What the access log has beyond its standard fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessLogFields {
    pub(crate) host: bool,
    pub(crate) headers: Vec<HeaderName>,
}

impl AccessLogFields {
    /// The fields for the host, if it is wanted, and for these request headers.
    ///
    /// # Errors
    /// What is wrong with `headers`, for the operator.
    pub fn new(host: bool, headers: &[String]) -> Result<Self, String> {
        if headers.len() > HEADERS_MAX {
            return Err(format!("has {} headers: list at most {HEADERS_MAX}", headers.len()));
        }
        let mut names = Vec::new();
        for (place, text) in (1..).zip(headers) {
            // The text is not quoted, because it may be a whole header with its value.
            let wrong = |_| format!("entry {place} is not the name of a header: write a name such as User-Agent");
            let name = HeaderName::try_from(text.trim()).map_err(wrong)?;
            if carries_credentials(&name) {
                return Err(format!("{name} can carry a credential, which is never logged: remove it"));
            }
            if names.contains(&name) {
                return Err(format!("{name} is listed twice: remove one"));
            }
            names.push(name);
        }
        Ok(Self { host, headers: names })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        !self.host && self.headers.is_empty()
    }
}

fn carries_credentials(name: &HeaderName) -> bool {
    let name = name.as_str().replace('_', "-");
    let is_harmless = matches!(name.as_str(), "idempotency-key" | "x-idempotency-key");
    !is_harmless && (units::text::is_secret_name(&name) || CREDENTIAL_PARTS.iter().any(|part| name.contains(part)))
}
