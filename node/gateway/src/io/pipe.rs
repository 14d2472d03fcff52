//! Moves bytes from one socket to another without copying them, with Linux's `splice`. They pass through a pipe, which
//! holds references to the kernel's pages.
//!
//! A worker has one pipe. No request keeps it while it waits, so slow clients cost no file descriptors: what a socket
//! does not take at once is read back into memory.

use bytes::Bytes;
use std::{
    cell::Cell,
    io::{self, PipeReader, PipeWriter, Read},
    os::fd::{AsFd, BorrowedFd},
};

/// The capacity of a pipe. The kernel allows a user 64 MiB in all pipes by default.
pub(crate) const PIPE_BYTES: usize = 256 * 1024;

thread_local! {
    static SPARE: Cell<Option<(PipeReader, PipeWriter)>> = const { Cell::new(None) };
}

/// The thread's pipe. It is closed if it is dropped without [`Self::finish`].
pub(crate) struct SplicePipe {
    ends: (PipeReader, PipeWriter),
    /// The bytes in the pipe.
    bytes: usize,
}

impl SplicePipe {
    /// An empty pipe. `None` if the system provides none.
    pub(crate) fn take() -> Option<Self> {
        Some(Self { ends: SPARE.take().or_else(|| system::open().ok())?, bytes: 0 })
    }

    /// Moves up to `bytes_max` bytes from a non-blocking socket, and returns how many. After 0, an ordinary read tells
    /// why: nothing has arrived, the connection has ended, or the system does not allow `splice`.
    pub(crate) fn fill(&mut self, from: BorrowedFd<'_>, bytes_max: usize) -> usize {
        let moved = system::splice(from, self.ends.1.as_fd(), bytes_max).unwrap_or(0);
        self.bytes += moved;
        moved
    }

    /// Moves as much as a non-blocking socket takes, and returns how much. An ordinary write of the rest tells why
    /// there is one.
    pub(crate) fn drain(&mut self, to: BorrowedFd<'_>) -> usize {
        let moved = system::splice(self.ends.0.as_fd(), to, self.bytes).unwrap_or(0);
        self.bytes -= moved;
        moved
    }

    /// Returns the bytes that are still in the pipe, and keeps the pipe for the thread's next use.
    pub(crate) fn finish(mut self) -> io::Result<Bytes> {
        let mut rest = vec![0; self.bytes];
        self.ends.0.read_exact(&mut rest)?;
        // INVARIANT: no request sees the bytes of another: `a_reused_pipe_is_empty`.
        SPARE.set(Some(self.ends));
        Ok(rest.into())
    }
}

#[cfg(target_os = "linux")]
mod system {
    use super::*;
    use std::os::fd::{AsRawFd, OwnedFd};
    use uapi::c;

    pub(super) fn open() -> io::Result<(PipeReader, PipeWriter)> {
        let (reader, writer) = uapi::pipe2(c::O_NONBLOCK | c::O_CLOEXEC)?;
        // Fails if the user's pipes are over their limit. A new pipe is then so small that copying is cheaper.
        uapi::fcntl_setpipe_sz(writer.raw(), PIPE_BYTES as c::c_int)?;
        Ok((OwnedFd::from(reader).into(), OwnedFd::from(writer).into()))
    }

    pub(super) fn splice(from: BorrowedFd<'_>, to: BorrowedFd<'_>, bytes_max: usize) -> io::Result<usize> {
        Ok(uapi::splice(from.as_raw_fd(), None, to.as_raw_fd(), None, bytes_max, c::SPLICE_F_NONBLOCK)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::*;

    pub(super) fn open() -> io::Result<(PipeReader, PipeWriter)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn splice(_: BorrowedFd<'_>, _: BorrowedFd<'_>, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::{io::Write, os::unix::net::UnixStream};

    fn holding(bytes: &[u8]) -> UnixStream {
        let (mut near, far) = UnixStream::pair().unwrap();
        near.write_all(bytes).unwrap();
        far
    }

    #[test]
    fn no_more_than_the_maximum_is_moved() {
        let (from, (to, mut client)) = (holding(b"bodynext"), UnixStream::pair().unwrap());
        let mut pipe = SplicePipe::take().unwrap();
        assert_eq!((pipe.fill(from.as_fd(), 4), pipe.drain(to.as_fd())), (4, 4));
        assert_eq!(pipe.finish().unwrap(), "");
        drop(to);
        assert_eq!(io::read_to_string(&mut client).unwrap(), "body");
        assert_eq!(io::read_to_string(from).unwrap(), "next");
    }

    #[test]
    fn a_reused_pipe_is_empty() {
        let (closed, _) = UnixStream::pair().unwrap();
        for is_finished in [true, false] {
            let mut pipe = SplicePipe::take().unwrap();
            assert_eq!((pipe.fill(holding(b"secret").as_fd(), 100), pipe.drain(closed.as_fd())), (6, 0));
            if is_finished {
                assert_eq!(pipe.finish().unwrap(), "secret");
            } else {
                drop(pipe);
            }
            let mut next = SplicePipe::take().unwrap();
            assert_eq!(next.fill(holding(b"public").as_fd(), 100), 6);
            assert_eq!(next.finish().unwrap(), "public");
        }
    }
}
