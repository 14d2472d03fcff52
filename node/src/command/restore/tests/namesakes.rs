//! A restore tells a consumer from its namesakes, and follows it and its operators from team to team.

use super::{
    quota_counts::{available, bucket, with_use},
    *,
};
use machine::{
    adjustment::{AdjustmentAction, LimitAdjustment},
    operator::OperatorCertificate,
    owner::Ownable,
    team::TeamOperator,
};

/// The teams `shop` and `bank`, each with an operator of its name. The shop has `acme`.
fn teams() -> State {
    let state = [(71, "shop"), (72, "bank")].into_iter().fold(cluster(), |state, (seed, team)| {
        let state = changed(&state, Change::PutDocument { kind: Kind::Team, name: name(team), bytes: [].into() });
        let certificate = OperatorCertificate { sha256: [seed; 32], not_after: START.plus_ms(HOUR_MS) };
        let operator = TeamOperator { name: name(team), role: Role::Operator, team: name(team), certificate };
        after(&state, Command::CreateTeamOperator(operator))
    });
    given_to(&state, "shop")
}

/// Creates `acme` if it is missing.
fn given_to(state: &State, team: &str) -> State {
    let owned = Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name(team)) };
    changed(&with_consumer(state, "acme"), owned)
}

fn deleted(state: &State) -> State {
    changed(state, Change::DeleteConsumer { name: name("acme") })
}

#[test]
fn a_consumer_is_barred_only_if_an_admin_had_disabled_it() {
    let disabled = |state: &State, by: &str| {
        let command =
            Command::SetConsumerEnabled { name: name("acme"), enabled: false, precondition: Precondition::Any };
        after_by(state, Actor::Operator(name(by)), command)
    };
    let is_barred = |backup: &State, survivor: State| {
        let registry = restored(backup, survivor);
        assert!(!registry.consumers[&name("acme")].enabled);
        registry.is_barred(&name("acme"))
    };
    for backup in [teams(), deleted(&teams()), disabled(&teams(), "shop")] {
        assert_eq!(
            ["shop", "admin"].map(|by| is_barred(&backup, disabled(&given_to(&backup, "shop"), by))),
            [false, true]
        );
    }
    assert!(!is_barred(&teams(), deleted(&teams())));
    let erased = after(&teams(), Command::EraseConsumer { name: name("acme"), precondition: Precondition::Any });
    assert_eq!(
        ["bank", "admin"].map(|by| is_barred(&teams(), disabled(&given_to(&erased, "bank"), by))),
        [false, true]
    );
    assert!(is_barred(&disabled(&teams(), "admin"), teams()));
}

#[test]
fn an_erasure_follows_its_consumer_and_spares_a_namesake() {
    let is_repeated = |backup: &State, state: State| {
        let precondition = Precondition::Any;
        let erased = after_by(
            &state,
            Actor::Operator(name("bank")),
            Command::EraseConsumer { name: name("acme"), precondition },
        );
        let left = after(
            &erased,
            Command::MoveOperator { name: name("bank"), role: Role::Operator, team: None, precondition },
        );
        erasures::commands(backup, &related(backup, &[left])).count() == 1
    };
    let (moved, gone) = (given_to(&teams(), "bank"), deleted(&teams()));
    assert!(is_repeated(&teams(), moved.clone()) && is_repeated(&teams(), deleted(&moved)));
    assert!(is_repeated(&deleted(&moved), deleted(&moved)));
    assert!(!is_repeated(&teams(), given_to(&gone, "bank")) && !is_repeated(&gone, given_to(&gone, "bank")));
}

#[test]
fn a_ledger_that_forked_before_the_backup_is_taken_with_a_warning() {
    let backup = with_consumer(&cluster(), "late");
    let is_named = |parent: &State| {
        let survivors = related(&backup, &[with_consumer(parent, "other")]);
        let ledger = ledger::take_over(&mut backup.clone(), &survivors);
        ledger.warnings(START, true).any(|warning| warning.contains("from a state before this backup"))
    };
    assert_eq!([is_named(&backup), is_named(&cluster())], [false, true]);
}

#[test]
fn the_credit_and_counts_of_a_later_consumer_are_not_taken_over() {
    let credited = |state: &State, amount| {
        let (action, consumer) = (AdjustmentAction::Credit { amount, id: None }, Some(name("acme")));
        let order = LimitAdjustment { bucket: bucket(), subject: String::new(), consumer, action };
        after(state, Command::AdjustLimit(Box::new(order)))
    };
    let doubts = |backup: &State, survivor: State| {
        let ledger = ledger::take_over(&mut backup.clone(), &related(backup, &[survivor]));
        Vec::from_iter(ledger.doubtful.iter().map(|credit| (credit.restored, credit.surviving)))
    };
    let plain = with_use(&cluster(), 100, "consumer", 0);
    let backup = credited(&plain, 10);
    let namesake = with_consumer(&deleted(&backup), "acme");
    assert_eq!(doubts(&backup, credited(&backup, 5)), []);
    assert_eq!(doubts(&backup, credited(&namesake, 500)), [(10, Some(500))]);
    assert_eq!(doubts(&backup, credited(&namesake, 10)), [(10, Some(10))]);
    assert_eq!(doubts(&deleted(&backup), credited(&namesake, 500)), [(0, Some(500))]);

    let mut survivor = with_use(&with_consumer(&deleted(&plain), "acme"), 100, "consumer", 60);
    assert_eq!(available(QuotaRestore::Continue, &plain, &[survivor.clone()], 10), 100);
    survivor.audit.clear();
    assert_eq!(available(QuotaRestore::Continue, &plain, &[survivor], 10), 100, "the history shows it too");
}

#[test]
fn a_provisioner_that_joined_a_team_stays_in_it() {
    let certificate = OperatorCertificate { sha256: [73; 32], not_after: START.plus_ms(HOUR_MS) };
    let backup = after(
        &teams(),
        Command::CreateProvisioner { name: name("signup"), certificate, roles: [name("customer")].into() },
    );
    let (team, precondition) = (Some(name("shop")), Precondition::Any);
    let moved = after(&backup, Command::MoveOperator { name: name("signup"), role: Role::Viewer, team, precondition });
    assert_eq!(restored(&backup, moved).team_of_operator(&name("signup")), Some(&name("shop")));
}

#[test]
fn the_name_of_a_deleted_consumer_stays_barred_as_far_as_it_was() {
    let reach = |backup: &State, survivor: State| {
        let state = restored_as(2, backup, &[survivor]);
        machine::invariant::check(&state).unwrap();
        Vec::from_iter(state.registry.barred_names.of(&name("acme")).map(|(_, mark)| mark.is_everywhere))
    };
    let empty = after_by(&State::default(), Actor::Bootstrap, Command::Initialize(Box::new(first(1))));
    let gone = deleted(&with_consumer(&empty, "acme"));
    assert_eq!(reach(&empty, gone.clone()), [true], "the backup never had the consumer");
    assert_eq!(reach(&empty, with_consumer(&gone, "acme")), [true], "the restore loses its second creation");
    assert_eq!(reach(&gone, gone.clone()), [true], "the backup has the mark");
    assert_eq!(reach(&cluster(), with_consumer(&deleted(&cluster()), "acme")), [false; 0], "it exists in both");
    for (by, is_everywhere) in [("shop", false), ("admin", true)] {
        let erase = Command::EraseConsumer { name: name("acme"), precondition: Precondition::Any };
        assert_eq!(reach(&teams(), after_by(&teams(), Actor::Operator(name(by)), erase)), [is_everywhere]);
    }
}

#[test]
fn a_revoked_user_stays_revoked_even_if_its_name_has_passed_to_another() {
    use machine::operator::subjects::{LoginSubject, SubjectLogin};
    let log_in = |state: &State, user: u8| {
        let certificate = OperatorCertificate { sha256: [user; 32], not_after: START.plus_ms(HOUR_MS) };
        let (subject, name) = (LoginSubject([user; 32]), name("ada"));
        let login = SubjectLogin { subject, name, role: Role::Admin, team: None, certificate };
        after_by(state, Actor::Node(1), Command::LogInSubject(login))
    };
    let passed_on = |state: &State| log_in(&after(state, Command::ReleaseOperator { name: name("ada") }), 82);
    let (first, subject) = (log_in(&cluster(), 81), LoginSubject([81; 32]));
    let revoked = after(&first, Command::RevokeOperator { name: name("ada") });
    for backup in [cluster(), first.clone()] {
        for (survivor, is_revoked) in [(revoked.clone(), true), (passed_on(&revoked), true), (passed_on(&first), false)]
        {
            let registry = restored(&backup, survivor);
            assert_eq!(registry.is_subject_revoked(&subject), is_revoked);
            assert!(registry.operator_of_certificate(&[81; 32]).is_none());
        }
    }
}
