//! The controller's problems and counts, and the port that serves them as `/livez`, `/readyz` and `/metrics`.

use http::{Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Bytes, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use kubernetes::KubeKind;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// A further connection closes the oldest, so idle connections cannot keep a probe out.
const CONNECTIONS_MAX: usize = 64;
/// The time for a connection's one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// A part that keeps failing is logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// What can fail on its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ControllerPart {
    Lease,
    Watch(KubeKind),
    /// Everything from a snapshot to the commit of its translation.
    Apply,
    /// The confirmation of the nodes.
    Fence,
    /// Statuses and Services.
    Writes,
    /// The reports of ready pods.
    Pods,
}

impl ControllerPart {
    const LABELS: [&'static str; 6] = ["lease", "watch", "apply", "fence", "writes", "pods"];

    const fn label(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Watch(_) => "watch",
            Self::Apply => "apply",
            Self::Fence => "fence",
            Self::Writes => "writes",
            Self::Pods => "pods",
        }
    }
}

/// The numbers behind the metrics.
#[derive(Default)]
pub struct ControllerCounts {
    pub applies: u32,
    pub apply_seconds: f64,
    pub writes: u64,
    pub resources: usize,
    pub rejected: usize,
}

/// What the ops port reports.
#[derive(Default)]
pub struct ControllerHealth(Mutex<ControllerCondition>);

#[derive(Default)]
struct ControllerCondition {
    is_leader: bool,
    /// The last outcome of each part that has had one. A problem comes with the time of its last log line.
    parts: BTreeMap<ControllerPart, Option<(String, Instant)>>,
    errors: BTreeMap<&'static str, u64>,
    counts: ControllerCounts,
}

impl ControllerHealth {
    /// Records and logs a part's outcome.
    pub fn report(&self, part: ControllerPart, outcome: Result<(), String>) {
        let mut state = self.0.lock();
        let logged = state.parts.get(&part).and_then(Option::as_ref).map(|(_, logged)| *logged);
        let problem = outcome.err().map(|problem| {
            *state.errors.entry(part.label()).or_default() += 1;
            let recent = logged.filter(|logged| logged.elapsed() < LOG_INTERVAL);
            if recent.is_none() {
                tracing::warn!(part = part.label(), "{problem}");
            }
            (problem, recent.unwrap_or_else(Instant::now))
        });
        if problem.is_none() && logged.is_some() {
            tracing::info!(part = part.label(), "the problem has ended");
        }
        state.parts.insert(part, problem);
    }

    /// Begins or ends a term, and forgets the state of the previous one.
    pub fn set_leader(&self, is_leader: bool) {
        let mut state = self.0.lock();
        state.is_leader = is_leader;
        state.parts.retain(|part, _| *part == ControllerPart::Lease);
        (state.counts.resources, state.counts.rejected) = (0, 0);
    }

    /// Changes the counts.
    pub fn count(&self, change: impl FnOnce(&mut ControllerCounts)) {
        change(&mut self.0.lock().counts);
    }

    fn respond(&self, path: &str) -> Response<Full<Bytes>> {
        let (status, text) = match path {
            "/livez" => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => match self.0.lock().obstacle() {
                None => (StatusCode::OK, "ok\n".to_owned()),
                // The problem's text may name objects, and this port is open to all.
                Some(part) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {part}; see the log\n")),
            },
            "/metrics" => (StatusCode::OK, self.0.lock().metrics()),
            _ => (StatusCode::NOT_FOUND, "not found: use /livez, /readyz or /metrics\n".to_owned()),
        };
        let mut response = Response::new(Full::from(text));
        *response.status_mut() = status;
        let plain = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, plain);
        response
    }
}

impl ControllerCondition {
    /// The part that keeps changes from being applied. A standby is ready, or a rollout could never replace the leader.
    fn obstacle(&self) -> Option<&'static str> {
        let leading = KubeKind::ALL.map(ControllerPart::Watch).into_iter().chain([ControllerPart::Apply]);
        let mut needed = [ControllerPart::Lease].into_iter().chain(leading.filter(|_| self.is_leader));
        needed.find(|part| !matches!(self.parts.get(part), Some(None))).map(ControllerPart::label)
    }

    fn metrics(&self) -> String {
        let mut text = String::new();
        let mut add = |name: &str, kind: &str, help: &str, samples: Vec<String>| {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            text.extend(samples.iter().map(|sample| format!("{name}{sample}\n")));
        };
        let one = |value: &dyn std::fmt::Display| vec![format!(" {value}")];
        let by_part = |value: &dyn Fn(&str) -> u64| {
            ControllerPart::LABELS.map(|label| format!("{{part=\"{label}\"}} {}", value(label))).to_vec()
        };
        let fails = |label: &str| self.parts.iter().any(|(part, problem)| part.label() == label && problem.is_some());
        let ControllerCounts { applies, apply_seconds, writes, resources, rejected } = &self.counts;
        let leader = one(&u8::from(self.is_leader));
        add("quorate_controller_leader", "gauge", "1 if this process holds the Lease.", leader);
        add("quorate_controller_failing", "gauge", "1 while a part fails.", by_part(&|label| fails(label).into()));
        let errors = by_part(&|label| self.errors.get(label).copied().unwrap_or(0));
        add("quorate_controller_errors_total", "counter", "Failed attempts.", errors);
        let durations = vec![format!("_sum {apply_seconds}"), format!("_count {applies}")];
        add("quorate_controller_apply_seconds", "summary", "Applies, including their fences.", durations);
        add("quorate_controller_writes_total", "counter", "Writes of statuses and Services.", one(writes));
        add("quorate_controller_resources", "gauge", "Resources of the last translation.", one(resources));
        add("quorate_controller_rejected_objects", "gauge", "Objects that the cluster rejects.", one(rejected));
        let process = metrics_process::collector::collect();
        add("process_cpu_seconds_total", "counter", "CPU time.", one(&process.cpu_seconds_total.unwrap_or(0.0)));
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory.", process.resident_memory_bytes),
            ("process_open_fds", "Open files.", process.open_fds),
            ("process_start_time_seconds", "When the process started.", process.start_time_seconds),
        ] {
            add(name, "gauge", help, value.map(|value| one(&value)).unwrap_or_default());
        }
        text
    }
}

/// Serves the ops port until it is dropped.
pub async fn serve(listener: TcpListener, health: Arc<ControllerHealth>) {
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        let health = Arc::clone(&health);
        connections.push_back(tokio::spawn(async move {
            let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
                std::future::ready(Ok::<_, Infallible>(health.respond(request.uri().path())))
            });
            let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
            let _ = timeout(CONNECTION_TIMEOUT, connection).await;
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_is_ready_only_while_it_can_apply_changes() {
        let health = ControllerHealth::default();
        let obstacle = || health.0.lock().obstacle();
        assert_eq!(obstacle(), Some("lease"));
        health.report(ControllerPart::Lease, Ok(()));
        assert_eq!(obstacle(), None);
        health.set_leader(true);
        assert_eq!(obstacle(), Some("watch"));
        KubeKind::ALL.into_iter().for_each(|kind| health.report(ControllerPart::Watch(kind), Ok(())));
        assert_eq!(obstacle(), Some("apply"));
        health.report(ControllerPart::Apply, Ok(()));
        health.report(ControllerPart::Fence, Err("a node is cut off".into()));
        assert_eq!(obstacle(), None);
        assert!(health.0.lock().metrics().contains("quorate_controller_failing{part=\"fence\"} 1\n"));
    }

    #[test]
    fn the_guide_names_every_metric() {
        let (metrics, guide) = (ControllerCondition::default().metrics(), include_str!("../../../docs/gateway-api.md"));
        let names = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        assert_eq!(names.filter(|name| !guide.contains(&format!("`{name}`"))).collect::<Vec<_>>(), [""; 0]);
    }
}
