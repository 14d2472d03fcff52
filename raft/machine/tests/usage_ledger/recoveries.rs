//! Cursors and the ids of records when a recovery forks the history.

use super::Shop;
use crate::restore::name;
use machine::{
    FEATURE_LEVEL_MAX, Feature, Record, RecordKey, State,
    cap::{MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX},
    limit::Window,
    lineage::{Fork, ForkOrigin, LINEAGE_NOTE, Lineage},
    member::Member,
    resource::Change,
    usage_ledger::{CursorError, UsageCursor},
};
use std::collections::BTreeSet;

impl Shop {
    fn without_records(level: u32) -> Self {
        Self::at_level(level, 100, Window::Month, "")
    }

    /// Writes one record for each of these uses.
    fn write_records(&mut self, uses: &[u64]) {
        for used in uses {
            self.spend(*used);
            self.change(Change::DeleteConsumer { name: name("acme") });
            self.pass(20_000);
            self.put_consumer("acme", &[]);
        }
    }

    fn recovered(&self, random: u8) -> Self {
        let mut shop = self.clone();
        let origin = ForkOrigin { parent: &self.state.registry, index: 7, others: &[] };
        shop.state.begin_history(origin, [random; 16], self.at.wall);
        shop
    }

    fn used_after(&self, cursor: UsageCursor) -> Result<Vec<i64>, CursorError> {
        Ok(self.state.usage_records(Some(cursor), None, 99)?.records.iter().map(|(_, it)| it.figures.used).collect())
    }

    #[expect(clippy::panic, reason = "a test that panics has failed")]
    fn used_after_loss(&self, cursor: UsageCursor) -> Vec<i64> {
        match self.used_after(cursor) {
            Err(CursorError::Restored { resume }) => self.used_after(resume).unwrap(),
            other => panic!("the loss is not reported: {other:?}"),
        }
    }

    fn ids(&self) -> BTreeSet<String> {
        self.records().iter().map(|record| self.state.record_id(record.number)).collect()
    }
}

#[test]
fn a_cursor_that_has_passed_lost_records_fails_and_then_gets_all_new_ones() {
    for level in [20, 25, FEATURE_LEVEL_MAX] {
        let mut old = Shop::without_records(level);
        old.write_records(&[1]);
        let (mut new, shared) = (old.recovered(1), old.cursor());
        let at_once = new.cursor();
        old.write_records(&[2]);
        assert_eq!(new.used_after_loss(old.cursor()), [0; 0]);
        new.write_records(&[3, 4]);
        assert_eq!(new.used_after_loss(old.cursor()), [3, 4]);
        assert_eq!([shared, at_once].map(|cursor| new.used_after(cursor).unwrap()), [[3, 4]; 2]);
        assert_eq!(new.ids().intersection(&old.ids()).count(), 1);
        assert_eq!(old.used_after(new.cursor()), Err(CursorError::Foreign));

        // An older release does not read the note.
        new.state.registry.notes.clear();
        assert_eq!(new.used_after(old.cursor()), Ok(vec![3, 4]));
    }
}

#[test]
fn a_cursor_resumes_where_its_own_history_was_left() {
    let mut first = Shop::without_records(FEATURE_LEVEL_MAX);
    let mut second = first.recovered(1);
    first.write_records(&[1]);
    second.write_records(&[2]);
    let mut third = second.recovered(2);
    second.write_records(&[3]);
    third.write_records(&[4]);
    assert_eq!(third.used_after_loss(first.cursor()), [2, 4]);
    assert_eq!(third.used_after_loss(second.cursor()), [4]);
    third.restore(8);
    assert_eq!(third.used_after_loss(first.cursor()), [2, 4]);
}

#[test]
fn two_recoveries_from_one_parent_reject_each_others_cursors() {
    let parent = Shop::without_records(FEATURE_LEVEL_MAX);
    let [mut one, mut other] = [1, 2].map(|random| parent.recovered(random));
    one.write_records(&[1]);
    other.write_records(&[2]);
    assert!(one.ids().is_disjoint(&other.ids()));
    let (mut restored, again) = (one.clone(), one.recovered(3));
    restored.restore(8);
    for (shop, issuer) in [(&one, &other), (&other, &one), (&again, &other), (&restored, &other)] {
        assert_eq!(shop.used_after(issuer.cursor()), Err(CursorError::Foreign));
    }
}

#[test]
fn a_restore_judges_cursors_by_the_recoveries_of_the_state_whose_records_it_takes() {
    let mut backup = Shop::without_records(FEATURE_LEVEL_MAX);
    let (mut old, mut survivor) = (backup.clone(), backup.recovered(1));
    old.write_records(&[1]);
    survivor.write_records(&[2]);
    backup.at = survivor.at;
    assert!(backup.state.take_ledger(&survivor.state, &[].into()));
    backup.state.take_skipped_records(&survivor.state.registry);
    backup.restore(8);
    assert_eq!(backup.used_after(survivor.cursor()), Ok(vec![]));
    assert_eq!(backup.used_after_loss(old.cursor()), [2]);
}

#[test]
fn a_restore_takes_no_ledger_from_nodes_that_a_recovery_has_left_behind() {
    let mut old = Shop::without_records(FEATURE_LEVEL_MAX);
    let (mut backup, sibling) = (old.recovered(1), old.recovered(2));
    backup.write_records(&[1]);
    let mut restored = old.clone();
    assert!(restored.state.take_ledger(&backup.state, &[].into()));
    restored.state.take_skipped_records(&backup.state.registry);
    restored.at = backup.at;
    restored.restore(8);
    old.write_records(&[2, 3]);
    let is_taken = |survivor: &Shop| backup.state.clone().take_ledger(&survivor.state, &[].into());
    assert_eq!([&old, &sibling].map(is_taken), [false; 2]);
    assert_eq!([&backup, &backup.recovered(3), &restored].map(is_taken), [true; 3]);
}

#[test]
fn a_history_names_its_parent_and_adds_only_records_that_older_releases_read() {
    for level in [Feature::UsageLedger.level() - 1, 20] {
        let old = Shop::without_records(level);
        let (parent, new) = (&old.state.registry, old.recovered(1).state);
        let (cluster, revision) = (parent.cluster, parent.revision);
        let fork = Fork { id: [1; 16], cluster, parent: cluster, index: 7, revision, began: old.at.wall };
        assert_eq!(Lineage::of(&new.registry).forks, [fork]);
        assert_eq!([parent.history_id(), new.registry.history_id()], [cluster, fork.id]);
        let mut changes = new.changes_since(&old.state);
        changes.retain(|(key, _)| *key != RecordKey::Note(name(LINEAGE_NOTE)));
        assert_eq!(changes.len(), usize::from(Feature::UsageLedger.is_at(level)), "{changes:?}");
        assert!(changes.iter().all(|(_, record)| matches!(record, Some(Record::Billing(_)))), "{changes:?}");
    }
}

#[test]
fn a_restore_by_an_older_release_is_a_history_without_a_known_parent() {
    let mut shop = Shop::without_records(25).recovered(1);
    shop.restore(8);
    assert_eq!(shop.state.registry.history_id(), [8; 16]);
}

#[test]
fn the_lineage_keeps_the_newest_forks_and_members_that_fit_its_note() {
    let mut state = Shop::without_records(FEATURE_LEVEL_MAX).state;
    let own = Member::clone(state.registry.members.values().next().unwrap());
    for round in 0..70 {
        let mut parent = state.registry.clone();
        let others = if round < 68 { 0 } else { MEMBERS_MAX as u64 };
        parent.members.extend((100..100 + others).map(|id| {
            let (address, public_key) = ("a".repeat(MEMBER_TEXT_BYTES_MAX), format!("{round} {id}").into_bytes());
            (id, std::sync::Arc::new(Member { id, name: name(&"n".repeat(60)), address, public_key, ..own.clone() }))
        }));
        state.begin_history(ForkOrigin { parent: &parent, index: 7, others: &[] }, [180 + round; 16], state.at.wall);
    }
    let lineage = Lineage::of(&State::from_records(state.records()).unwrap().registry);
    assert_eq!((lineage.forks.len(), state.registry.history_id()), (64, [249; 16]));
    assert!(lineage.left_behind.last().unwrap().has_key(b"69 199"));
    assert!(lineage.left_behind.iter().all(|former| !former.has_key(&own.public_key)));
}
