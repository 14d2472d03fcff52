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
    free_ports(1)
}

/// The first of `length` such ports in a row.
pub fn free_ports(length: u16) -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|slot| slot.parse::<u32>().ok());
    let (first, count) = slot.map_or((FIRST, COUNT), |slot| (FIRST + slot % SLOTS * (COUNT / SLOTS), COUNT / SLOTS));
    // Concurrent test processes start their search far apart.
    let start = std::process::id() % count * 7919;
    for _ in 0..count {
        let offset = (start + NEXT.fetch_add(length.into(), Ordering::Relaxed)) % count;
        let port = u16::try_from(first + offset).expect("a port");
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if offset + u32::from(length) <= count && (port..port + length).all(is_free) {
            return port;
        }
    }
    panic!("no free port between {first} and {}", first + count);
}
