//! Lets the kernel keep a new connection until its first bytes arrive (`TCP_DEFER_ACCEPT`, Linux only). The worker then
//! wakes once instead of twice, and a connection with one request never enters epoll.
//!
//! A silent connection is handed over after one second. Until then its client considers it open, but it is in no accept
//! queue, and closing the listener would reset it. So deferral ends when a drain begins, and is not used at all if the
//! listeners would close too soon after that.

use parking_lot::Mutex;
use std::{ffi::c_int, net::TcpListener, time::Duration};

/// How long the kernel keeps a silent connection. This is the minimum: it repeats its SYN-ACK after this time.
const DEFERRAL_SECONDS: c_int = 1;
/// The shortest drain delay in which all deferred connections arrive: the deferral and a slow round trip.
const DRAIN_DELAY_MIN: Duration = Duration::from_secs(2);

/// Copies of the listeners that defer connections. They keep the port open until [`Self::end`].
#[derive(Default)]
pub(crate) struct AcceptDeferral(Mutex<Vec<TcpListener>>);

impl AcceptDeferral {
    /// Begins to defer. A listener that does not support it works as before.
    pub(crate) fn begin<'l>(listeners: impl Iterator<Item = &'l TcpListener>, drain_delay: Duration) -> Self {
        if drain_delay < DRAIN_DELAY_MIN {
            return Self::default();
        }
        let copies = listeners.filter_map(|listener| listener.try_clone().ok());
        Self(Mutex::new(copies.filter(|listener| defer(listener, DEFERRAL_SECONDS)).collect()))
    }

    /// Makes the listeners accept every further connection at once.
    pub(crate) fn end(&self) {
        for listener in self.0.lock().drain(..) {
            defer(&listener, 0);
        }
    }
}

#[cfg(target_os = "linux")]
fn defer(listener: &TcpListener, seconds: c_int) -> bool {
    use std::os::fd::AsRawFd;
    uapi::setsockopt(listener.as_raw_fd(), uapi::c::IPPROTO_TCP, uapi::c::TCP_DEFER_ACCEPT, &seconds).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn defer(_: &TcpListener, _: c_int) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::{io::Write, net::TcpStream};

    /// Whether a connection that sends a byte is accepted before an earlier one that is silent.
    fn speaker_overtakes(listener: &TcpListener) -> bool {
        let [_silent, mut speaker] = [(); 2].map(|()| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        speaker.write_all(b"x").unwrap();
        let [first, _] = [(); 2].map(|()| listener.accept().unwrap().1);
        first == speaker.local_addr().unwrap()
    }

    #[test]
    fn a_silent_connection_waits_in_the_kernel_unless_the_listener_may_close_soon() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _short = AcceptDeferral::begin([&listener].into_iter(), Duration::from_millis(1_999));
        assert!(!speaker_overtakes(&listener));
        let deferral = AcceptDeferral::begin([&listener].into_iter(), Duration::from_secs(2));
        // The silent connection comes first if this thread stalls for a second.
        assert!((0..5).any(|_| speaker_overtakes(&listener)));
        deferral.end();
        assert!(!speaker_overtakes(&listener));
    }
}
