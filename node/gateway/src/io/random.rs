//! Random numbers for request and trace ids. One id must not reveal the next: the gateway does not treat ids as
//! secrets, but upstreams might.

use aws_lc_rs::rand;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Numbers generated per batch. A call to the generator takes 0.5 µs for one number and 0.8 µs for the whole batch.
const BLOCK: usize = 256;

/// A worker's buffer of cryptographically secure random numbers. Only the worker's thread uses it.
pub(crate) struct Random {
    numbers: [AtomicU64; BLOCK],
    drawn: AtomicUsize,
}

impl Default for Random {
    fn default() -> Self {
        Self { numbers: [const { AtomicU64::new(0) }; BLOCK], drawn: AtomicUsize::new(BLOCK) }
    }
}

impl Random {
    pub(crate) fn next(&self) -> u64 {
        let mut drawn = self.drawn.load(Relaxed);
        if drawn >= BLOCK {
            self.fill();
            drawn = 0;
        }
        self.drawn.store(drawn + 1, Relaxed);
        self.numbers.get(drawn).map_or(0, |number| number.load(Relaxed))
    }

    #[cold]
    fn fill(&self) {
        let mut bytes = [0; BLOCK * size_of::<u64>()];
        // Each number is added to its previous value, plus one, so that ids still differ if the generator fails.
        let _ = rand::fill(&mut bytes);
        for (number, bytes) in self.numbers.iter().zip(bytes.as_chunks().0) {
            let next = number.load(Relaxed).wrapping_add(u64::from_ne_bytes(*bytes)).wrapping_add(1);
            number.store(next, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::HashSet, time::Instant};

    #[test]
    fn numbers_do_not_repeat() {
        let random = Random::default();
        let numbers: HashSet<u64> = (0..10 * BLOCK).map(|_| random.next()).collect();
        assert_eq!(numbers.len(), 10 * BLOCK);
    }

    /// Run it by itself: `cargo test --release -p gateway --lib -- --ignored --nocapture cost_of_a_number`.
    #[test]
    #[ignore = "by-hand: it measures"]
    fn cost_of_a_number() {
        const DRAWS: u32 = 10_000_000;
        let (random, start) = (Random::default(), Instant::now());
        let sum = (0..DRAWS).fold(0, |sum: u64, _| sum.wrapping_add(random.next()));
        println!("{:.2} ns a number ({sum})", start.elapsed().as_nanos() as f64 / f64::from(DRAWS));
    }
}
