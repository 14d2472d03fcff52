//! Detects a dead HTTP/2 client. An idle connection exchanges no bytes, so only a ping shows that its peer is gone.

use h2::{Ping, PingPong};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// When a client is pinged, and how long it has to respond.
#[derive(Clone, Copy)]
pub(super) struct PingTimes {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
}

/// Pings the client whenever it has sent nothing for the interval. Returns when a ping gets no response in time.
/// `heard_at` gives the time of the last bytes from the client.
pub(super) async fn until_dead(pings: Option<PingPong>, times: PingTimes, heard_at: impl Fn() -> Instant) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        let due = heard_at() + times.interval;
        if due > Instant::now() {
            sleep_until(due).await;
        } else if !matches!(timeout(times.timeout, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    const PING: u8 = 6;

    /// Reads frames up to the next ping, and returns its payload.
    async fn next_ping(client: &mut DuplexStream) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            client.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; head[2].into()];
            client.read_exact(&mut payload).await.unwrap();
            if head[3] == PING {
                return payload;
            }
        }
    }

    #[tokio::test]
    async fn a_silent_client_is_pinged_until_it_fails_to_respond() {
        let (mut client, server) = duplex(4096);
        client.write_all(crate::listen::PREFACE).await.unwrap();
        client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let mut connection = h2::server::handshake(server).await.unwrap();
        let pings = connection.ping_pong();
        tokio::spawn(async move { connection.accept().await.map(drop) });
        let heard_at = Mutex::new(Instant::now());
        let times = PingTimes { interval: Duration::from_millis(10), timeout: Duration::from_millis(500) };
        let mut seen = 0;
        let responding = async {
            loop {
                let payload = next_ping(&mut client).await;
                assert!(heard_at.lock().elapsed() >= times.interval);
                seen += 1;
                if seen < 3 {
                    *heard_at.lock() = Instant::now();
                    client.write_all(&[&[0, 0, 8, PING, 1, 0, 0, 0, 0], &payload[..]].concat()).await.unwrap();
                }
            }
        };
        tokio::select! {
            () = until_dead(pings, times, || *heard_at.lock()) => {}
            () = responding => {}
        }
        assert_eq!(seen, 3);
    }
}
