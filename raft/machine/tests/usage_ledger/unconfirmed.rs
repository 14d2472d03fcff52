//! Returning the unconfirmed tokens of many subjects.

use super::{Shop, name};
use machine::{
    Actor, Command, Feature, ProposalRejection, Wall,
    allowance::{BucketId, Part, Want},
    cap::FORGIVEN_SUBJECTS_MAX,
    limit::Window,
    operator::OperatorCertificate,
};
use std::sync::Arc;

/// A node has taken three tokens for each subject, and never reported.
fn after_a_crash(level: u32, subjects: usize) -> Shop {
    let mut shop = Shop::at_level(level, 5, Window::Day, "");
    shop.spend(2);
    let want = |number| {
        let bucket = BucketId { limit: name("bill"), subject: format!("caller-{number}").as_bytes().into() };
        Want { parts: vec![Part { bucket, cost: 1 }], waiting: 3, ahead: 0 }
    };
    shop.ask(Vec::new(), (0..subjects).map(want).collect());
    shop.pass(60_000);
    shop
}

fn subjects(shop: &Shop) -> Vec<Arc<[u8]>> {
    shop.state.unconfirmed_subjects(&name("bill"), shop.at)
}

fn forgive_all(shop: &Shop) -> Command {
    Command::ForgiveSubjects { limit: name("bill"), subjects: subjects(shop) }
}

#[test]
fn one_command_has_the_effect_of_one_for_each_subject() {
    let mut shop = after_a_crash(Feature::ResetOfAll.level(), 4);
    let (mut singly, command) = (shop.clone(), forgive_all(&shop));
    for subject in subjects(&shop) {
        let bucket = BucketId { limit: name("bill"), subject };
        singly.write(Command::ForgiveUnconfirmed { bucket, subject: String::new() });
    }
    shop.write(command.clone());
    let revision = shop.state.registry.revision;
    shop.write(command);
    assert_eq!((shop.state.registry.revision, subjects(&shop).len()), (revision, 0));
    assert_eq!(shop.state.audit.get_max().unwrap().1.subject, "12 unconfirmed of limit/bill for 4 of its subjects");
    // The records wait for late reports after the window has ended.
    for ms in [super::DAY_MS, 60_000] {
        shop.pass(ms);
        singly.pass(ms);
    }
    assert_eq!(shop.records(), singly.records());
    assert_eq!(shop.records().iter().map(|it| it.figures.forgiven).sum::<i64>(), 12);
}

#[test]
fn one_command_reads_a_bounded_number_of_subjects() {
    let mut shop = after_a_crash(Feature::ResetOfAll.level(), FORGIVEN_SUBJECTS_MAX + 2);
    shop.write(forgive_all(&shop));
    assert_eq!(subjects(&shop).len(), 2);
}

#[test]
fn the_command_needs_its_level_and_is_not_for_provisioners() {
    let needed = Feature::ResetOfAll.level();
    let mut shop = after_a_crash(needed - 1, 1);
    let rejection = shop.propose(Actor::Operator(name("root")), forgive_all(&shop));
    assert_eq!(rejection, Some(ProposalRejection::NeedsFeatureLevel { needed }));
    shop.write(Command::RaiseFeatureLevel { level: needed });
    let certificate = OperatorCertificate { sha256: [77; 32], not_after: Wall(u64::MAX) };
    shop.write(Command::CreateProvisioner { name: name("portal"), certificate, roles: [].into() });
    let rejection = shop.propose(Actor::Operator(name("portal")), forgive_all(&shop));
    assert!(matches!(rejection, Some(ProposalRejection::NotPermitted { .. })), "{rejection:?}");
    assert_eq!(subjects(&shop).len(), 1);
    shop.write(forgive_all(&shop));
    assert_eq!(subjects(&shop).len(), 0);
}
