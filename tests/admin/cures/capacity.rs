//! The trials in which a limit or a capacity is used up, or a request is cut off.

use super::{CureAttempt, CureBench, HANDSHAKE, listen, post};
use reasons::Reason;
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Duration,
};
use tests::{client::get, eventually, json::text};

/// An empty text message of a WebSocket's client.
const MESSAGE: &[u8] = b"\x81\x80mask";
/// The node trusts the test as a proxy, whose own address has no cap.
const CLIENT: &str = "198.51.100.1";
const KEYED: &str = "routes.authenticate: [api_key]";

impl CureBench {
    pub(super) fn limits(&mut self) {
        let dear = ["routes.limits: [it]", "routes.cost: { reserve: n }"];
        for small in [["limits.rate: 50/s", "limits.burst: 5"], ["limits.rate: ", "limits.quota: 5/month"]] {
            self.with(&[dear, small].concat()).cure(Reason::OverTheLimit, &post(r#"{"n":9}"#.to_owned()));
        }
        self.cluster.ctl().apply(
            "limits:
  monthly: { quota: 1/month, per: route }
  local: { quota: 1/month, per: route, scope: node }
  steady: { rate: 1/day, per: route }
  places: { in_flight: 1, per: route, scope: node }",
        );
        for limit in ["monthly", "local", "steady"] {
            self.with(&[&format!("routes.limits: [{limit}]")]);
            self.cure_by_command(Reason::UsedUp, &|bench| bench.passes(&get("/a")));
        }
        self.with(&[&holding_target(), "routes.limits: [places]"]);
        self.cure_by_command(Reason::NoPlace, &|bench| bench.hold(2).is_some());
    }

    pub(super) fn connections(&mut self) {
        let holding = &holding_target();
        for (reason, most) in [(Reason::ConnectionsBusy, 1), (Reason::ConnectionsOfClient, 5)] {
            self.with(&[holding, &format!("upstreams.connections_max: {most}")]);
            self.cure_by(reason, &|bench| bench.hold(5).is_some());
        }
        self.with(&[holding, "upstreams.connections_max: 2", "upstreams.response_timeout: 1s"]);
        let upload = post("1".repeat(1 << 19)).header("x-forwarded-for", CLIENT);
        self.cure_by(Reason::UploadsOfClient, &|bench| bench.hold(1).is_some_and(|_held| bench.passes(&upload)));
        self.with(&["upstreams.requests_max: 1"]).cure_by(Reason::UpstreamSaturated, &|bench| {
            let mut connection = bench.cluster.node(1).client().http2().connect().unwrap();
            let answers = connection.send_together(vec![get("/slow").host("localhost"); 20]);
            answers.into_iter().all(|answer| answer.is_ok_and(|answer| answer.status == 200))
        });
    }

    pub(super) fn streams(&mut self) {
        self.with(&["routes.limits: [it]", "routes.cost: { reserve: 1, settle: bytes, on_overrun: cut }"]);
        self.cure(Reason::ReservationUsedUp, &get("/a"));

        // Each attempt has a new key, whose handshake takes the only token.
        let (holding, once) = (&holding_target(), ["limits.rate: 1/day", "limits.per: key"]);
        self.with(&[holding, KEYED, "routes.limits: [it]", "routes.limit_messages: true", once[0], once[1]]);
        self.cure_by(Reason::MessagesLimited, &|bench| bench.converses(&|_| ()));
        self.with(&[holding, KEYED]).cure_by(Reason::CredentialEnded, &|bench| {
            bench.converses(&|id| drop(bench.cluster.ctl().json_soon(&["keys", "revoke", id])))
        });
    }

    pub(super) fn node_capacity(&mut self) {
        self.with(&[&holding_target()]).apply();
        let stalls = |bench: &Self| {
            let mut stream = bench.begin("POST /a", "connection: close\r\ncontent-length: 2\r\n\r\n1");
            stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
            stream.read(&mut [0]).is_err() && ends_after(stream, b"2")
        };
        let crowds = |bench: &Self| bench.hold(3).is_some();
        self.cure_node(
            &[("REQUESTS_PER_ADDRESS_MAX", "1"), ("IDLE_TIMEOUT", "1s")],
            &[(Reason::RequestsOfClient, &crowds), (Reason::ClientStalled, &stalls)],
        );
        self.cure_node(&[("REQUESTS_MAX", "1")], &[(Reason::RequestsInFlight, &crowds)]);
    }

    fn cure_by_command(&mut self, reason: Reason, passes: CureAttempt<'_>) {
        let command = self.filled(text(&self.fail(reason, passes), "command")).replace(" N", " 50");
        let before = self.gains();
        self.cluster.ctl().json_soon(&Vec::from_iter(command.split(' ').skip(1)));
        eventually("the command cures it", || if passes(self) { Ok(()) } else { Err(&command) });
        self.note_unnamed_gains(&command, &before);
        self.tried.push(reason);
    }

    /// Requests that stay in flight until they are dropped. `None` if one is rejected.
    fn hold(&self, count: usize) -> Option<Vec<TcpStream>> {
        (0..count).map(|_| with_status(self.begin("GET /held", "\r\n"), b"200")).collect()
    }

    /// Whether a WebSocket with a new key gets a reply. `meanwhile` is given the key's id once the socket is open.
    fn converses(&self, meanwhile: &dyn Fn(&str)) -> bool {
        let key = self.cluster.ctl().json_soon(&["keys", "create", "--consumer", "it"]);
        let stream = self.begin("GET /a", &format!("x-api-key: {}\r\n{HANDSHAKE}", text(&key, "key")));
        with_status(stream, b"101").is_some_and(|stream| {
            meanwhile(text(&key, "id"));
            ends_after(stream, MESSAGE)
        })
    }

    fn begin(&self, start: &str, rest: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.cluster.node(1).gateway).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        // If the gateway has closed the connection, the next read says so.
        let _ = stream.write_all(
            format!("{start} HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: {CLIENT}\r\n{rest}").as_bytes(),
        );
        stream
    }
}

fn with_status(mut stream: TcpStream, status: &[u8]) -> Option<TcpStream> {
    let mut start = [0; 12];
    (stream.read_exact(&mut start).is_ok() && start.ends_with(status)).then_some(stream)
}

/// Whether the end of the upstream's response follows these bytes.
fn ends_after(mut stream: TcpStream, bytes: &[u8]) -> bool {
    let mut heard = Vec::new();
    let _ = stream.write_all(bytes).and_then(|()| stream.read_to_end(&mut heard));
    String::from_utf8_lossy(&heard).contains("the end")
}

/// The field for a server that responds to a whole body or a WebSocket's first message, and never completes `/held`.
fn holding_target() -> String {
    let address = listen(|stream| {
        let (mut reader, mut writer) = (BufReader::new(&stream), &stream);
        let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let ok = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 10\r\n\r\n.";
        let upgrade = "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: upgrade\r\n\r\n";
        let (before, awaited, after) = match head.concat() {
            head if head.contains("websocket") => (upgrade, MESSAGE.len() as u64, ""),
            head if head.starts_with("GET /held") => (ok, 1, ""),
            _ => ("", length.unwrap_or(0), ok),
        };
        writer.write_all(before.as_bytes())?;
        io::copy(&mut reader.take(awaited), &mut io::sink())?;
        writer.write_all(&[after.as_bytes(), b"\x81\x07the end"].concat())
    });
    format!("upstreams.targets: ['http://{address}']")
}
