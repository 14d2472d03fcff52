//! Connections to upstreams that a client has logged in. NTLM and Negotiate authenticate a connection and not a request
//! (RFC 4559, section 6): whatever comes next on it is taken for the same user's. So such a connection serves the client
//! connection that logged it in, and no other.

use super::pool::{PooledConnection, UpstreamPool};
use http::{HeaderMap, header};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Schemes that log a connection in. Each begins with a request: what an answer offers need not be looked at.
const SCHEMES: [&[u8]; 4] = [b"ntlm", b"negotiate", b"kerberos", b"credssp"];
/// Connections that one client connection keeps: HTTP/1 needs one for each upstream, HTTP/2 one for each request at a time.
const KEPT_MAX: usize = 8;

/// Whether a request logs its connection in.
pub(crate) fn authenticates_connection(headers: &HeaderMap) -> bool {
    headers.get_all(header::AUTHORIZATION).iter().any(|value| {
        let scheme = value.as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default();
        SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known))
    })
}

/// What one client connection has logged in. The connections end with it.
#[derive(Default)]
pub(crate) struct PinnedConnections {
    /// Nearly never, and asked for every request.
    some: AtomicBool,
    idle: Mutex<Vec<PooledConnection>>,
}

impl PinnedConnections {
    pub(super) fn take(&self, pool: &Arc<UpstreamPool>) -> Option<PooledConnection> {
        if !self.some.load(Ordering::Relaxed) {
            return None;
        }
        let mut idle = self.idle.lock();
        idle.retain_mut(|pooled| !pooled.is_closed());
        let newest = idle.iter().rposition(|pooled| Arc::ptr_eq(pooled.pool(), pool))?;
        Some(idle.remove(newest))
    }

    pub(super) fn put(&self, pooled: PooledConnection) {
        let mut idle = self.idle.lock();
        if idle.len() >= KEPT_MAX {
            idle.remove(0);
        }
        idle.push(pooled);
        self.some.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemes_that_log_in_a_connection_are_known_in_any_spelling() {
        let logs_in = |value: &str| {
            authenticates_connection(&HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]))
        };
        assert!(
            logs_in("NTLM TlRMTVNTUAAB") && logs_in("negotiate YII=") && logs_in("Negotiate") && logs_in("Kerberos x")
        );
        assert!(!logs_in("Basic YTpi") && !logs_in("Bearer negotiate") && !logs_in("NTLMv3 x"));
    }
}
