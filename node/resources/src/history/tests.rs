//! Histories that the real state machine records, read back and undone.

use super::*;
use crate::{OwnerClaim, Removal, parse, plan_removing};
use machine::{
    Actor, At, Command, Outcome, Proposal, RequestId, State,
    command::Precondition,
    operator::{Operator, Role},
    resource::{Change, Kind},
};
use proptest::prelude::*;

struct TestCluster(State);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

impl TestCluster {
    /// A cluster with one operator, whose history has begun.
    fn new() -> Self {
        let mut state = State::default();
        (state.registry.next_member, state.registry.feature_level) = (1, machine::FEATURE_LEVEL_MAX);
        state.registry.settings.audit_entries_max = 100;
        let operator = Operator {
            name: name("ada"),
            role: Role::Operator,
            certificate_sha256: [0; 32],
            not_after: Wall(u64::MAX),
            created_at: Wall(0),
            revoked_at: None,
            revision: 0,
            replaced: Vec::new(),
            logs_in: false,
        };
        state.registry.operators.insert(name("ada"), Arc::new(operator));
        let mut cluster = Self(state);
        cluster.apply("consumers: { first: {} }", Some("start"), &Removal::Nothing);
        cluster
    }

    fn run(&mut self, command: Command) -> u64 {
        let request = RequestId { issued: Wall(0), random: u128::try_from(self.0.requests.len()).unwrap() };
        let proposal = Proposal { request, actor: Actor::Operator(name("ada")), command };
        let outcome = self.0.apply(1, At::default(), &proposal).outcome;
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        self.0.registry.revision
    }

    fn change(&mut self, changes: Vec<Change>) -> u64 {
        self.run(Command::ApplyResources { validated_against: self.0.registry.plan_revision(), changes })
    }

    fn apply(&mut self, text: &str, owner: Option<&str>, removal: &Removal) -> u64 {
        let claim = OwnerClaim::As { owner: owner.map(name), take_over: true };
        self.change(plan_removing(&self.0.registry, &parse("a.yaml", text).unwrap(), removal, &claim).unwrap().changes)
    }

    fn timeline(&self) -> Timeline<'_> {
        Timeline { registry: &self.0.registry, history: &self.0.history }
    }

    /// Undoes a revision, and returns the warnings.
    fn roll_back(&mut self, revision: u64) -> Result<Vec<String>, RollbackError> {
        let undone_by = |later: u64| {
            let entry = self.0.audit.values().find(|entry| entry.to_revision == later)?;
            units::audit::rolled_back(&entry.action, &entry.subject)
        };
        let RollbackDraft { file, removal, warnings } = self.timeline().rollback(revision, None, undone_by)?;
        let mut changes = plan_removing(&self.0.registry, &file, &removal, &RollbackDraft::CLAIM).unwrap().changes;
        if !changes.is_empty() {
            changes.insert(0, Change::MarkRollback { revision });
        }
        self.change(changes);
        Ok(warnings.iter().map(ToString::to_string).collect())
    }

    fn export(&self) -> String {
        export::export(&self.0.registry)
    }
}

fn consumer(plan: &str) -> String {
    format!("consumers: {{ acme: {{ plan: {plan} }} }}")
}

/// A file that has each of a consumer, an upstream and a limit in one of two versions, or lacks it.
fn file([consumer, upstream, limit]: [u8; 3]) -> String {
    let sections = [
        (consumer, format!("consumers: {{ acme: {{ tier: t{consumer} }} }}")),
        (upstream, format!("upstreams: {{ shop: {{ targets: ['http://127.0.0.1:{upstream}'] }} }}")),
        (limit, format!("limits: {{ plan: {{ quota: {limit}/day, per: consumer }} }}")),
    ];
    sections.into_iter().filter(|(version, _)| *version > 0).map(|(_, text)| text + "\n").collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_earlier_export_is_reproduced_and_reached_by_rollbacks(
        steps in prop::collection::vec(([0..3_u8, 0..3, 0..3], prop::option::of("[ab]"), any::<bool>()), 1..8),
    ) {
        let mut cluster = TestCluster::new();
        let mut exports = BTreeMap::from([(cluster.0.registry.revision, cluster.export())]);
        for (versions, owner, prune) in steps {
            let removal = if prune { Removal::Unnamed } else { Removal::Nothing };
            exports.insert(cluster.apply(&file(versions), owner.as_deref(), &removal), cluster.export());
        }
        for (revision, export) in &exports {
            prop_assert_eq!(&cluster.timeline().export(*revision).unwrap(), export);
        }
        let diffs = |filter: &HistoryFilter, wanted: &str| -> Vec<(u64, String)> {
            let list = cluster.timeline().list(filter, u64::MAX, 99, 99);
            let changes = list.iter().flat_map(|one| one.changes.iter().map(|change| (one.revision, change.listing())));
            changes.filter(|(_, change)| change.name.as_str() == wanted).map(|(at, change)| (at, change.diff)).collect()
        };
        let [upstream, limit] = [Kind::Upstream, Kind::Limit].map(ResourceKind::Document);
        for (kind, wanted) in [(ResourceKind::Consumer, "acme"), (upstream, "shop"), (limit, "plan")] {
            let one = HistoryFilter { resource_kind: Some(kind), name: Some(name(wanted)), ..HistoryFilter::default() };
            prop_assert_eq!(diffs(&one, wanted), diffs(&HistoryFilter::default(), wanted));
        }
        for (revision, before) in exports.keys().rev().zip(exports.values().rev().skip(1)) {
            let (undone, newest) = (cluster.export(), cluster.0.registry.revision + 1);
            cluster.roll_back(*revision).unwrap();
            prop_assert_eq!(&cluster.export(), before);
            cluster.roll_back(*revision).unwrap();
            prop_assert_eq!(cluster.0.registry.revision, newest, "a repeated rollback changes nothing");
            cluster.roll_back(newest).unwrap();
            prop_assert_eq!(cluster.export(), undone, "the rollback of a rollback");
            cluster.roll_back(*revision).unwrap();
        }
    }
}

#[test]
fn a_list_is_filtered_and_paged_and_has_the_diff_of_each_revision() {
    let mut cluster = TestCluster::new();
    let created = cluster.apply(&file([1, 1, 1]), None, &Removal::Nothing);
    let updated = cluster.apply(&file([2, 1, 0]), None, &Removal::Nothing);
    let adopted = cluster.apply(&file([2, 2, 0]), Some("shop"), &Removal::Nothing);
    let deleted = cluster.apply(&file([0, 2, 0]), Some("shop"), &Removal::Unnamed);
    let acme = HistoryFilter {
        resource_kind: Some(ResourceKind::Consumer),
        name: Some(name("acme")),
        ..HistoryFilter::default()
    };
    let listed = |before, most| -> Vec<(u64, Action, String)> {
        let summary = |one: RevisionChanges| {
            let listing = one.changes[0].listing();
            let changed = listing.diff.lines().filter(|line| line.starts_with(['+', '-']));
            (one.revision, listing.action, changed.collect::<Vec<_>>().join("|"))
        };
        cluster.timeline().list(&acme, before, most, 9).into_iter().map(summary).collect()
    };
    let all = [
        (deleted, Action::Delete, "-acme:|-  tier: t2|-# owner: shop".to_owned()),
        (adopted, Action::Adopt, "+# owner: shop".to_owned()),
        (updated, Action::Update, "-  tier: t1|+  tier: t2".to_owned()),
        (created, Action::Create, "+acme:|+  tier: t1".to_owned()),
    ];
    assert_eq!(listed(u64::MAX, 9), all);
    assert_eq!(listed(adopted, 1), all[2..3]);
    let last = cluster.timeline().revision(created, 2, 9).unwrap();
    assert_eq!((last.count, last.changes.len(), last.changes[0].brief().name), (3, 1, name("acme")));
}

#[test]
fn changes_after_the_registry_are_ignored() {
    let mut cluster = TestCluster::new();
    let (revision, registry) = (cluster.apply(&consumer("free"), None, &Removal::Nothing), cluster.0.registry.clone());
    cluster.apply(&consumer("pro"), None, &Removal::Nothing);
    let timeline = Timeline { registry: &registry, history: &cluster.0.history };
    assert_eq!(timeline.list(&HistoryFilter::default(), u64::MAX, 9, 9).len(), 1);
    assert_eq!(timeline.export(revision + 1), Err(UnknownRevision::Future));
}

#[test]
fn a_revision_outside_the_history_is_rejected() {
    let mut cluster = TestCluster::new();
    let start = cluster.0.registry.revision;
    let dropped = cluster.apply(&consumer("free"), None, &Removal::Nothing);
    let kept = cluster.apply(&consumer("pro"), None, &Removal::Nothing);
    assert_eq!(cluster.roll_back(start), Err(RollbackError::Unknown(UnknownRevision::Dropped)));
    cluster.0.history.changes.remove(&start);
    cluster.0.history.changes.remove(&dropped);
    assert_eq!(cluster.timeline().export(dropped), Err(UnknownRevision::Dropped));
    assert_eq!(cluster.roll_back(dropped), Err(RollbackError::Unknown(UnknownRevision::Dropped)));
    assert_eq!(cluster.roll_back(kept + 1), Err(RollbackError::Unknown(UnknownRevision::Future)));
    cluster.roll_back(kept).unwrap();
    assert!(cluster.export().contains("plan: free"));
}

#[test]
fn a_later_change_of_content_or_owner_prevents_a_rollback() {
    for (plan, owner) in [("gold", "shop"), ("pro", "billing")] {
        let mut cluster = TestCluster::new();
        cluster.apply(&consumer("free"), Some("shop"), &Removal::Nothing);
        let revision = cluster.apply(&consumer("pro"), Some("shop"), &Removal::Nothing);
        assert!(matches!(
            cluster.timeline().rollback(revision, Some(&name("other")), |_| None),
            Err(RollbackError::Owned(_))
        ));
        let later = cluster.apply(&consumer(plan), Some(owner), &Removal::Nothing);
        let Err(RollbackError::Changed(places)) = cluster.roll_back(revision) else { panic!("{plan}, {owner}") };
        let expected = format!("revision {revision}: consumers.acme: was changed again in revision {later}");
        assert_eq!(Vec::from_iter(places.iter().map(ToString::to_string)), [expected]);
    }
}

#[test]
fn a_disabled_consumer_stays_disabled_or_deleted() {
    let mut cluster = TestCluster::new();
    cluster.apply(&consumer("free"), None, &Removal::Nothing);
    let upgraded = cluster.apply(&consumer("pro"), None, &Removal::Nothing);
    let disable = Command::SetConsumerEnabled { name: name("acme"), enabled: false, precondition: Precondition::Any };
    let disabled = cluster.run(disable);
    let refusal = RollbackError::ConsumerState { name: name("acme"), was_disabled: false };
    assert_eq!(cluster.roll_back(disabled), Err(refusal));
    cluster.roll_back(upgraded).unwrap();
    assert!(cluster.export().contains("plan: free") && !cluster.0.registry.consumers[&name("acme")].enabled);

    cluster.apply(&file([0, 1, 0]), None, &Removal::Nothing);
    let deleted = cluster.apply("{}", None, &Removal::Unnamed);
    let warnings = cluster.roll_back(deleted).unwrap();
    assert!(warnings[0].contains("is not created again"), "{warnings:?}");
    assert!(!cluster.0.registry.consumers.contains_key(&name("acme")));

    // A revision that did nothing else cannot be rolled back at all.
    cluster.apply(&consumer("free"), None, &Removal::Nothing);
    cluster.run(Command::SetConsumerEnabled { name: name("acme"), enabled: false, precondition: Precondition::Any });
    let deleted = cluster.change(vec![Change::DeleteConsumer { name: name("acme") }]);
    let Err(RollbackError::DeletedDisabled(places)) = cluster.roll_back(deleted) else { panic!("rolled back") };
    assert!(places[0].message.contains(&format!("export --revision {}`", deleted - 1)), "{places:?}");
    assert!(cluster.timeline().export(deleted - 1).unwrap().contains("acme"));
}

#[test]
fn a_version_in_other_bytes_is_equal_and_an_unreadable_one_is_not_restored() {
    let put = |json: &str| {
        vec![Change::PutDocument { kind: Kind::Upstream, name: name("shop"), bytes: json.as_bytes().into() }]
    };
    let mut cluster = TestCluster::new();
    let created = cluster.change(put(r#"{ "targets": [ "http://127.0.0.1:1" ] }"#));
    let unreadable = cluster.change(put(r#"{"of_a_newer_release":1}"#));
    let replaced = cluster.apply(&file([0, 1, 0]), None, &Removal::Nothing);
    assert!(matches!(cluster.roll_back(replaced), Err(RollbackError::Unreadable(_))));
    let shown = cluster.timeline().revision(unreadable, 0, 1).unwrap().changes[0].listing();
    assert!(shown.diff.contains("+# this release cannot read this version"), "{}", shown.diff);
    cluster.roll_back(created).unwrap();
    assert!(cluster.0.registry.documents.is_empty());
}

#[test]
fn an_earlier_rollback_does_not_restore_a_consumer_that_was_disabled_since() {
    for is_deleted_by_rollback in [false, true] {
        let mut cluster = TestCluster::new();
        let delete = || vec![Change::DeleteConsumer { name: name("acme") }];
        cluster.apply(&consumer("free"), None, &Removal::Nothing);
        let first = cluster.change(delete());
        cluster.roll_back(first).unwrap();
        let restored = cluster.0.registry.revision;
        cluster.run(Command::SetConsumerEnabled {
            name: name("acme"),
            enabled: false,
            precondition: Precondition::Any,
        });
        if is_deleted_by_rollback {
            assert!(cluster.roll_back(restored).unwrap()[0].contains("is disabled"));
        } else {
            cluster.change(delete());
        }
        let Err(RollbackError::DeletedDisabled(places)) = cluster.roll_back(first) else { panic!("rolled back") };
        assert!(places[0].message.contains(&format!("--revision {}`", cluster.0.registry.revision - 1)), "{places:?}");
    }
}

#[test]
fn a_change_that_was_undone_and_made_again_belongs_to_the_later_revision() {
    let (staff, reader) = ("consumers: { acme: { roles: [staff] } }", "consumers: { acme: { roles: [reader] } }");
    let none = "consumers: { acme: {} }";
    let forbid = "policies: { stop: 'forbid(principal, action, resource);' }";
    // The first file is the start, the second is the revision, and the last has the same result as the second.
    for files in [
        [staff, reader, staff, reader].as_slice(),
        &[staff, "{}", staff, reader, "{}"],
        &[staff, "{}", reader, "{}"],
        &["consumers: { acme: { roles: [staff, reader] } }", none, staff, none],
        &["{}", forbid, "{}", forbid],
    ] {
        let mut cluster = TestCluster::new();
        let revisions = Vec::from_iter(files.iter().map(|file| cluster.apply(file, None, &Removal::Unnamed)));
        let Err(RollbackError::Changed(places)) = cluster.roll_back(revisions[1]) else { panic!("{files:?}") };
        assert_eq!(places[0].message, format!("was changed again in revision {}", revisions.last().unwrap()));
        for revision in revisions[1..].iter().rev() {
            cluster.roll_back(*revision).unwrap();
        }
        assert_eq!(cluster.export(), cluster.timeline().export(revisions[0]).unwrap());
    }
}

#[test]
fn a_rollback_that_is_repeated_after_an_earlier_one_is_rejected() {
    let mut cluster = TestCluster::new();
    let [_, raised, lowered] =
        ["free", "pro", "free"].map(|plan| cluster.apply(&consumer(plan), None, &Removal::Nothing));
    cluster.roll_back(lowered).unwrap();
    cluster.roll_back(raised).unwrap();
    assert!(matches!(cluster.roll_back(lowered), Err(RollbackError::Changed(_))));
}

#[test]
fn a_rollback_that_is_repeated_after_its_own_rollback_names_the_later_revisions() {
    let mut cluster = TestCluster::new();
    let [_, removed] = ["[staff]", "[]"]
        .map(|roles| cluster.apply(&format!("consumers: {{ acme: {{ roles: {roles} }} }}"), None, &Removal::Nothing));
    assert_eq!(cluster.roll_back(removed).unwrap(), [""; 0]);
    assert_eq!(cluster.roll_back(removed + 1).unwrap(), [""; 0]);
    let warnings = cluster.roll_back(removed).unwrap();
    let expected = format!("consumers.acme: was also changed in revisions {}, {}:", removed + 2, removed + 1);
    assert!(matches!(warnings.as_slice(), [warning] if warning.contains(&expected)), "{warnings:?}");
}

#[test]
fn warnings_about_access_that_returns_come_first() {
    let mut cluster = TestCluster::new();
    cluster.apply("consumers: { acme: {}, zeta: { roles: [staff] } }", None, &Removal::Nothing);
    let pruned = cluster.apply("consumers: { zeta: {} }", None, &Removal::Unnamed);
    let later = cluster.apply("consumers: { zeta: { roles: [staff, reader] } }", None, &Removal::Nothing);
    cluster.roll_back(later).unwrap();
    let warnings = cluster.roll_back(pruned).unwrap();
    assert!(warnings[0].contains("zeta: was also changed") && warnings[1].contains("created again"), "{warnings:?}");
}
