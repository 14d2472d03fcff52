//! Event streams that last until their key is revoked. The upstream writes the time into each event, so an event that
//! arrives proves that the gateway still relayed the stream at that time, however late the client reads it.

use super::{Shared, credentials::Shown};
use crate::history::{Recorder, Stream, Text, What};
use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::atomic::Ordering,
    time::Duration,
};

/// The interval between a stream's events, and between a client's reads.
const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum streams through one node. Each has its own key.
const STREAMS_MAX: usize = 32;
/// Short, because the client's other streams are not read meanwhile.
const CONNECT_PATIENCE: Duration = Duration::from_millis(300);
/// Maximum bytes kept of an incomplete event. The response's head counts as one.
const UNREAD_MAX: usize = 4_096;

const HEAD: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n";

/// The resources of the streams' route, for the upstream on `listener`.
pub(super) fn file(listener: &TcpListener) -> io::Result<String> {
    let address = listener.local_addr()?;
    Ok(format!(
        "upstreams: {{ events: {{ targets: ['http://{address}'], connections_max: 512 }} }}\n\
         routes: {{ events: {{ paths: ['/events'], upstream: events }} }}\n"
    ))
}

/// Runs the upstream until the workload stops. `listener` must not block.
pub(super) fn serve(shared: &Shared, listener: &TcpListener) {
    // Each connection, and whether its response has begun.
    let mut connections: Vec<(TcpStream, bool)> = Vec::new();
    while !shared.stop.load(Ordering::Relaxed) {
        let accepted = std::iter::from_fn(|| listener.accept().ok());
        let accepted = accepted.filter(|(socket, _)| socket.set_nonblocking(true).is_ok());
        connections.extend(accepted.map(|(socket, _)| (socket, false)));
        connections.retain_mut(|(socket, has_begun)| send_event(&shared.recorder, socket, has_begun).is_ok());
        std::thread::sleep(INTERVAL);
    }
}

fn send_event(recorder: &Recorder, socket: &mut TcpStream, has_begun: &mut bool) -> io::Result<()> {
    match socket.read(&mut [0; UNREAD_MAX]) {
        Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
        Ok(_) if !*has_begun => {
            socket.write_all(HEAD)?;
            *has_begun = true;
        }
        Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
        _ => {}
    }
    if *has_begun { socket.write_all(format!("data: {};\n\n", recorder.now_us()).as_bytes()) } else { Ok(()) }
}

/// Keeps streams open through one node until the workload stops, and opens one more in each interval.
pub(super) fn work(shared: &Shared, place: usize) {
    let mut streams: Vec<OpenStream> = Vec::new();
    loop {
        std::thread::sleep(INTERVAL);
        // The upstream ends its streams only after this is set, so an end that is seen before is the node's.
        let ended: Vec<OpenStream> = streams.extract_if(.., |stream| !stream.read()).collect();
        let is_stopping = shared.stop.load(Ordering::Relaxed);
        ended.into_iter().for_each(|stream| stream.record(shared, !is_stopping));
        if is_stopping {
            return streams.into_iter().for_each(|stream| stream.record(shared, false));
        }
        let unused = {
            let keys = shared.credentials.keys();
            let mut live = keys.iter().filter(|key| !key.ends).filter_map(|key| key.secrets.last());
            live.find(|shown| streams.iter().all(|stream| stream.credential != shown.name)).cloned()
        };
        streams
            .extend(unused.filter(|_| streams.len() < STREAMS_MAX).and_then(|it| OpenStream::new(shared, place, &it)));
    }
}

/// A client's side of a stream.
struct OpenStream {
    socket: TcpStream,
    node: u64,
    credential: Text,
    began_us: u64,
    is_wan: bool,
    /// The time in the last event; `None` if none has arrived, as when the request was rejected.
    relayed_us: Option<u64>,
    unread: String,
}

impl OpenStream {
    fn new(shared: &Shared, place: usize, shown: &Shown) -> Option<Self> {
        let seat = shared.seats.0.get(place).filter(|seat| seat.id() != 0)?;
        let (node, was_wan, began_us) = (seat.id(), seat.is_wan(), shared.recorder.now_us());
        let mut socket = TcpStream::connect_timeout(&seat.gateway.parse().ok()?, CONNECT_PATIENCE).ok()?;
        let request =
            format!("GET /events HTTP/1.1\r\nhost: chaos\r\nconnection: close\r\nx-api-key: {}\r\n\r\n", shown.text);
        socket.write_all(request.as_bytes()).and_then(|()| socket.set_nonblocking(true)).ok()?;
        let (credential, is_wan) = (Text::clone(&shown.name), was_wan || seat.is_wan());
        Some(Self { socket, node, credential, began_us, is_wan, relayed_us: None, unread: String::new() })
    }

    /// Reads what has arrived, and returns whether the stream goes on.
    fn read(&mut self) -> bool {
        let mut bytes = Vec::new();
        let goes_on = self.socket.read_to_end(&mut bytes).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.unread += &String::from_utf8_lossy(&bytes);
        if let Some((events, rest)) = self.unread.rsplit_once(';') {
            // An event that is split between two chunks does not parse, and is skipped.
            let times = events.split(';').filter_map(|event| event.rsplit_once("data: ")?.1.parse::<u64>().ok());
            self.relayed_us = self.relayed_us.max(times.max());
            self.unread = rest.to_owned();
        }
        if self.unread.len() > UNREAD_MAX {
            self.unread.clear();
        }
        goes_on
    }

    fn record(self, shared: &Shared, was_cut: bool) {
        let Self { node, credential, began_us, is_wan, relayed_us: Some(relayed_us), .. } = self else {
            return shared.count("streams that never began");
        };
        shared.count(if was_cut { "streams that a node ended" } else { "streams that lasted" });
        let grace_us = if is_wan { Stream::WAN_GRACE_US } else { Stream::LAN_GRACE_US };
        shared.recorder.record(What::Stream(Stream { node, credential, began_us, relayed_us, grace_us, was_cut }));
    }
}
