//! Calls the admin services as the signed-in operator. Every call has a deadline: a page that reports missing data is
//! better than one that never loads.

use crate::{
    GatedService, GatedServices, OperatorProof, SignedInOperator,
    html::{Html, html},
    parts::{count, with_code},
};
use futures::future::BoxFuture;
use http::StatusCode;
use prost::Message as _;
use proto::admin::{
    Place, Problem, WriteOptions, audit_client::AuditClient, cluster_client::ClusterClient,
    consumers_client::ConsumersClient, history_client::HistoryClient, keys_client::KeysClient,
    limits_client::LimitsClient, listeners_client::ListenersClient, lists_client::ListsClient,
    operators_client::OperatorsClient, requests_client::RequestsClient, resources_client::ResourcesClient,
    suspensions_client::SuspensionsClient, traffic_client::TrafficClient, upstreams_client::UpstreamsClient,
};
use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::Semaphore;
use tonic::{Code, Response, Status, body::Body};
use tower::Service;

/// How long a page waits for a service. A preview, and the first list of routes, compile all resources, which takes seconds
/// in a large cluster. Without a majority, the services return their own error sooner: within two elections.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Ends a write that hangs. The node bounds the commit and the fence by its timing, which ends sooner even with `wan`.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(50);
/// Large, because a response may list every resource.
const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Concurrent calls of one page for an operator of a team. Its reads run as jobs, of which a node admits 8 for each
/// operator, so this leaves room for a second page and for `quoratectl`.
const TEAM_CALLS_MAX: usize = 3;

/// The admin services for one operator.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    services: GatedServices,
    proof: OperatorProof,
    /// The team and the name of an operator that gets only its team's part of each response.
    pub confined: Option<(String, String)>,
    turns: Option<Arc<Semaphore>>,
}

/// A service that is called as an operator.
#[derive(Clone, Debug)]
pub(crate) struct AsOperator {
    service: GatedService,
    proof: OperatorProof,
    /// Bounds the concurrent calls.
    turns: Option<Arc<Semaphore>>,
}

impl Service<http::Request<Body>> for AsOperator {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        request.extensions_mut().extend(self.proof.0.clone());
        let Some(turns) = self.turns.clone() else { return self.service.call(request) };
        // The call must go to the service that was polled.
        let fresh = self.service.clone();
        let mut ready = std::mem::replace(&mut self.service, fresh);
        Box::pin(async move {
            let _turn = turns.acquire().await;
            ready.call(request).await
        })
    }
}

/// The read consistency of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadAt {
    /// The state that this node has applied.
    Here,
    /// Every acknowledged write.
    Cluster,
}

macro_rules! clients {
    ($($name:ident: $client:ident),* $(,)?) => {
        $(pub(crate) fn $name(&self, at: ReadAt) -> $client<AsOperator> {
            $client::new(self.service(at)).max_decoding_message_size(ANSWER_BYTES_MAX)
        })*
    };
}

impl Api {
    pub(crate) fn new(services: GatedServices, proof: OperatorProof, operator: &SignedInOperator) -> Self {
        let confined = operator.team.clone().map(|team| (team, operator.name.clone()));
        let turns = confined.is_some().then(|| Arc::new(Semaphore::new(TEAM_CALLS_MAX)));
        Self { services, proof, confined, turns }
    }

    fn service(&self, at: ReadAt) -> AsOperator {
        let service = match at {
            ReadAt::Here => self.services.local.clone(),
            ReadAt::Cluster => self.services.cluster.clone(),
        };
        AsOperator { service, proof: self.proof.clone(), turns: self.turns.clone() }
    }

    clients! {
        audit: AuditClient, cluster: ClusterClient, keys: KeysClient, limits: LimitsClient, resources: ResourcesClient,
        history: HistoryClient, consumers: ConsumersClient, operators: OperatorsClient, traffic: TrafficClient,
        listeners: ListenersClient,
        lists: ListsClient, requests: RequestsClient, suspensions: SuspensionsClient, upstreams: UpstreamsClient,
    }
}

/// Awaits a read, for at most `READ_TIMEOUT`.
pub(crate) async fn read<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, ApiFailure> {
    within(READ_TIMEOUT, call, "The overview shows which nodes are missing").await
}

/// Awaits a write, for at most `WRITE_TIMEOUT`.
pub(crate) async fn write<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, ApiFailure> {
    let unknown = "The change may have been applied anyway. Submit the form again: it is applied only once";
    within(WRITE_TIMEOUT, call, unknown).await
}

async fn within<T>(
    time: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
    late: &str,
) -> Result<T, ApiFailure> {
    match tokio::time::timeout(time, call).await {
        Ok(answer) => answer.map(Response::into_inner).map_err(ApiFailure::from),
        Err(_) => Err(ApiFailure::new(StatusCode::GATEWAY_TIMEOUT, "The cluster did not respond in time", late)),
    }
}

/// The options of a write. The request id was generated with the form, so a form submitted twice is applied once.
pub(crate) fn write_options(random: &str, issued_ms: u64, if_revision: Option<u64>) -> WriteOptions {
    WriteOptions {
        request_random: hex::decode(random).unwrap_or_default(),
        request_issued_ms: issued_ms,
        if_revision,
        ..WriteOptions::default()
    }
}

/// A failed call, described for the operator.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ApiFailure {
    pub status: StatusCode,
    pub title: String,
    pub hint: String,
    /// The locations of errors in a resource file.
    pub places: Vec<Place>,
    /// Whether the call conflicted with a concurrent change.
    pub is_conflict: bool,
    /// The field of a form that is wrong, if the title does not begin with its name.
    pub field: &'static str,
    /// What to show in place of the bare notice. Empty for nothing else.
    pub page: Html,
}

impl ApiFailure {
    pub(crate) fn new(status: StatusCode, title: &str, hint: &str) -> Self {
        let [title, hint] = [title, hint].map(str::to_owned);
        Self { status, title, hint, places: Vec::new(), is_conflict: false, field: "", page: Html::default() }
    }

    /// The error for what was typed into a field.
    pub(crate) fn invalid(field: &'static str, title: &str, hint: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, title, hint).at(field)
    }

    /// Blames a field, unless the cluster has failed.
    pub(crate) fn at(self, field: &'static str) -> Self {
        if self.status.is_server_error() { self } else { Self { field, ..self } }
    }

    /// The services begin the error for a field with its name.
    pub(crate) fn is_about(&self, field: &str) -> bool {
        let named = self.title.split_once(": ").filter(|_| self.field.is_empty());
        named.map_or(self.field, |(name, _)| name).eq_ignore_ascii_case(field)
    }

    /// Shows the failure as part of a page, such as in the form that caused it.
    pub(crate) fn on_page(self, page: impl FnOnce(&Self) -> Html) -> Self {
        Self { page: page(&self), ..self }
    }

    /// The error for an object that does not exist.
    pub(crate) fn not_found(what: &str) -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            &format!("There is no {what}"),
            "It may have been deleted: check the audit log.",
        )
    }

    /// Renders the failure as a notice on a page.
    pub(crate) fn to_html(&self) -> Html {
        if !self.page.is_empty() {
            return self.page.clone();
        }
        let place = |place: &Place| {
            let at = if place.line > 0 { format!("line {}", place.line) } else { String::new() };
            html!("<li><b>{}</b> <code>{}</code> {}</li>", at, place.field, with_code(&place.message))
        };
        let places: Html = self.places.iter().map(place).collect();
        let places = if places.is_empty() { places } else { html!("<ul class=\"places\">{}</ul>", places) };
        html!(
            "<div class=\"notice bad\" role=\"alert\"><strong>{}</strong><div>{}{}</div></div>",
            with_code(&self.title),
            with_code(&sentence(&self.hint)),
            places
        )
    }
}

/// Adds a capital letter and a full stop, because the services return sentence fragments.
pub(crate) fn sentence(text: &str) -> String {
    let mut letters = text.trim().chars();
    let Some(first) = letters.next() else { return String::new() };
    let rest = letters.as_str();
    let end = if rest.ends_with(['.', '!', '?', ':']) { "" } else { "." };
    format!("{}{rest}{end}", first.to_uppercase())
}

impl From<Status> for ApiFailure {
    fn from(status: Status) -> Self {
        let Problem { message, hint, places, .. } = Problem::decode(status.details()).unwrap_or_default();
        let message = if message.is_empty() { status.message() } else { &message };
        let code = match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::PermissionDenied | Code::Unauthenticated => StatusCode::FORBIDDEN,
            Code::Aborted | Code::AlreadyExists => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let title = match places.first() {
            // The message only repeats the first of the places.
            Some(first) if !first.file.is_empty() && message.starts_with(&first.file) => {
                sentence(&format!("{} has {}", first.file, count(places.len() as u64, "error")))
            }
            _ => sentence(message),
        };
        let is_conflict = status.code() == Code::Aborted;
        Self { places, is_conflict, ..Self::new(code, title.trim_end_matches('.'), &hint) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_become_sentences() {
        assert_eq!(sentence("ask a voter"), "Ask a voter.");
        assert_eq!(sentence("Done."), "Done.");
        assert_eq!(sentence(""), "");
    }

    #[test]
    fn a_rejection_keeps_its_message_and_positions() {
        let place = Place { line: 3, field: "routes.a".to_owned(), message: "unknown".to_owned(), ..Place::default() };
        let problem = Problem { message: "the file is wrong".to_owned(), places: vec![place], ..Problem::default() };
        let status = Status::with_details(Code::InvalidArgument, "x", problem.encode_to_vec().into());
        let trouble = ApiFailure::from(status);
        assert_eq!((trouble.status, trouble.title.as_str()), (StatusCode::BAD_REQUEST, "The file is wrong"));
        assert!(trouble.to_html().into_string().contains("line 3"));
    }
}
