//! One attempt to deliver a notice to the webhook, and the pause before the next. What is sent, and when, is decided by
//! `key_notices` and `usage_notices`.
//!
//! The format follows Standard Webhooks: separate headers carry an id, a timestamp, and an HMAC over both and the body.

use crate::{
    config::KeyNoticeSettings,
    http_client::{HttpError, OutboundClient, retry_after},
    outside_file::OutsideFile,
};
use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::Full;
use pki::enrol::Registrar;
use std::{fmt, time::Duration};
use tokio::time::timeout;
use zeroize::Zeroizing;

/// How long the webhook may take to send its status. Standard Webhooks advises 15 to 30 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The initial and the maximum backoff after a notice was not accepted.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10 * 60);
/// The longest `Retry-After` that is obeyed. A wrong one must not keep a notice waiting until it expires.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// Maximum size of the secret's file.
const SECRET_BYTES_MAX: usize = 4 * 1024;
/// The start of a secret whose rest is base64.
const SECRET_PREFIX: &[u8] = b"whsec_";
/// Maximum characters of one name in a notice's `text`, so that it stays a line.
const QUOTED_CHARS_MAX: usize = 128;

/// The receiver of all notices.
#[derive(Clone)]
pub(super) struct Webhook {
    registrar: Registrar,
    client: OutboundClient,
    url: Uri,
    secret_file: OutsideFile,
}

/// Why the webhook has not accepted a notice.
#[derive(Debug)]
pub(super) struct DeliveryError {
    message: String,
    /// The delay that the response asks for.
    retry_after: Option<Duration>,
}

impl Webhook {
    /// `None` if the settings name no webhook.
    pub(super) fn new(registrar: Registrar, settings: &KeyNoticeSettings, client: OutboundClient) -> Option<Self> {
        let (url, secret_file) = settings.webhook.clone()?;
        Some(Self { registrar, client, url, secret_file: OutsideFile::new(secret_file, SECRET_BYTES_MAX) })
    }

    /// The only part of the URL that may be logged: the path of a webhook is often its secret.
    pub(super) fn host(&self) -> Option<&str> {
        self.url.host()
    }

    /// Logs a warning if notices cannot be signed, or if receivers are likely to reject their signatures.
    pub(super) async fn check_secret(self) {
        match self.secret().await {
            Ok(secret) if secret.is_standard => {}
            Ok(_) => tracing::warn!(
                file = %self.secret_file.path().display(),
                "key_notices.secret_file does not start with whsec_, so Standard Webhooks libraries derive another key \
                 from the same text and reject every notice: write whsec_ and a key in base64"
            ),
            Err(error) => tracing::warn!(%error, "key_notices.secret_file is unusable: no notice can be sent"),
        }
    }

    /// Signs a notice and sends it. Only the status of the response counts, so its body is not read.
    pub(super) async fn post(&self, id: &str, body: Vec<u8>) -> Result<(), DeliveryError> {
        let secret = self.secret().await.map_err(DeliveryError::new)?;
        let now_s = self.registrar.now_ms() / 1000;
        let request = Request::post(self.url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", signature(&secret.key, id, now_s, &body))
            .body(Full::from(Bytes::from(body)))
            .map_err(DeliveryError::new)?;
        let response = timeout(RESPONSE_TIMEOUT, self.client.open(request))
            .await
            .map_err(|_| DeliveryError::new(format!("no response within {RESPONSE_TIMEOUT:?}")))?
            .map_err(DeliveryError::new)?;
        HttpError::check(response.status()).map_err(|error| {
            let now = Duration::from_millis(self.registrar.now_ms());
            let retry_after = response.headers().get(header::RETRY_AFTER).and_then(|value| retry_after(value, now));
            DeliveryError { retry_after, ..DeliveryError::new(error) }
        })
    }

    /// Reads the secret for each notice, because it may be replaced while the node runs.
    async fn secret(&self) -> Result<WebhookSecret, String> {
        let parse = |text: &[u8]| WebhookSecret::parse(text).ok_or_else(|| "the file contains no secret".to_owned());
        let secret = self.secret_file.read().await.and_then(|text| parse(&text));
        secret.map_err(|error| format!("{}: {error}", self.secret_file.path().display()))
    }
}

impl DeliveryError {
    pub(super) fn new(cause: impl fmt::Display) -> Self {
        Self { message: cause.to_string(), retry_after: None }
    }

    /// The pause before the next attempt, if `earlier_failures` attempts failed before this one.
    pub(super) fn backoff(&self, earlier_failures: u32) -> Duration {
        let own = RETRY.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(RETRY_MAX);
        own.max(self.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// A name for a notice's `text`, which chat services read as markup. It becomes a code span on one line, with Slack's
/// three control characters escaped, so that a subject such as `<!channel>` notifies no channel and disguises no link.
pub(super) fn quoted(name: &str) -> String {
    let mut text = String::from('`');
    for (place, next) in name.chars().enumerate().take(QUOTED_CHARS_MAX + 1) {
        match next {
            _ if place == QUOTED_CHARS_MAX => text.push('…'),
            '&' => text.push_str("&amp;"),
            '<' => text.push_str("&lt;"),
            '>' => text.push_str("&gt;"),
            '`' => text.push('\''),
            // Line separators, and changes of the writing direction.
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => text.push(' '),
            _ if next.is_control() => text.push(' '),
            _ => text.push(next),
        }
    }
    text + "`"
}

/// The key that signs notices.
struct WebhookSecret {
    key: Zeroizing<Vec<u8>>,
    /// Whether it was written in the form that Standard Webhooks libraries read.
    is_standard: bool,
}

impl WebhookSecret {
    /// The key is the base64-decoded rest of a text that starts with `whsec_`, otherwise the text itself.
    fn parse(text: &[u8]) -> Option<Self> {
        let text = text.trim_ascii();
        let encoded = text.strip_prefix(SECRET_PREFIX);
        let key = Zeroizing::new(match encoded {
            Some(encoded) => STANDARD.decode(encoded).ok()?,
            None => text.to_vec(),
        });
        (!key.is_empty()).then_some(Self { key, is_standard: encoded.is_some() })
    }
}

/// `v1,` and the HMAC of id, time and body.
fn signature(key: &[u8], id: &str, time_s: u64, body: &[u8]) -> String {
    let signed = [format!("{id}.{time_s}.").as_bytes(), body].concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &signed);
    format!("v1,{}", STANDARD.encode(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example from the Standard Webhooks specification.
    #[test]
    fn signatures_match_the_standard_webhooks_example() {
        let secret = WebhookSecret::parse(b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let body = br#"{"test": 2432232314}"#;
        assert_eq!(
            signature(&secret.key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, body),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
        assert_eq!(WebhookSecret::parse(b"plain").unwrap().key.as_slice(), b"plain");
        assert!(WebhookSecret::parse(b"\n").is_none());
    }

    #[test]
    fn the_backoff_doubles_and_obeys_retry_after_for_up_to_an_hour() {
        let seconds = |failures, asked: Option<u64>| {
            let error = DeliveryError { retry_after: asked.map(Duration::from_secs), ..DeliveryError::new("") };
            error.backoff(failures).as_secs()
        };
        assert_eq!([0, 1, 9, 10, u32::MAX].map(|failures| seconds(failures, None)), [1, 2, 512, 600, 600]);
        assert_eq!([0, 60, u64::MAX].map(|asked| seconds(2, Some(asked))), [4, 60, 3600]);
    }

    #[test]
    fn a_quoted_name_has_no_markup_and_no_line_break() {
        assert_eq!(quoted("<!channel> & `*a*`\r\n\u{202e}b"), "`&lt;!channel&gt; &amp; '*a*'   b`");
        assert_eq!(quoted(&"é".repeat(128)), format!("`{}`", "é".repeat(128)));
        assert_eq!(quoted(&"é".repeat(500)), format!("`{}…`", "é".repeat(128)));
    }
}
