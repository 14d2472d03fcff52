//! The events of a run's history. Times are microseconds on the harness's monotonic clock, see
//! [`super::Recorder::now_us`]. An event's timestamp is its end; events with a duration also record their start.
//!
//! A *node* is identified by its id in the cluster. A *credential* is the harness's name for one secret of a key
//! (`k7#2` is the second secret of key `k7`). An admin API *object* is identified by kind and name (`key/k7`,
//! `consumer/acme`, `limit/burst`). A history never contains a secret itself.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A name that many events share.
pub type Text = Arc<str>;

/// The value of a key's object once it is revoked.
pub const REVOKED: &str = "revoked";

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When the event ended.
    pub at_us: u64,
    /// The payload.
    pub what: What,
}

/// The payload of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum What {
    /// The first event: the run's parameters.
    Run(Run),
    /// A fault changed phase.
    Fault(Fault),
    /// A route's definition, recorded before its first request and on every change.
    Route(Route),
    /// A limit's definition, and when it took effect.
    Limit(Limit),
    /// A credential, recorded once the harness has it.
    Credential(Credential),
    /// A client's request, when it ended.
    Request(Request),
    /// A long-running request, when it ended.
    Stream(Stream),
    /// The upstream saw a request: it was admitted.
    Arrival(Arrival),
    /// One line of a node's access log, read after the run.
    Logged(Logged),
    /// An operation of the admin API, when its last attempt ended.
    Admin(Admin),
    /// A node's reported status.
    Observed(Observed),
    /// One entry of the audit log, read after everything settled.
    Audited(Audited),
    /// Every fault is healed and the workload has stopped. Later events show the cluster's recovery.
    Healed,
    /// The cluster has recovered, or the recovery timeout has passed. Later events are checked as the final state: a
    /// read of every object ever written, every node's status (polled until all report a digest for the same index),
    /// and every credential presented to every node on a route without limits.
    Settled {
        /// The current members.
        nodes: Vec<u64>,
    },
    /// A limit's throughput under saturating demand, after everything settled.
    FullRate(FullRate),
    /// A consumer's accounts of a quota, before the first request or after everything settled.
    QuotaRead(QuotaRead),
    /// The last event: nothing is missing.
    End,
}

/// The parameters of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The seed that reproduces the run.
    pub seed: u64,
    /// The ids of the initial nodes.
    pub nodes: Vec<u64>,
    /// The duration of leases and allowances in the cluster's timing profile.
    pub lease_us: u64,
    /// The longest election timeout.
    pub election_us: u64,
}

/// The phase of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Installation will be attempted from now on.
    Planned,
    /// The fault was confirmed to be in effect.
    Installed,
    /// This machine does not permit the fault.
    Skipped {
        /// The reason.
        why: String,
    },
    /// It is unknown whether the fault took effect, which makes the run void.
    Unknown {
        /// The reason.
        why: String,
    },
    /// The fault is over.
    Healed,
}

/// A phase change of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's number in the schedule, shared by all its phase changes.
    pub number: u64,
    /// The kind of fault: `kill`, `stop`, `partition`, …
    pub kind: String,
    /// A readable description.
    pub about: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    /// Whether unaffected nodes must keep serving warm keys. True if the fault leaves a majority and slows nothing that
    /// they depend on.
    pub spares_others: bool,
    /// The new phase.
    pub phase: Phase,
}

/// A route's definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Its name.
    pub name: Text,
    /// The route's limits with scope `cluster`.
    pub limits: Vec<Text>,
    /// The cost of one request against each limit.
    pub cost: u64,
    /// `when_isolated: serve`.
    pub serves_isolated: bool,
}

/// How a limit is divided into buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Per {
    /// One bucket per key.
    Key,
    /// One bucket per consumer.
    Consumer,
    /// One bucket per route.
    Route,
    /// One bucket per key and route.
    KeyAndRoute,
}

/// How much a limit admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// A token bucket.
    Rate {
        /// Tokens added per period.
        tokens: u64,
        /// The period.
        period_us: u64,
        /// The bucket's capacity.
        burst: u64,
    },
    /// A fixed amount per calendar window.
    Quota {
        /// The amount per window.
        amount: u64,
        /// The window's length: a minute, an hour or a day.
        window_us: u64,
    },
}

/// A limit's definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Its name.
    pub name: Text,
    /// How much it admits.
    pub rule: Rule,
    /// How it is divided into buckets.
    pub per: Per,
    /// When the edit was first sent. For initial limits, the start of the run.
    pub began_us: u64,
    /// Whether the edit was acknowledged (at the event's time). If not, it may take effect at any time from `began_us`
    /// on, or never.
    pub known: bool,
}

/// A credential and its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The name that request events use.
    pub name: Text,
    /// The key's object name, without `key/`.
    pub key: Text,
    /// The key's id.
    pub key_id: Text,
    /// The consumer that owns the key.
    pub consumer: Text,
}

/// A client's request, when it ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Unique in the run; its `X-Request-Id` is this number in decimal digits.
    pub request: u64,
    /// The node that it was sent to.
    pub node: u64,
    /// The credential presented.
    pub credential: Text,
    /// The route requested.
    pub route: Text,
    /// The time before connecting and sending the first byte.
    pub began_us: u64,
    /// The outcome.
    pub outcome: RequestOutcome,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestOutcome {
    /// A response arrived.
    Answered {
        /// Its status.
        status: u16,
        /// The problem type if the gateway rejected the request: `isolated`, `rate-limited`, …
        problem: Option<Text>,
    },
    /// No complete response arrived. The request may have been admitted.
    Lost {
        /// The reason.
        why: Text,
        /// No connection was made, so the request was certainly not admitted.
        unsent: bool,
    },
}

/// A long-running request that was admitted, on a route that a revocation cuts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// The node that relayed it.
    pub node: u64,
    /// The credential presented.
    pub credential: Text,
    /// The time before the request was sent.
    pub began_us: u64,
    /// The last time at which the node certainly still relayed it.
    pub relayed_us: u64,
    /// How long it may outlast a fence that lists its node as expired. It depends on that node's own timing.
    pub grace_us: u64,
    /// Whether the node's side ended it, and not the client.
    pub was_cut: bool,
}

impl Stream {
    /// The grace on a node with the timing `lan`.
    pub const LAN_GRACE_US: u64 = 3_000_000;
    /// The grace on a node with the timing `wan`.
    pub const WAN_GRACE_US: u64 = 9_000_000;
}

/// The upstream saw a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The request's `X-Request-Id`. The event's timestamp is the arrival of the request head.
    pub request: u64,
    /// `X-Quorate-Consumer`, as the gateway set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<Text>,
}

/// One line of an access log. The event's timestamp is when the line was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logged {
    /// The node that wrote the line.
    pub node: u64,
    /// `request_id`.
    pub request: u64,
    /// `decision` is `allowed`.
    pub allowed: bool,
    /// `key_id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_id: Option<Text>,
    /// `limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Text>,
    /// `tick`: the cluster's time of the decision, in microseconds.
    pub tick_us: u64,
    /// `time`: the cluster's wall clock at the start of the request, in milliseconds since the epoch.
    pub wall_ms: u64,
    /// `duration_us.decide`: the time from the start of the request to the decision.
    pub decide_us: u64,
}

/// An admin API operation. Its interval runs from before the first attempt to the end of the last. All attempts share
/// one request id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admin {
    /// The calling client. A client runs one operation at a time.
    pub client: u32,
    /// The node of the last attempt.
    pub node: u64,
    /// The time before the first attempt.
    pub began_us: u64,
    /// The number of attempts. A retry after a lost response uses the same request id.
    pub attempts: u32,
    /// The request id of a write, in hex; empty for a read. Two events with the same id are one operation that was sent
    /// twice.
    pub request: String,
    /// The operation.
    pub operation: Operation,
    /// The credentials that must be rejected once the operation is acknowledged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<Text>,
    /// The action and subject in the audit log, such as `key.revoke` and the key's id. `None` if the subject is
    /// unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<(String, String)>,
    /// The outcome.
    pub outcome: AdminOutcome,
}

/// An operation on one object. A file that changes several objects is recorded as several events with the same request
/// id and interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads the object.
    Read {
        /// The object to read.
        object: String,
    },
    /// Creates the object, which must not exist.
    Create {
        /// The object to create.
        object: String,
        /// The new value.
        value: String,
    },
    /// Creates or replaces the object.
    Put {
        /// The object to write.
        object: String,
        /// The new value.
        value: String,
        /// `--if-revision`, if it applies to the object itself.
        expected: Option<u64>,
    },
    /// Changes an existing object. Revoking a key changes its value to [`REVOKED`].
    Change {
        /// The object to change.
        object: String,
        /// The new value.
        value: String,
        /// `--if-revision`.
        expected: Option<u64>,
    },
    /// Deletes the object.
    Delete {
        /// The object to delete.
        object: String,
        /// `--if-revision`.
        expected: Option<u64>,
    },
}

impl Operation {
    /// The target object.
    #[must_use]
    pub fn object(&self) -> &str {
        match self {
            Self::Read { object }
            | Self::Create { object, .. }
            | Self::Put { object, .. }
            | Self::Change { object, .. }
            | Self::Delete { object, .. } => object,
        }
    }

    /// Whether the operation is a read.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(self, Self::Read { .. })
    }
}

/// An object's value and the revision of its last change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The revision of the last change.
    pub revision: u64,
    /// The value.
    pub value: String,
}

/// A node's state in a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fenced {
    /// The node enforces the write.
    Applied,
    /// The node's lease from before the write has expired.
    Expired,
    /// The lease has expired, but the node still serves routes with `when_isolated: serve`.
    ServingIsolated,
    /// Unknown: the wait timed out first.
    Pending,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminOutcome {
    /// A read's result; `None` if the object does not exist.
    Found(Option<Version>),
    /// A write's acknowledgement.
    Done {
        /// The cluster revision after the write, as given in the response.
        revision: u64,
        /// Each node's state; empty if the operation did not wait for the nodes.
        fence: Vec<(u64, Fenced)>,
    },
    /// Definitely not applied: a precondition failed.
    Refused(Refused),
    /// Definitely not applied, for a reason unrelated to the object (no leader, overload, a full disk). Used only if
    /// every attempt failed this way.
    Failed {
        /// The problem's type.
        why: String,
    },
    /// The operation may have been applied, or may still be.
    Unknown {
        /// The reason.
        why: String,
    },
}

/// Why an operation was rejected. Each reason reveals something about the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    /// `already_exists`.
    AlreadyExists,
    /// `not_found`.
    NotFound,
    /// `conflict`: the object is not at the expected revision.
    Conflict {
        /// The object's revision, if the response gives it.
        actual: Option<u64>,
    },
    /// The key is revoked.
    Revoked,
}

/// One status response from a node. The node reads its lease before every other value in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// The node.
    pub node: u64,
    /// The node's process, numbered from 1 by the harness.
    pub incarnation: u64,
    /// The time before the request.
    pub began_us: u64,
    /// The log index that it has applied.
    pub applied: u64,
    /// The cluster revision at that index.
    pub revision: u64,
    /// The log index that all its workers enforce.
    pub enforced: u64,
    /// The cluster revision at that index, if reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enforced_revision: Option<u64>,
    /// Whether it holds a lease.
    pub authority: bool,
    /// State digests at some log indexes, in hex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub digests: Vec<(u64, String)>,
}

/// One entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audited {
    /// Its number.
    pub number: u64,
    /// The action, such as `key.revoke`.
    pub action: String,
    /// The action's subject.
    pub subject: String,
    /// The revision that the change created.
    pub revision: u64,
}

/// A limit's throughput under saturating demand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullRate {
    /// The limit.
    pub limit: Text,
    /// The length of the measurement, which starts after the burst is spent.
    pub measured_us: u64,
    /// The requests that reached the upstream in that time.
    pub admitted: u64,
    /// The minimum that counts as the full rate, as estimated by the harness for the demand it generated.
    pub least: u64,
}

/// A consumer's accounts of a quota, read while none of its requests is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRead {
    /// The only route that the quota counts, at one token a request.
    pub route: Text,
    /// The consumer.
    pub consumer: Text,
    /// The end of the window, in milliseconds since the epoch.
    pub window_end_ms: u64,
    /// Confirmed use.
    pub used: u64,
    /// Tokens of processes that ended without a final report.
    pub unconfirmed: u64,
}
