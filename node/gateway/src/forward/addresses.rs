//! Resolves a target's name and opens a TCP connection to one of its addresses. An unresponsive address does not delay
//! the others (RFC 8305, "Happy Eyeballs"), and is tried last for the next 30 s.

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, timeout},
};

/// How long to wait for one address before also trying the next (RFC 8305, section 8).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// How long an unresponsive address is tried last. After that, one connection probes it, and is delayed by
/// [`NEXT_ADDRESS_DELAY`] if it is still down.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// Maximum addresses per name that are tried and remembered.
const ADDRESSES_MAX: usize = 16;

/// A worker's state for a target's addresses.
#[derive(Default)]
pub(super) struct ResolvedAddresses {
    /// The time and result of the last lookup.
    found: tokio::sync::Mutex<Option<(Instant, Vec<SocketAddr>)>>,
    /// Addresses that did not respond while another one did, and when.
    silent: Mutex<Vec<(SocketAddr, Instant)>>,
}

impl ResolvedAddresses {
    /// Connects to the first of these addresses that responds.
    pub(crate) async fn connect(&self, found: Vec<SocketAddr>) -> io::Result<TcpStream> {
        let found = self.in_order(found);
        let mut next = found.iter().copied();
        let mut tried = FuturesUnordered::new();
        let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        loop {
            let more =
                next.next().map(|address| tried.push(async move { (address, TcpStream::connect(address).await) }));
            let answered = match more {
                Some(()) => timeout(NEXT_ADDRESS_DELAY, tried.next()).await,
                None => Ok(tried.next().await),
            };
            match answered {
                Ok(Some((address, Ok(stream)))) => {
                    self.note(found.iter().take_while(|tried| **tried != address));
                    return Ok(stream);
                }
                Ok(Some((_, Err(error)))) => last_error = error,
                Ok(None) => return Err(last_error),
                Err(_) => {}
            }
        }
    }

    /// Resolves the name, with one lookup for all concurrent callers. Lookups run on a bounded thread pool, and a name
    /// whose DNS server hangs must not starve other upstreams of threads. If the lookup fails, the previous result is
    /// used.
    pub(super) async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let asked = Instant::now();
        let mut found = self.found.lock().await;
        if let Some((_, addresses)) = found.as_ref().filter(|(at, _)| *at > asked) {
            return Ok(addresses.clone());
        }
        let answer = lookup_host((host, port)).await.map(|all| all.take(ADDRESSES_MAX).collect::<Vec<SocketAddr>>());
        let addresses = match (answer, found.take()) {
            (Ok(addresses), _) if !addresses.is_empty() => addresses,
            (_, Some((_, last))) => last,
            (answer, None) => return answer,
        };
        *found = Some((Instant::now(), addresses.clone()));
        Ok(addresses)
    }

    /// Moves unresponsive addresses to the end. Otherwise keeps the resolver's order, which spreads load.
    fn in_order(&self, mut found: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut silent = self.silent.lock();
        silent.retain(|(_, since)| since.elapsed() < AVOIDED_FOR);
        found.sort_by_key(|address| silent.iter().any(|(known, _)| known == address));
        found
    }

    /// Records addresses that did not respond before another one did.
    fn note<'a>(&self, without_answer: impl Iterator<Item = &'a SocketAddr>) {
        let mut silent = self.silent.lock();
        for address in without_answer {
            silent.retain(|(known, _)| known != address);
            silent.push((*address, Instant::now()));
        }
        let surplus = silent.len().saturating_sub(ADDRESSES_MAX);
        silent.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// A listener whose accept queue is full, so that the kernel drops further SYNs.
    async fn silent() -> (SocketAddr, Vec<TcpStream>, TcpListener) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(Ok(stream)) = timeout(Duration::from_millis(200), TcpStream::connect(address)).await {
            queued.push(stream);
        }
        (address, queued, listener)
    }

    /// An address that is bound, and has no listener.
    fn refusing() -> (SocketAddr, tokio::net::TcpSocket) {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (socket.local_addr().unwrap(), socket)
    }

    #[tokio::test]
    async fn a_silent_address_does_not_keep_the_next_one_waiting() {
        let (silent, _queued, _listener) = silent().await;
        let (refusing, _bound) = refusing();
        let answering = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let answers = answering.local_addr().unwrap();
        let addresses = ResolvedAddresses::default();
        let stream = addresses.connect(vec![silent, refusing, answers]).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), answers);
        // The address that responded is now tried first.
        assert_eq!(addresses.in_order(vec![silent, refusing, answers]), [answers, silent, refusing]);
        // An unresponsive address is better than none.
        assert_eq!(addresses.in_order(vec![silent]), [silent]);
    }

    #[tokio::test]
    async fn connect_fails_if_no_address_accepts() {
        let (refusing, _bound) = refusing();
        let addresses = ResolvedAddresses::default();
        assert_eq!(addresses.connect(vec![refusing; 2]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(addresses.connect(Vec::new()).await.is_err());
    }
}
