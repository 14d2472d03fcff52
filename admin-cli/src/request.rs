//! Idempotency ids for writes. An id is created once per write and reused across retries, so that the cluster applies
//! the write only once.

use crate::moment;
use proto::admin::WriteOptions;

/// Identifies one write across its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteId {
    random: [u8; 16],
    issued_ms: u64,
}

impl WriteId {
    /// Creates an id timestamped by the local clock. `None` if the system provides no random bytes.
    pub fn new() -> Option<Self> {
        Self::at(moment::now_ms())
    }

    /// Creates an id with the given timestamp. Used with the cluster's time when the local clock is wrong.
    pub fn at(issued_ms: u64) -> Option<Self> {
        let mut random = [0; 16];
        aws_lc_rs::rand::fill(&mut random).ok()?;
        Some(Self { random, issued_ms })
    }

    /// Copies the id into a write's options.
    pub fn put(self, options: &mut WriteOptions) {
        options.request_random = self.random.to_vec();
        options.request_issued_ms = self.issued_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_ids_are_unique() {
        let (one, other) = (WriteId::at(7).unwrap(), WriteId::at(7).unwrap());
        assert_ne!(one, other);
        let mut options = WriteOptions::default();
        one.put(&mut options);
        assert_eq!((options.request_random.len(), options.request_issued_ms), (16, 7));
    }
}
