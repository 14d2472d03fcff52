//! One member's part of the lease table: the leases that its processes may hold, and what each process has reported.

use super::{Fenced, OutstandingLease, ProcessId};
use machine::member::NodeId;

/// Maximum processes of one member that are told apart. Beyond it, a fence waits for leases to expire.
const PROCESSES_MAX: usize = 8;

/// A lease that may be out.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldLease {
    pub(super) holder: LeaseHolder,
    /// When it has certainly expired, by the leader's clock.
    pub(super) over_us: u64,
}

/// Whose report ends a fence's wait for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseHolder {
    /// That of this process, or of another with its lock.
    Process(ProcessId),
    /// That of any process. A new leader gives each member one lease's time to report, whatever it has inherited.
    Any,
    /// None: the lease must expire.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct ProcessReport {
    process: ProcessId,
    /// The log index that all its workers enforce.
    enforced: u64,
    has_released: bool,
}

/// The leases and reports of one member.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberLeases {
    /// This leader's grants, one for each holder.
    granted: Vec<HeldLease>,
    /// The leases of earlier leaders.
    earlier: Vec<HeldLease>,
    /// When all leases of earlier leaders have expired; `None` if the member has joined since.
    earlier_over_us: Option<u64>,
    has_inherited: bool,
    /// The most recent last.
    reports: Vec<ProcessReport>,
}

impl MemberLeases {
    /// A member that may hold leases of earlier leaders until `over_us`.
    pub(super) fn assumed_until(over_us: u64) -> Self {
        let earlier = [LeaseHolder::Any, LeaseHolder::Unknown].map(|holder| HeldLease { holder, over_us }).into();
        Self { earlier, earlier_over_us: Some(over_us), ..Self::default() }
    }

    pub(super) fn grant(&mut self, process: ProcessId, now_us: u64, over_us: u64) {
        self.earlier.retain(|lease| now_us < lease.over_us);
        self.granted.retain(|lease| now_us < lease.over_us);
        let own = LeaseHolder::Process(process);
        let has_room = self.granted.len() < PROCESSES_MAX || self.granted.iter().any(|lease| lease.holder == own);
        let holder = if has_room { own } else { LeaseHolder::Unknown };
        match self.granted.iter_mut().find(|lease| lease.holder == holder) {
            Some(lease) => lease.over_us = lease.over_us.max(over_us),
            None => self.granted.push(HeldLease { holder, over_us }),
        }
    }

    /// Returns whether the process enforces more than it did.
    pub(super) fn report(&mut self, process: ProcessId, enforced: u64) -> bool {
        let before = self.take_report(process);
        self.reports.push(ProcessReport { enforced: before.enforced.max(enforced), ..before });
        enforced > before.enforced
    }

    pub(super) fn release(&mut self, process: ProcessId) {
        let before = self.take_report(process);
        self.reports.push(ProcessReport { has_released: true, ..before });
    }

    /// Removes the report of a process, or else makes room for it.
    fn take_report(&mut self, process: ProcessId) -> ProcessReport {
        if let Some(at) = self.reports.iter().position(|report| report.process == process) {
            return self.reports.remove(at);
        }
        if self.reports.len() >= PROCESSES_MAX {
            self.reports.remove(0);
        }
        ProcessReport { process, enforced: 0, has_released: false }
    }

    pub(super) fn inherit(&mut self, leases: impl Iterator<Item = HeldLease>) {
        let Some(bound_us) = self.earlier_over_us.filter(|_| !self.has_inherited) else { return };
        self.has_inherited = true;
        self.earlier.retain(|lease| lease.holder != LeaseHolder::Unknown);
        self.earlier.extend(leases.map(|lease| HeldLease { over_us: lease.over_us.min(bound_us), ..lease }));
    }

    pub(super) fn outstanding(&self, node: NodeId, now_us: u64) -> Vec<OutstandingLease> {
        let listed = |lease: &HeldLease| {
            let process = match lease.holder {
                LeaseHolder::Process(process) => Some(process),
                LeaseHolder::Unknown => None,
                LeaseHolder::Any => return None,
            };
            (now_us < lease.over_us).then(|| OutstandingLease { node, process, left_us: lease.over_us - now_us })
        };
        self.held(&self.granted).filter_map(listed).collect()
    }

    pub(super) fn granted(&self) -> Vec<HeldLease> {
        self.granted.clone()
    }

    pub(super) const fn earlier_over_us(&self) -> Option<u64> {
        self.earlier_over_us
    }

    pub(super) fn over_us(&self) -> Option<u64> {
        self.held(&self.granted).map(|lease| lease.over_us).max()
    }

    /// When no process can admit by a state before `index` any more, if `granted` was granted before that entry was
    /// committed. Also returns the member's state from then on.
    pub(super) fn fenced(&self, granted: &[HeldLease], index: u64) -> (u64, Fenced) {
        let enforcing = || self.reports.iter().filter(|report| report.enforced >= index).map(|report| report.process);
        let is_confirmed = |holder: LeaseHolder| match holder {
            // Of two processes with one lock, the earlier has ended. If that is the one that reported, the later got
            // its leases after the commit.
            LeaseHolder::Process(own) => enforcing().any(|it| it == own || (it.lock.is_some() && it.lock == own.lock)),
            LeaseHolder::Any => enforcing().next().is_some(),
            LeaseHolder::Unknown => false,
        };
        let unconfirmed = || self.held(granted).filter(|lease| !is_confirmed(lease.holder));
        let is_applied =
            is_confirmed(LeaseHolder::Any) && unconfirmed().all(|lease| lease.holder == LeaseHolder::Unknown);
        let over_us = unconfirmed().map(|lease| lease.over_us).max().unwrap_or(0);
        (over_us, if is_applied { Fenced::Applied } else { Fenced::Expired })
    }

    /// These grants and those of earlier leaders, without the ones that were released.
    fn held<'a>(&'a self, granted: &'a [HeldLease]) -> impl Iterator<Item = &'a HeldLease> {
        let released = || self.reports.iter().filter(|report| report.has_released);
        granted.iter().chain(&self.earlier).filter(move |lease| match lease.holder {
            LeaseHolder::Process(process) => !released().any(|report| report.process == process),
            LeaseHolder::Any => released().next().is_none(),
            LeaseHolder::Unknown => true,
        })
    }
}
