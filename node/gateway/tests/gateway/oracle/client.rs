//! Sends a request through each entry. HTTP/1 is written by hand, because a library would repair its spelling.

use super::{case::*, files::PAGE, spelling::Letter};
use crate::harness::{Client, full};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// What the client has received. The status is 0 without a head.
#[derive(Debug, Default)]
pub struct Heard {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub is_complete: bool,
}

impl Heard {
    pub fn header(&self, name: &str) -> String {
        Vec::from_iter(self.headers.get_all(name).iter().map(|value| value.to_str().unwrap())).join(", ")
    }
}

/// What the end of the request's body waits for, and what is dropped when the response's head has arrived.
type Gates = (Option<CancellationToken>, DropGuard);

pub async fn send(address: SocketAddr, intent: Intent, letter: Letter, gates: Gates) -> Heard {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    // A long run would otherwise leave every port in `TIME_WAIT`.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
    let (mut heard, mut body) = (Heard::default(), Vec::new());
    heard.is_complete = match intent.via.is_http2() {
        true => over_http2(stream, &intent, letter, gates, (&mut heard, &mut body)).await.is_ok(),
        false => over_http1(stream, &wrapped(&intent, letter), gates, (&mut heard, &mut body)).await.is_ok(),
    };
    heard.body = crate::compression::decoded(&heard.headers, &body).0;
    heard
}

/// Sends what a browser would send before `letter`, if that came from a page.
pub async fn preflight(address: SocketAddr, intent: &Intent, letter: &Letter) -> Heard {
    let names = Vec::from_iter(letter.headers.iter().map(|(name, _)| name.to_lowercase())).join(",");
    let mut asking =
        Letter { headers: Vec::new(), trailers: Vec::new(), body: Bytes::new(), is_chunked: false, ..letter.clone() };
    asking.add("user-agent", letter.lines("user-agent")[0]);
    asking.add("origin", PAGE);
    asking.add("access-control-request-method", intent.sent_method());
    asking.add("access-control-request-headers", &names);
    let intent = Intent { via: Via::Http1, method: "OPTIONS".to_owned(), overrides: false, ..intent.clone() };
    send(address, intent, asking, (None, CancellationToken::new().drop_guard())).await
}

/// The HTTP/1 message that carries a request through its entry.
fn wrapped(intent: &Intent, mut letter: Letter) -> Letter {
    let (target, scheme) =
        (format!("{}?{}", letter.path, letter.query), if intent.says_https { "https" } else { "http" });
    let url = format!("{scheme}://{}{target}", intent.host);
    if intent.via.is_decision() {
        letter.set("x-forwarded-proto", scheme);
    }
    let (method, path, added): (&str, &str, &[(&str, &str)]) = match intent.via {
        Via::WebSocket1 => (
            "GET",
            &target,
            &[("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-key", "MDEyMzQ1Njc4OWFiY2RlZg==")],
        ),
        Via::ForwardAuth => (
            "GET",
            "/forward-auth",
            &[("x-forwarded-method", &intent.method), ("x-forwarded-host", &intent.host), ("x-forwarded-uri", &target)],
        ),
        Via::AuthRequest => {
            ("GET", "/auth-request", &[("x-original-method", &intent.method), ("x-original-url", &url)])
        }
        Via::ExtAuthz => (&intent.method, &format!("/ext-authz{target}"), &[]),
        Via::Verify => {
            let mut headers = BTreeMap::<String, Vec<String>>::new();
            letter.headers.drain(..).for_each(|(name, value)| headers.entry(name).or_default().push(value));
            let mut body = json!({ "method": intent.method, "url": url, "headers": headers, "client": "127.0.0.1" });
            intent.named_cost().into_iter().for_each(|cost| body["cost"] = cost.into());
            letter.body = body.to_string().into();
            ("POST", "/verify", &[])
        }
        _ => (intent.sent_method(), &target, &[]),
    };
    added.iter().for_each(|(name, value)| letter.add(name, value));
    letter.add("host", &intent.host);
    Letter { method: method.to_owned(), path: path.to_owned(), ..letter }
}

fn written(letter: &Letter) -> Vec<u8> {
    let lines =
        |all: &[(String, String)]| String::from_iter(all.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]));
    let mut bytes = format!("{} {} HTTP/1.1\r\n{}", letter.method, letter.path, lines(&letter.headers)).into_bytes();
    if letter.is_chunked {
        bytes.extend(b"transfer-encoding: chunked\r\n\r\n");
        for chunk in letter.body.chunks(7) {
            bytes.extend([format!("{}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        }
        bytes.extend(format!("0\r\n{}\r\n", lines(&letter.trailers)).bytes());
    } else if letter.body.is_empty() {
        bytes.extend(b"\r\n");
    } else {
        bytes.extend([format!("content-length: {}\r\n\r\n", letter.body.len()).as_bytes(), &letter.body].concat());
    }
    bytes
}

async fn over_http1(
    stream: TcpStream,
    letter: &Letter,
    (gate, before_head): Gates,
    (heard, body): (&mut Heard, &mut Vec<u8>),
) -> io::Result<()> {
    let (bytes, mut stream) = (written(letter), BufReader::new(stream));
    let (start, end) = bytes.split_at(bytes.len() - usize::from(gate.is_some()));
    stream.write_all(start).await?;
    if let Some(gate) = gate {
        tokio::select! {
            () = gate.cancelled() => stream.write_all(end).await?,
            _ = stream.fill_buf() => {}
        }
    }
    heard.status = line(&mut stream).await?[9..12].parse().unwrap();
    while let Some((name, value)) = line(&mut stream).await?.split_once(':') {
        heard.headers.append(name.parse::<HeaderName>().unwrap(), value.trim().parse().unwrap());
    }
    drop(before_head);
    let is_chunked = heard.headers.contains_key("transfer-encoding");
    loop {
        let length = match is_chunked {
            true => usize::from_str_radix(&line(&mut stream).await?, 16).unwrap(),
            false => heard.header("content-length").parse().unwrap_or(0),
        };
        if (&mut stream).take(length as u64).read_to_end(body).await? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !is_chunked || length == 0 {
            return Ok(());
        }
        line(&mut stream).await?;
    }
}

async fn line(stream: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    line.strip_suffix("\r\n").map(str::to_owned).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

async fn over_http2(
    stream: TcpStream,
    intent: &Intent,
    letter: Letter,
    (gate, before_head): Gates,
    (heard, body): (&mut Heard, &mut Vec<u8>),
) -> hyper::Result<()> {
    let map = |all: &[(String, String)]| -> HeaderMap {
        all.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
    };
    let content = if letter.is_chunked || gate.is_some() {
        let mut frames = Vec::from_iter(letter.body.chunks(7).map(|chunk| Frame::data(Bytes::copy_from_slice(chunk))));
        frames.extend((!letter.trailers.is_empty()).then(|| Frame::trailers(map(&letter.trailers))));
        let end = stream::iter(gate).then(|gate| gate.cancelled_owned()).map(|()| Frame::data(Bytes::new()));
        BodyExt::boxed(StreamBody::new(stream::iter(frames).chain(end).map(Ok)))
    } else {
        full(letter.body)
    };
    let request = Request::builder().uri(format!("http://{}{}?{}", intent.host, letter.path, letter.query));
    let request = match intent.via {
        Via::WebSocket2 => request.method("CONNECT").extension(hyper::ext::Protocol::from_static("websocket")),
        _ => request.method(&*letter.method),
    };
    let mut request = request.body(content).unwrap();
    *request.headers_mut() = map(&letter.headers);
    let (head, mut rest) = Client::http2(stream).await.send(request).await?.into_parts();
    (heard.status, heard.headers) = (head.status.as_u16(), head.headers);
    drop(before_head);
    while let Some(frame) = rest.frame().await {
        body.extend(frame?.into_data().unwrap_or_default());
    }
    Ok(())
}
