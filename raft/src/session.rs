//! A node's session with the leader: one bidirectional stream. The node sends reports and allowance requests, and the
//! leader replies to each. Neither kind of message waits for the other.
//!
//! [`report`] is the node's side. [`server`] and [`leader_state`] are the leader's side: the member table, the lease
//! table and the clocks, which all last for one leadership. [`table`] and the clocks are plain values. [`refresher`]
//! decides which allowances the node requests. [`schedule`], [`rounds`] and [`progress`] keep an idle member cheap.
//! [`date`] records and accepts large steps of the date. [`service`] measures how well the leader serves this node.
//! [`succession`] passes the leases of one leader to the next, and [`closes_file`] the last closes of one process.

pub(crate) mod clock;
pub(crate) mod closes_file;
pub(crate) mod date;
pub(crate) mod leader_state;
pub(crate) mod progress;
pub(crate) mod refresher;
pub(crate) mod renewals;
pub(crate) mod report;
pub(crate) mod rounds;
pub(crate) mod schedule;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod succession;
pub(crate) mod table;
