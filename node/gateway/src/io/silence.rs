//! Finds TCP peers that have gone silent: their machine is gone, or a firewall has forgotten the connection. Only the
//! kernel can tell such a peer from a slow one, whose own kernel still acknowledges what it receives.
//!
//! On systems other than Linux, only keep-alive probes are available.

use socket2::{SockRef, TcpKeepalive};
use std::{os::fd::RawFd, time::Duration};

/// Bounds of the time that a peer may be silent. The kernel counts probes in whole seconds, and accepts at most nine
/// hours before the first.
const PATIENCE_MIN: Duration = Duration::from_secs(3);
const PATIENCE_MAX: Duration = Duration::from_secs(22 * 3600);
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Makes the kernel end a connection whose peer has accepted nothing for `patience`. A listener passes this on to the
/// connections that it accepts.
///
/// Keep-alive probes cover a connection with nothing to send. They pause while data is unacknowledged, and without the
/// user timeout the kernel then retransmits for 15 minutes. That timeout also ends a connection whose peer is alive but
/// keeps its window closed.
pub(crate) fn end_after(socket: &SockRef<'_>, patience: Duration) {
    let patience = patience.clamp(PATIENCE_MIN, PATIENCE_MAX);
    // Nine probes, Linux's default, fill the rest of the time.
    let (first, interval) = (patience * 2 / 5, (patience / 15).max(PROBE_INTERVAL_MIN));
    // A connection works without these options.
    let _ = socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(first).with_interval(interval));
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_user_timeout(Some(patience));
}

/// Whether the kernel has retransmitted data and still has no acknowledgement. That takes at least 200 ms, and a burst of
/// lost packets can cause it too, so it must end no request. Costs a system call.
#[cfg(target_os = "linux")]
pub(crate) fn is_silent(socket: RawFd) -> bool {
    // `struct tcp_info` begins with the bytes `tcpi_state`, `tcpi_ca_state` and `tcpi_retransmits`.
    let mut info = [0_u8; 3];
    let read = uapi::getsockopt(socket, uapi::c::IPPROTO_TCP, uapi::c::TCP_INFO, info.as_mut_slice());
    let [_, _, retransmits] = info;
    read.is_ok() && retransmits > 0
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_silent(_: RawFd) -> bool {
    false
}
