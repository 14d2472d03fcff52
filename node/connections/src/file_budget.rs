//! Divides the open file limit, so that clients cannot take the descriptors of consensus, the data directory and the probes.
//!
//! Nothing is counted. The kernel always assigns the lowest free number, so a descriptor's number says that all lower
//! ones are in use. A socket of the data plane is closed at once if its number is too high, which keeps the rest free.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{os::fd::RawFd, sync::OnceLock};

/// The most that is reserved: what the ops port, the console and the cluster port can hold, and some hundred files.
const RESERVED_MAX: usize = 4_096;
/// A port keeps at least so many connections, however low the limit is.
const PORT_MIN: usize = 8;

/// Set by [`raise_file_limit`].
static BUDGET: OnceLock<FileBudget> = OnceLock::new();

/// Which descriptors the data plane may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    /// The open file limit of the process.
    pub limit: usize,
    /// A client's connection has a lower number, unless it replaces an idle one. Admitted clients thus find descriptors
    /// for their upstreams.
    pub clients_below: RawFd,
    /// Every connection of the data plane has a lower number.
    pub all_below: RawFd,
}

/// Raises the open file limit to the system's hard limit, and divides it. Every connection is a file descriptor, and many
/// shells and containers start with 1,024.
pub fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the open file limit could not be raised");
    }
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    let _ = BUDGET.set(FileBudget::of(limit.unwrap_or(usize::MAX)));
}

impl FileBudget {
    /// The budget of this process. It has no bounds before [`raise_file_limit`].
    #[must_use]
    pub fn current() -> Self {
        BUDGET.get().copied().unwrap_or_else(|| Self::of(usize::MAX))
    }

    fn of(limit: usize) -> Self {
        let shared = limit - reserved(limit);
        let number = |count| RawFd::try_from(count).unwrap_or(RawFd::MAX);
        Self { limit, clients_below: number(shared - shared / 4), all_below: number(shared) }
    }

    /// The cap for a port outside the data plane that needs no certificate. It shrinks with the reserved descriptors, so
    /// that a flood on one port leaves some for the others.
    #[must_use]
    pub fn fit(&self, connections_max: usize) -> usize {
        (connections_max * reserved(self.limit) / RESERVED_MAX).max(PORT_MIN)
    }
}

fn reserved(limit: usize) -> usize {
    (limit / 4).min(RESERVED_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_the_limit_is_reserved_up_to_4096() {
        let parts = |limit| {
            let budget = FileBudget::of(limit);
            (budget.clients_below, budget.all_below, budget.fit(256))
        };
        assert_eq!(parts(256), (144, 192, 8));
        assert_eq!(parts(1_024), (576, 768, 16));
        assert_eq!(parts(65_536), (46_080, 61_440, 256));
        assert_eq!(parts(usize::MAX), (RawFd::MAX, RawFd::MAX, 256));
    }
}
