//! Memory that every request needs: buffers that a worker reuses, and large values that are built in place.

use std::{
    cell::RefCell,
    ops::{Deref, DerefMut},
};

/// The capacity of a new buffer: enough for a head and a short body.
const BUFFER_BYTES: usize = 2048;
/// A buffer that has grown beyond this is freed.
pub(super) const SPARE_BYTES_MAX: usize = 16 * 1024;
/// Maximum unused buffers that a worker keeps: enough for one batch, and at most 4 MiB.
const SPARES_MAX: usize = 256;

thread_local! {
    static SPARES: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// A buffer that returns to its thread's pool when dropped. The most recently returned buffer is reused first, because
/// it is still in the CPU cache. The default value allocates no memory.
#[derive(Default)]
pub(crate) struct PooledBuffer(Vec<u8>);

impl PooledBuffer {
    /// An empty buffer.
    pub(crate) fn take() -> Self {
        Self(SPARES.with_borrow_mut(Vec::pop).unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES)))
    }

    /// The buffer, for writing. Takes one from the pool if none is allocated yet.
    pub(crate) fn allocated(&mut self) -> &mut Vec<u8> {
        if self.0.capacity() == 0 {
            *self = Self::take();
        }
        &mut self.0
    }
}

impl Deref for PooledBuffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for PooledBuffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl Drop for PooledBuffer {
    #[inline]
    fn drop(&mut self) {
        if (BUFFER_BYTES..=SPARE_BYTES_MAX).contains(&self.0.capacity()) {
            // INVARIANT: no request sees the bytes of another: `a_reused_buffer_is_empty`.
            self.0.clear();
            // Fails while the thread is exiting.
            let _ = SPARES.try_with(|spares| {
                let mut spares = spares.borrow_mut();
                if spares.len() < SPARES_MAX {
                    spares.push(std::mem::take(&mut self.0));
                }
            });
        }
    }
}

/// Allocates first and builds afterwards, so that the compiler can build in place. `Box::new` builds on the stack and
/// then copies, which is 4 KB for the future of a request.
#[inline(always)]
pub(crate) fn boxed<T>(build: impl FnOnce() -> T) -> Box<T> {
    Box::write(Box::new_uninit(), build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_buffer_is_empty() {
        PooledBuffer::take().extend_from_slice(b"secret");
        assert_eq!(SPARES.with_borrow(Vec::len), 1);
        assert!(PooledBuffer::take().is_empty());
    }

    #[test]
    fn spare_buffers_are_bounded_in_size_and_number() {
        PooledBuffer::take().resize(SPARE_BYTES_MAX + 1, 0);
        assert_eq!(SPARES.with_borrow(Vec::len), 0);
        drop((0..2 * SPARES_MAX).map(|_| PooledBuffer::take()).collect::<Vec<_>>());
        assert_eq!(SPARES.with_borrow(Vec::len), SPARES_MAX);
    }
}
