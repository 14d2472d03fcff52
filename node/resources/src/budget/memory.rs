//! The memory that reading and planning the files of one call will take, estimated before the work. Files within all
//! maxima can still take gigabytes, so a node rejects those for which it has too little.
//!
//! The figures are the measured peaks of a node during `diff`. `no_maximum_and_no_file_ends_a_node` watches them.

use crate::{document::Resource, table::RouteTable};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The message for a call that needs more memory than the node has.
pub const NO_MEMORY: &str =
    "the files need more memory than the node has free below `memory_max`: send them in parts, or add memory";
/// What any call may take, so that an operator can still repair an overloaded node.
const CALL_BYTES_MIN: usize = 32 * 1024 * 1024;
/// Memory of a key or a value, and of a byte of text.
const VALUE_BYTES: usize = 640;
const TEXT_BYTES: usize = 20;
/// The copies of a file's text that parsing makes.
const TEXT_COPIES: usize = 4;
/// Memory of a resource besides its values.
const CONSUMER_BYTES: usize = 2 * 1024;
const ROUTE_BYTES: usize = 6 * 1024;
const DOCUMENT_BYTES: usize = 4 * 1024;
/// Memory of a word or a punctuation mark of a policy.
const POLICY_TOKEN_BYTES: usize = 512;

/// One call's part of a node's free memory, held until it is dropped. The default is unlimited.
#[derive(Debug, Default)]
pub struct MemoryClaim {
    /// The node's free bytes when the call began, and the sum of all its claims.
    node: Option<(usize, Arc<AtomicUsize>)>,
    bytes: usize,
}

impl MemoryClaim {
    /// An empty claim on a node that has `free_bytes`. All calls of the node share `claimed`.
    #[must_use]
    pub const fn new(free_bytes: usize, claimed: Arc<AtomicUsize>) -> Self {
        Self { node: Some((free_bytes, claimed)), bytes: 0 }
    }

    /// How many keys and values the call can read from a text of this length.
    pub(crate) fn values_left(&self, text_bytes: usize) -> usize {
        self.bytes_left().saturating_sub(text_bytes * TEXT_COPIES) / VALUE_BYTES
    }

    pub(super) fn take_tree(&mut self, values: usize, text_bytes: usize) -> bool {
        self.take(values * VALUE_BYTES + text_bytes * TEXT_BYTES)
    }

    pub(super) fn take_resource(&mut self, resource: &Resource) -> bool {
        self.take(match resource {
            Resource::Consumer(_) => CONSUMER_BYTES,
            Resource::Route(route) => ROUTE_BYTES + RouteTable::bytes_of(route).min(super::BYTES_MAX),
            Resource::Policy(text) => {
                let words = text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
                (words.count() + text.bytes().filter(u8::is_ascii_punctuation).count()) * POLICY_TOKEN_BYTES
            }
            _ => DOCUMENT_BYTES,
        })
    }

    fn take(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes_left();
        if let Some((_, claimed)) = self.node.as_ref().filter(|_| fits) {
            claimed.fetch_add(bytes, Relaxed);
            self.bytes += bytes;
        }
        fits
    }

    fn bytes_left(&self) -> usize {
        let Some((free_bytes, claimed)) = &self.node else { return usize::MAX };
        free_bytes.saturating_sub(claimed.load(Relaxed)).max(CALL_BYTES_MIN.saturating_sub(self.bytes))
    }
}

impl Drop for MemoryClaim {
    fn drop(&mut self) {
        if let Some((_, claimed)) = &self.node {
            claimed.fetch_sub(self.bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ResourceFile;

    fn consumers(count: usize) -> String {
        (0..count).fold("consumers:\n".to_owned(), |text, number| text + &format!("  c{number}: {{}}\n"))
    }

    #[test]
    fn calls_share_the_free_memory_and_a_small_one_always_fits() {
        let claimed = Arc::default();
        let read = |count: usize, free_bytes: usize| {
            let (text, claim) = (consumers(count), MemoryClaim::new(free_bytes, Arc::clone(&claimed)));
            ResourceFile::parse_claiming([("f", &*text)], |_, _| Err(String::new()), None, claim)
        };
        let first = read(12_000, 2 * CALL_BYTES_MIN).unwrap();
        assert_eq!(read(12_000, 2 * CALL_BYTES_MIN).unwrap_err()[0].message, NO_MEMORY);
        assert_eq!(read(30_000, 0).unwrap_err()[0].message, NO_MEMORY);
        assert!(read(1_000, 0).is_ok());
        drop(first);
        assert_eq!(claimed.load(Relaxed), 0);
    }
}
