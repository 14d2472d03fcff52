//! Examples of fences, and generated histories of a member with several processes and several leaders.

use super::*;
use proptest::prelude::*;

const TTL: u64 = 2_000_000;

/// A process whose lock is unknown.
const fn process(incarnation: Incarnation) -> ProcessId {
    ProcessId { incarnation, lock: None }
}

const fn on_disk(lock: u64, incarnation: Incarnation) -> ProcessId {
    ProcessId { incarnation, lock: NonZeroU64::new(lock) }
}

/// The table of a leader whose predecessor had granted nothing.
fn established(members: impl IntoIterator<Item = NodeId>) -> LeaseTable {
    let mut leases = LeaseTable::elected(TTL, 0, members);
    leases.inherit(&[], 0);
    leases
}

/// The state of member 1 in a new fence for index 10.
fn state_at(leases: &LeaseTable, now_us: u64) -> Option<Fenced> {
    let mut fence = leases.fence(10, [1]);
    fence.poll(leases, now_us);
    fence.states().next().and_then(|(_, state)| state)
}

#[test]
fn a_write_waits_for_every_member_to_enforce_it_or_to_lose_its_lease() {
    let mut leases = LeaseTable::elected(TTL, 0, [1, 2, 3]);
    leases.grant(1, process(70), 500_000);
    leases.grant(2, process(70), 600_000);
    let mut fence = leases.fence(10, [1, 2, 3]);
    leases.report(1, process(70), 10);
    leases.report(2, process(70), 9);
    assert!(!fence.poll(&leases, 700_000));
    leases.report(2, process(70), 12);
    assert!(!fence.poll(&leases, with_drift(TTL) - 1));
    assert!(fence.poll(&leases, with_drift(TTL)));
    let states: Vec<_> = fence.states().collect();
    assert_eq!(states, [(1, Some(Fenced::Applied)), (2, Some(Fenced::Applied)), (3, Some(Fenced::Expired))]);
}

#[test]
fn an_earlier_leaders_longer_lease_is_waited_for_despite_new_grants() {
    let over_us = with_drift(5 * TTL);
    let mut leases = LeaseTable::succeeding(TTL, 5 * TTL, 0, [1]);
    leases.grant(1, process(70), 1_000);
    let mut fence = leases.fence(10, [1]);
    assert!(!fence.poll(&leases, over_us - 1) && !leases.is_process_over(1, 70, over_us - 1));
    assert!(fence.poll(&leases, over_us) && leases.is_process_over(1, 70, over_us));
    assert_eq!(LeaseTable::succeeding(TTL, TTL / 2, 0, [1]).over_us(1), Some(with_drift(TTL)));
}

#[test]
fn a_later_grant_does_not_extend_the_wait() {
    let mut leases = LeaseTable::elected(TTL, 0, [1]);
    let mut fence = leases.fence(10, [1]);
    leases.grant(1, process(70), 1_900_000);
    assert!(fence.poll(&leases, with_drift(TTL)));
}

#[test]
fn a_member_that_gave_its_lease_up_is_not_waited_for() {
    let mut leases = established([1]);
    leases.grant(1, process(70), 0);
    let mut fence = leases.fence(10, [1]);
    assert_eq!(leases.remaining_us(1, 500_000), Some(1_500_000));
    leases.gave_up(1, process(70));
    assert_eq!((leases.over_us(1), leases.remaining_us(1, 500_000)), (None, None));
    assert!(fence.poll(&leases, 1));
    assert_eq!(fence.states().collect::<Vec<_>>(), [(1, Some(Fenced::Expired))]);
    leases.grant(1, process(71), 700_000);
    assert!(!leases.fence(11, [1]).poll(&leases, 800_000), "it is back, and counts again");
}

#[test]
fn a_restarted_node_does_not_keep_its_dead_process_alive() {
    let mut leases = LeaseTable::elected(TTL, 0, [1]);
    assert!(!leases.is_process_over(1, 70, with_drift(TTL) - 1), "an earlier leader may have granted it a lease");
    leases.grant(1, process(70), 1_000_000);
    leases.grant(1, process(71), 1_500_000);
    let over_us = 1_000_000 + with_drift(TTL);
    assert!(!leases.is_process_over(1, 70, over_us - 1));
    leases.grant(1, process(71), over_us - 1);
    assert!(leases.is_process_over(1, 70, over_us) && !leases.is_process_over(1, 71, over_us));
}

#[test]
fn a_member_that_never_had_a_lease_does_not_delay_a_fence() {
    let leases = LeaseTable::elected(TTL, 0, [1]);
    let mut fence = leases.fence(10, [9]);
    assert!(fence.poll(&leases, 0));
}

#[test]
fn a_clone_is_waited_for_and_a_restarted_process_is_not() {
    for (second, at_once) in [(on_disk(6, 71), None), (process(71), None), (on_disk(5, 71), Some(Fenced::Applied))] {
        let mut leases = established([1]);
        leases.grant(1, on_disk(5, 70), 0);
        leases.grant(1, second, 1);
        leases.report(1, second, 10);
        assert_eq!(state_at(&leases, 2), at_once, "{second:?}");
        assert_eq!(state_at(&leases, with_drift(TTL)), at_once.or(Some(Fenced::Expired)));
        leases.gave_up(1, on_disk(5, 70));
        assert_eq!(state_at(&leases, 2), Some(Fenced::Applied));
    }
}

#[test]
fn a_late_goodbye_does_not_release_the_lease_of_the_next_process() {
    let mut leases = established([1]);
    leases.grant(1, on_disk(5, 71), 0);
    leases.grant(1, on_disk(5, 70), 1);
    leases.gave_up(1, on_disk(5, 70));
    assert_eq!(state_at(&leases, 2), None);
}

#[test]
fn a_new_leader_waits_for_unknown_processes_until_its_predecessor_lists_them() {
    let mut former = established([1]);
    former.grant(1, on_disk(5, 70), 0);
    let mut leases = LeaseTable::elected(TTL, 100, [1]);
    leases.report(1, on_disk(5, 70), 10);
    let mut fence = leases.fence(10, [1]);
    assert!(!fence.poll(&leases, 200));
    assert_eq!(state_at(&leases, 100 + with_drift(TTL)), Some(Fenced::Applied));
    leases.inherit(&former.outstanding(200), 300);
    assert!(fence.poll(&leases, 300));
}

/// Enough disks to overflow what the table keeps of one member.
const DISKS: usize = 20;

#[derive(Clone, Copy, Debug)]
enum Event {
    Wait(u64),
    /// The process on this disk reports, and is granted a lease.
    Renew(usize),
    /// The process on this disk enforces the last write, and reports that.
    Enforce(usize),
    Restart {
        disk: usize,
        is_graceful: bool,
    },
    Write,
    Elect,
    /// The previous leader's list arrives.
    Inherit,
}

fn event() -> impl Strategy<Value = Event> {
    let disk = || prop_oneof![0..2_usize, 0..DISKS];
    prop_oneof![
        2 => (0..TTL / 3).prop_map(Event::Wait),
        12 => disk().prop_map(Event::Renew),
        8 => disk().prop_map(Event::Enforce),
        2 => (disk(), any::<bool>()).prop_map(|(disk, is_graceful)| Event::Restart { disk, is_graceful }),
        3 => Just(Event::Write),
        1 => Just(Event::Elect),
        2 => Just(Event::Inherit),
    ]
}

/// A running process, as it really is.
struct Running {
    id: ProcessId,
    enforced: u64,
    /// Each lease's read index and expiry.
    leases: Vec<(u64, u64)>,
}

impl Running {
    fn new(disk: usize, incarnation: Incarnation) -> Self {
        // Disk 0 has an unknown lock.
        Self { id: on_disk(disk as u64, incarnation), enforced: 0, leases: Vec::new() }
    }

    fn admits_before(&self, index: u64, now_us: u64) -> bool {
        let is_valid = |(read_index, until_us): &(u64, u64)| *read_index <= self.enforced && now_us < *until_us;
        self.enforced < index && self.leases.iter().any(is_valid)
    }
}

proptest! {
    #[test]
    fn no_process_admits_by_an_older_state_after_a_fence(events in prop::collection::vec(event(), 0..200)) {
        let mut running: Vec<Running> = (0..DISKS).map(|disk| Running::new(disk, disk as u64)).collect();
        let (mut leases, mut former) = (established([1]), None::<LeaseTable>);
        let (mut now_us, mut index, mut fenced, mut fences) = (0, 0, 0, Vec::new());
        for (incarnation, event) in (100..).zip(events) {
            match event {
                Event::Wait(us) => now_us += us,
                Event::Renew(disk) => {
                    leases.report(1, running[disk].id, running[disk].enforced);
                    leases.grant(1, running[disk].id, now_us);
                    running[disk].leases.push((index, now_us + TTL));
                }
                Event::Enforce(disk) => {
                    running[disk].enforced = index;
                    leases.report(1, running[disk].id, index);
                }
                Event::Restart { disk, is_graceful } => {
                    if is_graceful {
                        leases.gave_up(1, running[disk].id);
                    }
                    running[disk] = Running::new(disk, incarnation);
                }
                Event::Write => {
                    index += 1;
                    fences.push((index, now_us, leases.fence(index, [1])));
                }
                Event::Elect => {
                    former = Some(std::mem::replace(&mut leases, LeaseTable::elected(TTL, now_us, [1])));
                    fences = vec![(index, now_us, leases.fence(index, [1]))];
                }
                Event::Inherit => {
                    if let Some(former) = &former {
                        leases.inherit(&former.outstanding(now_us), now_us);
                    }
                }
            }
            for (index, ..) in fences.extract_if(.., |(_, _, fence)| fence.poll(&leases, now_us)) {
                fenced = fenced.max(index);
            }
            prop_assert!(!running.iter().any(|process| process.admits_before(fenced, now_us)));
            prop_assert!(fences.iter().all(|(_, began_us, _)| now_us < began_us + with_drift(TTL)));
        }
    }
}
