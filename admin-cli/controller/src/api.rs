//! Single calls to the Kubernetes API server, each with a timeout. Lists and watches are in `watch.rs`.

use http::{Method, Request, header::CONTENT_TYPE};
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// The limit of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long any response may be silent. It exceeds the duration of a watch, which the server ends itself.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A client of the API server.
pub struct KubeApi {
    pub client: kube::Client,
}

/// Why a call failed. It never quotes an object.
#[derive(Debug, thiserror::Error)]
pub enum KubeApiError {
    /// The API server says that this object does not exist. Any other 404 is `Failed`.
    #[error("the object does not exist")]
    Absent,
    #[error("the object has changed meanwhile")]
    Conflict,
    #[error("{0}")]
    Failed(String),
}

/// A change to one object.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectChange {
    /// Creates the object, or replaces the version that the body names.
    Put(Value),
    /// Server-side apply.
    Apply(Value),
    JsonPatch(Value),
    Delete,
}

impl KubeApi {
    /// Uses `$KUBECONFIG`, or else the pod's service account.
    pub async fn from_environment() -> Result<Self, Box<dyn Error>> {
        let mut config = kube::Config::infer().await?;
        config.connect_timeout = Some(CALL_TIMEOUT);
        config.read_timeout = Some(SILENCE_MAX);
        config.reset_reader_on_write = true;
        // Every caller retries, with newer data.
        config.default_retry = false;
        Ok(Self { client: config.try_into()? })
    }

    /// Reads an object. `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Result<Option<Value>, KubeApiError> {
        match self.call(Method::GET, path, "application/json", None).await {
            Ok(text) => serde_json::from_str(&text).map(Some).map_err(|error| kube::Error::SerdeError(error).into()),
            Err(KubeApiError::Absent) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Changes an object, and returns its new JSON.
    pub async fn change(&self, path: &str, change: &ObjectChange) -> Result<String, KubeApiError> {
        let (method, query, content_type, body) = match change {
            ObjectChange::Put(body) => (Method::PUT, "", "application/json", Some(body)),
            ObjectChange::Apply(body) => (Method::PATCH, "&force=true", "application/apply-patch+yaml", Some(body)),
            ObjectChange::JsonPatch(body) => (Method::PATCH, "", "application/json-patch+json", Some(body)),
            ObjectChange::Delete => (Method::DELETE, "", "application/json", None),
        };
        self.call(method, &format!("{path}?fieldManager=quorate-controller{query}"), content_type, body).await
    }

    async fn call(
        &self,
        method: Method,
        target: &str,
        content_type: &str,
        body: Option<&Value>,
    ) -> Result<String, KubeApiError> {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let request = Request::builder().method(method).uri(target).header(CONTENT_TYPE, content_type).body(body);
        let response = self.client.request_text(request.map_err(kube::Error::HttpError)?);
        match tokio::time::timeout(CALL_TIMEOUT, response).await {
            Ok(response) => Ok(response?),
            Err(_) => Err(KubeApiError::Failed(format!("no response from the API server within {CALL_TIMEOUT:?}"))),
        }
    }
}

impl From<kube::Error> for KubeApiError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => {
                let names_object = status.details.as_ref().is_some_and(|details| !details.name.is_empty());
                match status.code {
                    404 if names_object => Self::Absent,
                    409 => Self::Conflict,
                    code => Self::Failed(format!("the API server responded with {code}: {}", status.message)),
                }
            }
            kube::Error::SerdeError(_) => Self::Failed("the API server's response is incomplete or malformed".into()),
            error => {
                let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
                Self::Failed(format!("the call failed: {}", causes.last().map(ToString::to_string).unwrap_or_default()))
            }
        }
    }
}

/// The text at a JSON pointer, or else the empty text.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The items of the list at a JSON pointer.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Whether an object can have this name. No other text of a user may become part of a path.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}
