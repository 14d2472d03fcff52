//! OpenTelemetry export of request traces, metrics and logs. It is tested against an in-process receiver that inspects
//! the data, and against a third-party collector.

use opentelemetry_proto::tonic::{
    collector::{
        logs::v1::{
            ExportLogsServiceRequest, ExportLogsServiceResponse,
            logs_service_server::{LogsService, LogsServiceServer},
        },
        metrics::v1::{
            ExportMetricsServiceRequest, ExportMetricsServiceResponse,
            metrics_service_server::{MetricsService, MetricsServiceServer},
        },
        trace::v1::{
            ExportTraceServiceRequest, ExportTraceServiceResponse,
            trace_service_server::{TraceService, TraceServiceServer},
        },
    },
    common::v1::{KeyValue, any_value::Value},
    metrics::v1::metric::Data,
    trace::v1::Span,
};
use std::{
    collections::BTreeMap,
    fs,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};
use tests::{
    Cluster, Upstream, client::get, eventually, eventually_within, free_port::free_port, json::text, process::Process,
    programs,
};
use tokio::runtime::{Builder, Runtime};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

/// An OTLP receiver that records the exported data and the credentials sent with it.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Received>>);

#[derive(Default)]
struct Received {
    spans: Vec<Span>,
    metrics: Vec<String>,
    /// The trace ids of the metrics' exemplars.
    examples: Vec<String>,
    logs: Vec<String>,
    authorization: Vec<String>,
}

impl Collector {
    /// Serves on its own runtime, so that shutting the runtime down closes all connections.
    fn serve(&self, address: &str) -> Runtime {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let inside = runtime.enter();
        let incoming = TcpIncoming::bind(address.parse().unwrap()).unwrap();
        let server = Server::builder()
            .add_service(TraceServiceServer::new(self.clone()))
            .add_service(MetricsServiceServer::new(self.clone()))
            .add_service(LogsServiceServer::new(self.clone()));
        runtime.spawn(server.serve_with_incoming(incoming));
        drop(inside);
        runtime
    }

    fn note<T>(&self, request: Request<T>, note: impl FnOnce(&mut Received, T)) {
        let mut received = self.0.lock().unwrap();
        let authorization = request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
        received.authorization.extend(authorization);
        note(&mut received, request.into_inner());
    }

    /// The spans of one trace.
    fn trace(&self, id: &str) -> Vec<Span> {
        let received = self.0.lock().unwrap();
        received.spans.iter().filter(|span| hex(&span.trace_id) == id).cloned().collect()
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.note(request, |received, traces| {
            let scopes = traces.resource_spans.into_iter().flat_map(|of| of.scope_spans);
            received.spans.extend(scopes.flat_map(|scope| scope.spans));
        });
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for Collector {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        self.note(request, |received, metrics| {
            let scopes = metrics.resource_metrics.into_iter().flat_map(|of| of.scope_metrics);
            for metric in scopes.flat_map(|scope| scope.metrics) {
                if let Some(Data::Histogram(histogram)) = metric.data {
                    let examples = histogram.data_points.into_iter().flat_map(|point| point.exemplars);
                    received.examples.extend(examples.map(|example| hex(&example.trace_id)));
                }
                received.metrics.push(metric.name);
            }
        });
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl LogsService for Collector {
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        self.note(request, |received, logs| {
            let scopes = logs.resource_logs.into_iter().flat_map(|of| of.scope_logs);
            let bodies = scopes.flat_map(|scope| scope.log_records).map(|record| format!("{:?}", record.body));
            received.logs.extend(bodies);
        });
        Ok(Response::new(Default::default()))
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn attributes(span: &Span) -> BTreeMap<&str, String> {
    let text = |one: &KeyValue| match one.value.as_ref().and_then(|value| value.value.clone()) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?}"),
    };
    span.attributes.iter().map(|one| (one.key.as_str(), text(one))).collect()
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn resources(upstream: &str) -> String {
    format!(
        r#"
defaults: {{ allowance_wait: 10s }}
upstreams:
  backend: {{ targets: ["http://127.0.0.1:1", "{upstream}"], balance: round-robin }}
consumers: {{ acme: {{ roles: [reader] }} }}
limits: {{ calls: {{ rate: 100/s, per: consumer }} }}
routes:
  orders: {{ paths: ["/orders/{{id}}"], upstream: backend, limits: [calls] }}
policies:
  readers: permit(principal in Role::"reader", action == Action::"GET", resource);
"#
    )
}

#[test]
fn telemetry_is_exported_and_a_collector_outage_blocks_no_request() {
    let (collector, address) = (Collector::default(), format!("127.0.0.1:{}", free_port()));
    let serving = collector.serve(&address);
    let folder = tempfile::tempdir().unwrap();
    let headers = folder.path().join("headers");
    fs::write(&headers, "Authorization: Bearer first\n").unwrap();
    let mut cluster = Cluster::start_changed(1, |node| {
        node.environment.extend([
            ("QUORATE_TELEMETRY_ENDPOINT", format!("http://{address}")),
            ("QUORATE_TELEMETRY_SIGNALS", "traces,metrics,logs".to_owned()),
            ("QUORATE_TELEMETRY_SAMPLE", "parent".to_owned()),
            ("QUORATE_TELEMETRY_SAMPLE_RATIO", "0".to_owned()),
            ("QUORATE_TELEMETRY_HEADERS_FILE", headers.to_str().unwrap().to_owned()),
        ]);
    });
    let upstream = Upstream::echo();
    cluster.ctl().apply(&resources(&upstream.url()));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = cluster.node(1).client();
    let traced = |method: &str, sampled: &str| {
        let parent = format!("00-{TRACE}-00f067aa0ba902b7-{sampled}");
        tests::client::call(method, "/orders/7?token=s3cret").header("traceparent", &parent).header("tracestate", "a=b")
    };

    // Only requests that the client marks as sampled are traced. With three requests on two workers, round-robin sends
    // at least one to the unreachable target first.
    for _ in 0..3 {
        client.send(traced("GET", "01").key(&key)).ok();
    }
    client.send(traced("POST", "01").key(&key)).problem(403, "forbidden");
    client.send(traced("GET", "00").key(&key)).ok();
    client.send(get("/orders/7").key(&key)).ok();
    let spans = eventually("four requests are traced", || {
        let spans = collector.trace(TRACE);
        let servers = spans.iter().filter(|span| span.kind == 2).count();
        if servers == 4 { Ok(spans) } else { Err(format!("{spans:#?}")) }
    });
    assert_eq!(collector.0.lock().unwrap().spans.len(), spans.len(), "nothing else was traced");
    let servers: Vec<&Span> = spans.iter().filter(|span| span.kind == 2).collect();
    for span in &servers {
        assert_eq!((hex(&span.parent_span_id).as_str(), span.trace_state.as_str()), ("00f067aa0ba902b7", "a=b"));
        assert!(span.end_time_unix_nano >= span.start_time_unix_nano, "{span:?}");
        let of = attributes(span);
        for (name, value) in [
            ("http.route", "/orders/{id}"),
            ("url.path", "/orders/7"),
            ("quorate.consumer", "acme"),
            ("quorate.route", "orders"),
        ] {
            assert_eq!(of.get(name).map(String::as_str), Some(value), "{name} of {span:#?}");
        }
        assert!(of.contains_key("quorate.key_id") && of.contains_key("server.address"), "{span:#?}");
    }
    let refused =
        servers.iter().find(|span| span.name == "POST /orders/{id}").expect("the span of the refused request");
    let of = attributes(refused);
    assert_eq!((of["http.response.status_code"].as_str(), of["quorate.reason"].as_str()), ("403", "not-permitted"));
    let answered: Vec<_> = servers.iter().filter(|span| span.name == "GET /orders/{id}").collect();
    assert!(answered.iter().all(|span| attributes(span)["quorate.limit"] == "calls"), "{answered:#?}");
    // Each attempt is a child span of its request. The upstream receives the successful attempt's span as its parent.
    let attempts: Vec<&Span> = spans.iter().filter(|span| span.kind == 3).collect();
    assert!(attempts.iter().all(|span| answered.iter().any(|of| of.span_id == span.parent_span_id)), "{attempts:#?}");
    let failed: Vec<_> = attempts.iter().filter(|span| attributes(span).contains_key("error.type")).collect();
    assert!(!failed.is_empty() && attempts.len() - failed.len() == 3, "{attempts:#?}");
    let told: Vec<String> =
        upstream.seen().iter().map(|seen| seen.headers["traceparent"].to_str().unwrap().to_owned()).collect();
    for span in attempts.iter().filter(|span| !attributes(span).contains_key("error.type")) {
        assert!(told.contains(&format!("00-{TRACE}-{}-01", hex(&span.span_id))), "{told:?}");
    }
    let all = format!("{spans:?}");
    assert!(!all.contains("s3cret") && !all.contains(&key), "{all}");

    // While the collector is down, requests are still served, and dropped spans are counted.
    serving.shutdown_background();
    fs::write(&headers, "Authorization: Bearer second\n").unwrap();
    client.send(traced("GET", "01").key(&key)).ok();
    let ops = cluster.node(1).ops();
    eventually_within(Duration::from_secs(60), "dropped spans are counted", || {
        let metrics = ops.send(get("/metrics")).ok().text();
        let dropped =
            metrics.lines().find(|line| line.starts_with("quorate_telemetry_dropped_total{signal=\"traces\"}"));
        if dropped.is_some_and(|line| !line.ends_with(" 0")) { Ok(()) } else { Err(format!("{dropped:?}")) }
    });

    // A node flushes its telemetry on shutdown.
    let serving = collector.serve(&address);
    cluster.node_mut(1).stop();
    {
        let received = collector.0.lock().unwrap();
        for metric in ["quorate_requests_total", "quorate_request_duration_seconds", "process_threads"] {
            assert!(received.metrics.iter().any(|name| name == metric), "{metric}: {:?}", received.metrics);
        }
        assert!(received.examples.iter().any(|trace| trace == TRACE), "{:?}", received.examples);
        for message in ["the node has started", "the node has stopped"] {
            assert!(received.logs.iter().any(|body| body.contains(message)), "{message}: {:?}", received.logs);
        }
        assert_eq!(received.authorization.first().map(String::as_str), Some("Bearer first"));
        assert_eq!(received.authorization.last().map(String::as_str), Some("Bearer second"), "the file was read again");
    }
    serving.shutdown_background();
}

#[test]
#[ignore = "tools"]
fn a_third_party_collector_gets_all_signals_over_grpc_and_http() {
    let Some(program) = programs::installed("rotel-agent") else { return };
    let mut cluster = Cluster::start(1);
    let upstream = Upstream::echo();
    cluster.ctl().apply(&resources(&upstream.url()));
    let key = cluster.ctl().key("acme");
    cluster.node_mut(1).stop();
    let folder = tempfile::tempdir().unwrap();
    let [grpc, http] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let mut command = Command::new(program);
    command.current_dir(folder.path()).arg("start").args(["--exporter", "blackhole"]);
    command.args(["--otlp-grpc-endpoint", &grpc, "--otlp-http-endpoint", &http]);
    let logged = ["traces", "metrics", "logs"].iter().flat_map(|signal| ["--debug-log", signal]);
    command.args(logged).args(["--debug-log-verbosity", "detailed"]);
    let rotel = Process::start(command, &folder.path().join("rotel"));
    for (protocol, address) in [("grpc", &grpc), ("http/protobuf", &http)] {
        let node = cluster.node_mut(1);
        node.environment.extend([
            ("QUORATE_TELEMETRY_ENDPOINT", format!("http://{address}")),
            ("QUORATE_TELEMETRY_PROTOCOL", protocol.to_owned()),
            ("QUORATE_TELEMETRY_SIGNALS", "traces,metrics,logs".to_owned()),
            ("QUORATE_TELEMETRY_SAMPLE", "parent".to_owned()),
            ("QUORATE_TELEMETRY_SAMPLE_RATIO", "1".to_owned()),
            ("QUORATE_TELEMETRY_SERVICE_NAME", protocol.to_owned()),
        ]);
        node.run();
        node.wait_ready();
        node.client().send(get("/orders/7").key(&key)).ok();
        node.stop();
        eventually("the collector has traces, metrics and logs", || {
            let said = format!("{}{}", rotel.stdout(), rotel.stderr());
            let has_all = ["GET /orders/{id}", "quorate_requests_total", "the node has stopped"]
                .iter()
                .all(|one| said.contains(one));
            if has_all && said.contains(protocol) { Ok(()) } else { Err(said) }
        });
    }
}
