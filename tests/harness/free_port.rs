//! Ports for nodes that must keep them across restarts. They lie below the kernel's ephemeral range, so that no client
//! connection takes a port while its node is down.

use std::{
    net::TcpListener,
    sync::atomic::{AtomicU32, Ordering},
};

const FIRST: u32 = 10_240;
const COUNT: u32 = 21_760;
/// cargo-nextest runs each test in its own process, and numbers those that run at once. Each gets a part of the ports.
const SLOTS: u32 = 32;

/// A port that no process listens on, and that this process has not handed out before.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|slot| slot.parse::<u32>().ok());
    let (first, count) = slot.map_or((FIRST, COUNT), |slot| (FIRST + slot % SLOTS * (COUNT / SLOTS), COUNT / SLOTS));
    // Concurrent test processes start their search far apart.
    let start = std::process::id() % count * 7919;
    for _ in 0..count {
        let port = u16::try_from(first + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % count).expect("a port");
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
    panic!("no free port between {first} and {}", first + count);
}
