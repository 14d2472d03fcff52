//! The wire formats: the admin API, which is public and only ever grows, and the peer protocol between nodes.

/// The admin API, version 1.
#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated; the proto files carry the comments")]
pub mod admin {
    tonic::include_proto!("quorate.admin.v1");
}

/// The peer protocol, version 1.
#[allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated; the proto files carry the comments")]
pub mod peer {
    tonic::include_proto!("quorate.peer.v1");
}

pub mod describe;
pub mod failures;
pub mod health;
pub mod judge;
pub mod slowness;
mod summary;
mod usage;

/// Domain separation prefix for signing a [`admin::MembershipStatement`]: the same keys also sign TLS handshakes and
/// certificates.
pub const MEMBERSHIP_LABEL: &[u8] = b"quorate membership statement 1\0";

/// Response metadata of `Audit.Read`: the stream has only the entries of the caller's team, without digests.
pub const PARTIAL_AUDIT: &str = "quorate-partial-audit";

/// Metadata of every response to `Cluster.ProveMembership`, errors included: how many milliseconds a write can take with
/// the node's timing, if the leader is lost meanwhile.
pub const WRITE_TIMEOUT: &str = "quorate-write-timeout-ms";

/// The feature level from which a key can be paused or updated.
pub const KEY_EDITS_LEVEL: u32 = 28;

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

impl Method {
    /// All methods, in the order of the protocol files.
    pub fn all() -> impl Iterator<Item = Self> {
        PATHS.iter().map(|(method, ..)| *method)
    }

    /// The method with this gRPC path; `None` if there is none.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        PATHS.iter().find(|(_, known, _)| *known == path).map(|(method, ..)| *method)
    }

    /// The method's gRPC path.
    #[must_use]
    pub fn path(self) -> &'static str {
        PATHS.iter().find(|(method, ..)| *method == self).map_or("", |(_, path, _)| path)
    }

    /// Whether the method is server-streaming.
    #[must_use]
    pub fn is_server_streaming(self) -> bool {
        PATHS.iter().any(|(method, _, streams)| *method == self && *streams)
    }
}

impl admin::FenceNode {
    /// Whether the node may still decide requests under a lease from before the write. An unknown state counts as that.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        !["applied", "expired", "serving_isolated"].contains(&self.state.as_str())
    }
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}
