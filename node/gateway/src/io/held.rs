//! The memory budget for fully buffered bodies. The node has a fixed bound, and each client may use a fraction of what
//! is still free. So the first client can use a lot, and many clients together still leave capacity for the next.

use parking_lot::Mutex;
use std::{collections::HashMap, net::IpAddr, sync::Arc};

/// Maximum total of buffered bodies on a node with enough memory.
const BYTES_MAX: usize = 256 * 1024 * 1024;
/// Buffered bodies may use at most the node's memory divided by this.
const MEMORY_PART: u64 = 8;
/// One client may use at most the free budget divided by this.
const CLIENT_PART: usize = 4;

/// The node's budget for buffered bodies, and its current use.
pub(crate) struct HeldBodies {
    bytes_max: usize,
    held: Mutex<BufferUsage>,
}

#[derive(Default)]
struct BufferUsage {
    bytes: usize,
    clients: HashMap<IpAddr, usize>,
}

/// The budget reserved for one body, which is released on drop.
pub(crate) struct HeldBytes {
    bodies: Arc<HeldBodies>,
    /// `None` for a trusted proxy that does not name the client.
    client: Option<IpAddr>,
    bytes: usize,
}

impl HeldBodies {
    /// `memory_bytes_max` is the node's total memory limit.
    pub(crate) fn new(memory_bytes_max: u64) -> Self {
        let part = usize::try_from(memory_bytes_max / MEMORY_PART).unwrap_or(usize::MAX);
        Self { bytes_max: part.min(BYTES_MAX), held: Mutex::default() }
    }
}

impl HeldBytes {
    pub(crate) fn new(bodies: &Arc<HeldBodies>, client: Option<IpAddr>) -> Self {
        Self { bodies: Arc::clone(bodies), client, bytes: 0 }
    }

    /// Reserves `bytes` more. Returns false, and reserves nothing, if the budget does not allow it.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        self.grow_within(bytes, self.bodies.bytes_max)
    }

    /// Like [`Self::grow`], for work that can be skipped. It sees only half of the budget, so that it leaves room for
    /// the bodies that must be buffered.
    pub(crate) fn grow_if_spare(&mut self, bytes: usize) -> bool {
        self.grow_within(bytes, self.bodies.bytes_max / 2)
    }

    fn grow_within(&mut self, bytes: usize, bytes_max: usize) -> bool {
        let mut held = self.bodies.held.lock();
        let Some(free) = bytes_max.checked_sub(held.bytes.saturating_add(bytes)) else { return false };
        if let Some(client) = self.client.filter(|_| bytes > 0) {
            let of_client = held.clients.get(&client).copied().unwrap_or(0).saturating_add(bytes);
            if of_client > free / CLIENT_PART {
                return false;
            }
            held.clients.insert(client, of_client);
        }
        held.bytes += bytes;
        self.bytes += bytes;
        true
    }

    /// Raises the reservation to `bytes` in total, like [`Self::grow`].
    pub(crate) fn grow_to(&mut self, bytes: usize) -> bool {
        bytes <= self.bytes || self.grow(bytes - self.bytes)
    }

    /// Returns all that is reserved.
    pub(crate) fn release(&mut self) {
        let bytes @ 1.. = std::mem::take(&mut self.bytes) else { return };
        let mut held = self.bodies.held.lock();
        held.bytes -= bytes;
        let Some(client) = self.client else { return };
        if let Some(of_client) = held.clients.get_mut(&client) {
            *of_client -= bytes;
            if *of_client == 0 {
                held.clients.remove(&client);
            }
        }
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffered_bytes_are_capped_per_client_and_released() {
        const PIECE: usize = 1024;
        let bodies = Arc::new(HeldBodies::new(MEMORY_PART * 1000 * PIECE as u64));
        let fill = |last: u8| {
            let mut held = HeldBytes::new(&bodies, Some([192, 0, 2, last].into()));
            while held.grow(PIECE) {}
            held
        };
        let all: Vec<HeldBytes> = (0..10).map(fill).collect();
        let pieces: Vec<usize> = all.iter().map(|held| held.bytes / PIECE).collect();
        assert!(pieces[0] == 200 && pieces[9] >= 20, "{pieces:?}");
        assert_eq!(fill(0).bytes, 0, "another body of a client that has its part");
        let mut proxy = HeldBytes::new(&bodies, None);
        assert!(proxy.grow(PIECE) && !proxy.grow(1000 * PIECE));
        drop((all, proxy));
        let held = bodies.held.lock();
        assert_eq!((held.bytes, held.clients.len()), (0, 0));
    }
}
