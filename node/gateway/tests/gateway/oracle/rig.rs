//! Runs a case against a gateway, and records all that leaves it. Nothing is judged here.

use super::{
    case::*,
    client::{self, Heard},
    files,
    model::ModelState,
    spelling::Letter,
};
use crate::{
    bank::Bank,
    filters::{NOW_DATE, compressed, with_rules},
    harness::*,
    tokens::shared_secrets::{SECRET, signed},
};
use access::{
    Presented,
    credential::Credential,
    explain::{Explanation, HypotheticalRequest, explain_with},
};
use allowances::Allowances;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::Bytes;
use futures::{StreamExt, stream};
use gateway::{AccessLogTarget, FailureFilter, TraceOptions};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use machine::{Command, Name, Wall, command::Precondition, consumer::ConsumerEdit};
use parking_lot::Mutex;
use resources::compile::Compiled;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use zeroize::Zeroizing;

/// The value that masks hide.
pub const PIN: &str = "pin-marker";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Sink {
    Upstream,
    Mirror,
    Service,
}

/// All that was seen of one step.
#[derive(Debug)]
pub struct Seen {
    pub state: ModelState,
    /// The state when the request was released, if it was held.
    pub released_into: Option<ModelState>,
    pub texts: BTreeMap<Proof, String>,
    pub sent: Letter,
    /// What `explain` said before the request was sent.
    pub explained: Explanation,
    pub heard: Heard,
    /// The response to the request's preflight, if the model says that it passes.
    pub preflight: Option<Heard>,
    pub has_left: bool,
    /// Without a first attempt that the upstream has dropped.
    pub arrivals: Vec<(Sink, Letter)>,
    pub logged: Value,
}

#[derive(Default)]
struct Servers {
    steps: Vec<RequestStep>,
    arrivals: Mutex<Vec<(usize, Sink, Letter)>>,
    /// The next request to this server takes the gate, and waits for it.
    gate: Mutex<Option<(Sink, CancellationToken)>>,
    /// Opens when the current client has its response's head, or has gone.
    head: Mutex<CancellationToken>,
    /// Whether a first attempt fails with 503, instead of without a response.
    declines: Mutex<bool>,
}

struct OracleRig {
    cluster: Cluster,
    state: ModelState,
    servers: Arc<Servers>,
    targets: [String; 5],
    texts: BTreeMap<Proof, String>,
    allowances: Arc<Allowances>,
    bank: Bank,
    /// The resources of the latest explanation.
    compiled: Compiled,
}

/// Returns what was seen of each step, and the text of the log, the traces and the failure record. Fails if `apply`
/// refuses the routes.
pub async fn run(case: &RequestCase) -> Result<(Vec<Seen>, String), String> {
    let servers = Arc::new(Servers { steps: case.steps.clone(), ..Servers::default() });
    let (log, (queue, mut traces)) = (tempfile::NamedTempFile::new().unwrap(), tokio::sync::mpsc::channel(64));
    let mut options = with_rules();
    options.access_log = AccessLogTarget::File(log.path().to_owned());
    options.traces = case.has_traces.then_some(TraceOptions { ratio: 1.0, follows_client: false, queue });
    options.trusted_proxies.extend(case.is_trusted.then(|| "127.0.0.1/32".parse::<ipnet::IpNet>().unwrap()));
    options.caps.lag_max = PATIENCE;
    let mut rig = OracleRig {
        allowances: Arc::clone(&options.allowances),
        cluster: Cluster::start_with(options, "teams: { shop: {} }").await,
        state: ModelState::new(case),
        targets: [
            listen(&servers, Sink::Upstream).await,
            listen(&servers, Sink::Upstream).await,
            listen(&servers, Sink::Upstream).await,
            listen(&servers, Sink::Mirror).await,
            listen(&servers, Sink::Service).await,
        ],
        servers,
        texts: BTreeMap::new(),
        bank: Bank::default(),
        compiled: Compiled::default(),
    };
    let ran = rig.steps(case).await;
    let failures = rig.cluster.gateway.failures(FailureFilter { count_max: 100, ..FailureFilter::default() }).failures;
    rig.cluster.gateway.drain(Duration::ZERO).await;
    let (mut all, mut records) = (ran?, String::new());
    for seen in all.iter_mut().filter(|seen| seen.heard.headers.contains_key("x-request-id")) {
        let id = seen.heard.header("x-request-id");
        until("a log line", || {
            records = std::fs::read_to_string(log.path()).unwrap();
            let line = records.lines().find(|line| line.contains(&id));
            seen.logged = line.and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default();
            !seen.logged.is_null()
        })
        .await;
    }
    for (number, sink, letter) in rig.servers.arrivals.lock().drain(..) {
        all[number].arrivals.push((sink, letter));
    }
    let traces = Vec::from_iter(std::iter::from_fn(|| traces.try_recv().ok()));
    Ok((all, format!("{records}{failures:?}{traces:?}")))
}

impl OracleRig {
    async fn steps(&mut self, case: &RequestCase) -> Result<Vec<Seen>, String> {
        self.apply(&self.state.clone()).await?;
        self.bank.follow(&self.cluster.state);
        self.allowances.enforce(7, &self.cluster.state.registry.limits, &self.cluster.state);
        for proof in Proof::ALL {
            self.issue(*proof).await;
        }
        let mut all = Vec::new();
        for (number, step) in case.steps.iter().enumerate() {
            all.push(self.step(number, step).await);
        }
        Ok(all)
    }

    async fn apply(&mut self, state: &ModelState) -> Result<(), String> {
        let file = resources::parse("case", &files::file(state, &self.targets).to_string());
        let plan = file.and_then(|file| resources::plan(&self.cluster.state.registry, &file, false));
        let resources::ChangePlan { changes, validated_against, .. } = plan.map_err(|errors| errors[0].to_string())?;
        if !changes.is_empty() {
            self.cluster.command(Command::ApplyResources { validated_against, changes }).await;
        }
        Ok(())
    }

    async fn issue(&mut self, proof: Proof) {
        let text = match (proof.is_key(), proof.consumer()) {
            (true, Some(who)) => self.cluster.create_key(&who.name(), None, proof.scopes()).await.text().to_string(),
            (true, None) => Credential::generate().unwrap().text().to_string(),
            (false, who) => {
                let claims = json!({
                    "iss": "app", "aud": if proof == Proof::Stray { "api" } else { files::MCP_URL }, "sub": format!("{proof:?}"),
                    "azp": who.map_or("web".to_owned(), Who::name), "roles": proof.roles(), "exp": NOW_MS / 1000 + 600,
                    "scope": proof.scopes().join(" "),
                });
                signed(if proof == Proof::WrongToken { "another secret" } else { SECRET }, &claims)
            }
        };
        self.texts.insert(proof, text);
    }

    /// An edit that `apply` refuses changes nothing.
    async fn edit(&mut self, step: &RequestStep) {
        let Some(edit @ (kind, who, _)) = &step.edit else { return };
        let (after, name, precondition) = (self.state.edited(edit), Name::new(&who.name()).unwrap(), Precondition::Any);
        let key = *Proof::ALL.iter().find(|proof| proof.consumer() == Some(*who)).unwrap();
        match kind {
            Edit::Unrelated => self.cluster.apply(&format!("consumers: {{ other{}: {{}} }}", self.cluster.index)).await,
            Edit::RevokeKey => self.cluster.revoke_key(Credential::parse(&self.texts[&key]).unwrap().id()).await,
            // A key that is revoked or deleted takes no pause.
            Edit::PauseKey if !self.state.consumers[who].has_key => {}
            Edit::PauseKey => self.cluster.pause_key(Credential::parse(&self.texts[&key]).unwrap().id(), true).await,
            Edit::Disable => {
                self.cluster.command(Command::SetConsumerEnabled { name, enabled: false, precondition }).await
            }
            Edit::Recreate => {
                self.cluster.command(Command::EditConsumer { name, edit: ConsumerEdit::Delete { precondition } }).await;
                self.apply(&after).await.unwrap();
                self.issue(key).await;
            }
            _ if self.apply(&after).await.is_err() => return,
            _ => {}
        }
        self.state = after;
    }

    /// Asks as an operator does who has the request's URL and headers, and names its tool.
    fn explain(&mut self, intent: &Intent, sent: &Letter, scheme: &str) -> Explanation {
        let registry = &self.cluster.state.registry;
        self.compiled = Compiled::new(registry, &self.compiled);
        let unusable = self.compiled.load_shared_secrets(&|_| Ok(Zeroizing::new(SECRET.as_bytes().to_vec())));
        assert!(unusable.is_empty(), "{unusable:?}");
        let url = format!("{scheme}://{}{}?{}", intent.host, sent.path, sent.query);
        let request = HypotheticalRequest {
            credential: Presented::Several(&[]),
            certificate: None,
            method: &sent.method,
            url: &url,
            client: None,
        };
        let headers = Vec::from_iter(sent.headers.iter().map(|(name, value)| format!("{name}: {value}")));
        let tool = match intent.content {
            Content::Search if intent.has_body() => Some("search"),
            Content::OtherTool if intent.has_body() => Some("erase"),
            _ => None,
        };
        explain_with(&self.compiled, registry, Wall(NOW_MS), &request, &headers, (None, tool, None))
    }

    async fn step(&mut self, number: usize, step: &RequestStep) -> Seen {
        let (state, texts, intent) = (self.state.clone(), self.texts.clone(), &step.intent);
        let scheme = if state.is_https(intent) { "https" } else { "http" };
        let sent = Letter::of(step, number, &texts, scheme);
        let explained = self.explain(intent, &sent, scheme);
        let mut preflight = None;
        if step.twists.is_empty() && state.passes_preflight(intent) {
            preflight = Some(soon("a preflight", client::preflight(self.cluster.address(), intent, &sent)).await);
            until("an idle gateway", || self.cluster.gateway.status().in_flight == 0).await;
        }
        let pause = step.pause.filter(|pause| state.decide(intent).is_ok_and(|it| pause.can_hold(it.route, intent)));
        let holder = match pause {
            Some(Pause::Service) => Some(Sink::Service),
            Some(Pause::SecondAttempt) => Some(Sink::Upstream),
            _ => step.leaves.then_some(Sink::Upstream),
        };
        let (gate, addresses) = (CancellationToken::new(), self.cluster.gateway.addresses());
        *self.servers.declines.lock() =
            state.decide(intent).is_ok_and(|it| it.route.has(Opt::RetryOn) && !it.route.is_mcp);
        *self.servers.gate.lock() = holder.map(|sink| (sink, gate.clone()));
        let mut refresher = (pause != Some(Pause::Tokens)).then(|| self.bank.serve(Arc::clone(&self.allowances)));
        let address = if intent.via.is_decision() { addresses.decisions } else { addresses.plain }.unwrap();
        let body_gate = (pause == Some(Pause::Body)).then(|| gate.clone());
        let head = CancellationToken::new();
        *self.servers.head.lock() = head.clone();
        let asking = AbortOnDropHandle::new(tokio::spawn(client::send(
            address,
            intent.clone(),
            sent.clone(),
            (body_gate, head.drop_guard()),
        )));
        let is_held = || match pause {
            Some(Pause::Body) => self.cluster.gateway.status().in_flight > 0,
            Some(Pause::Tokens) => self.allowances.holds().waiting > 0,
            _ => holder.is_some() && self.servers.gate.lock().is_none(),
        };
        if pause.is_some() || step.leaves {
            until("a wait or a response", || asking.is_finished() || is_held()).await;
        }
        let (has_left, is_paused) = (step.leaves && is_held(), pause.is_some() && is_held());
        if is_paused {
            self.edit(step).await;
        }
        refresher.get_or_insert_with(|| self.bank.serve(Arc::clone(&self.allowances)));
        if has_left {
            asking.abort()
        } else {
            gate.cancel()
        }
        let heard = soon("a response", asking).await.unwrap_or_default();
        // A metered call outlasts its client.
        if state.routes.iter().any(|route| route.has_any(&[Opt::CostInHeader, Opt::CostInBody, Opt::ModelCut])) {
            gate.cancel();
        }
        until("an idle gateway", || self.cluster.gateway.status().in_flight == 0 && !self.allowances.is_asking()).await;
        drop(refresher);
        gate.cancel();
        if !is_paused {
            self.edit(step).await;
        }
        let mut released_into = is_paused.then(|| self.state.clone());
        if let (Some(after), Some((Edit::Recreate, who, _))) = (&mut released_into, &step.edit) {
            // The request has the key of the deleted consumer.
            after.consumers.get_mut(who).unwrap().has_key = false;
        }
        Seen {
            state,
            released_into,
            texts,
            sent,
            explained,
            heard,
            preflight,
            has_left,
            arrivals: Vec::new(),
            logged: Value::Null,
        }
    }
}

/// Starts a server for both versions of HTTP, and returns its URL.
async fn listen(servers: &Arc<Servers>, sink: Sink) -> String {
    let (listener, servers) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::clone(servers));
    let url = format!("http://{}", listener.local_addr().unwrap());
    let service = service_fn(move |request| respond(Arc::clone(&servers), sink, request));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (service, mut start) = (service.clone(), [0; 3]);
            stream.set_nodelay(true).unwrap();
            tokio::spawn(async move {
                match stream.peek(&mut start).await.is_ok() && start == *b"PRI" {
                    true => {
                        conn::http2::Builder::new(TokioExecutor::new())
                            .serve_connection(TokioIo::new(stream), service)
                            .await
                    }
                    false => conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await,
                }
            });
        }
    });
    url
}

async fn respond(
    servers: Arc<Servers>,
    sink: Sink,
    request: Request<Incoming>,
) -> Result<Response<AnyBody>, &'static str> {
    let pairs = |map: &HeaderMap| {
        Vec::from_iter(map.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned())))
    };
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(|_| "the request broke off")?;
    let letter = Letter {
        method: head.method.to_string(),
        path: head.uri.path().to_owned(),
        query: head.uri.query().unwrap_or_default().to_owned(),
        headers: pairs(&head.headers),
        trailers: body.trailers().map(pairs).unwrap_or_default(),
        body: body.to_bytes(),
        is_chunked: false,
    };
    let number: usize = letter.lines("user-agent")[0].parse().unwrap();
    let (step, gate) = (&servers.steps[number], servers.gate.lock().take_if(|(holder, _)| *holder == sink));
    let is_dropped = gate.is_some() && step.pause == Some(Pause::SecondAttempt);
    servers.arrivals.lock().extend((!is_dropped).then(|| (number, sink, letter.clone())));
    if let Some((_, gate)) = gate {
        gate.cancelled().await;
    }
    let response = match (sink, letter.lines("sec-websocket-key").first()) {
        _ if is_dropped && *servers.declines.lock() => Response::builder().status(503),
        _ if is_dropped => return Err("the first attempt is dropped"),
        (Sink::Service, _) => {
            Response::builder().status(if step.intent.is_unwanted { 403 } else { 200 }).header("x-user", "known")
        }
        (Sink::Upstream, Some(key)) if head.headers.contains_key("upgrade") => {
            let hash =
                digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11").as_bytes());
            let response =
                Response::builder().status(101).header("upgrade", "websocket").header("connection", "upgrade");
            response.header("sec-websocket-accept", data_encoding::BASE64.encode(hash.as_ref()))
        }
        _ => return Ok(content(step, number, servers.head.lock().clone())),
    };
    Ok(response.body(full("")).unwrap())
}

/// The upstream's response. Its body names the step that it was made for.
fn content(step: &RequestStep, number: usize, head: CancellationToken) -> Response<AnyBody> {
    let mut body = json!({ "made-for": number, "result": { "pin": PIN } });
    super::content::add_markers(&mut body["result"], &step.intent);
    match step.intent.content {
        Content::List if step.intent.has_body() => {
            body["result"]["tools"] = json!([{ "name": "search" }, { "name": "erase" }])
        }
        Content::Task if step.intent.has_body() => body["result"]["result"]["pin"] = "task-marker".into(),
        Content::Listen if step.intent.has_body() => body["params"]["result"]["pin"] = "task-marker".into(),
        _ => {}
    }
    let mut response = Response::builder().header("date", NOW_DATE).header("cache-control", "max-age=60");
    if step.intent.method == "POST" {
        response = response.header("set-cookie", "seen=1; Path=/v2/a").header("location", "/v2/new");
    }
    if step.is_personal {
        response = response.header("vary", "x-quorate-consumer, x-quorate-subject");
    }
    let mut bytes = body.to_string().into_bytes();
    response = match step.habit {
        Habit::Empty | Habit::EmptyChunks => {
            bytes.clear();
            response
        }
        Habit::Gzip => {
            bytes = compressed("gzip", &bytes);
            response.header("content-type", "application/json").header("content-encoding", "gzip")
        }
        habit => {
            response.header("content-type", "application/json").status(if habit == Habit::Fails { 500 } else { 200 })
        }
    };
    if !matches!(step.habit, Habit::Chunks | Habit::LateBody | Habit::EmptyChunks | Habit::BreaksOff) {
        return response.body(full(bytes)).unwrap();
    }
    let mut frames = Vec::from_iter(bytes.chunks(9).map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk)))));
    if step.habit == Habit::BreaksOff {
        *frames.last_mut().unwrap() = Err("the response breaks off".into());
    }
    // The server writes what it has whenever the body makes it wait.
    let late = (step.habit == Habit::LateBody).then_some(head);
    let frames = stream::iter(frames).zip(stream::repeat(late)).then(|(frame, late)| async {
        if let Some(head) = late {
            head.cancelled().await;
        }
        tokio::task::yield_now().await;
        frame
    });
    response.body(BodyExt::boxed(StreamBody::new(frames))).unwrap()
}
