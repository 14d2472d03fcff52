//! What a restore takes over from surviving data directories, and what it reports as lost.

use super::{survivor::Survivor, *};
use machine::{
    At, Name, Proposal, State,
    command::Precondition,
    consumer::ConsumerSpec,
    key::{KeyId, KeyState, SecretHash},
    member::MemberSpec,
    operator::Role,
    resource::{Change, Kind},
    revocation::Revoked,
    settings::Settings,
    token::TokenSpec,
};

const START: Wall = Wall(1_700_000_000_000);
const HOUR_MS: u64 = 60 * 60 * 1000;
const KEY: KeyId = KeyId([1; 10]);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// The first entry of a cluster, whose first operator is `admin`.
fn first(seed: u8) -> Initialize {
    Initialize {
        cluster: [seed; 16],
        feature_level: machine::FEATURE_LEVEL_MAX,
        settings: Settings::default(),
        authority_sha256: [seed; 32],
        authority_pem: "pem".to_owned(),
        member: MemberSpec {
            name: name("n1"),
            address: "n1:7400".to_owned(),
            gateway_address: "n1:8080".to_owned(),
            gateway_tls_address: String::new(),
            ops_address: "n1:9400".to_owned(),
            zone: None,
            version: "0.1.0".to_owned(),
            feature_level_max: machine::FEATURE_LEVEL_MAX,
        },
        public_key: Vec::new(),
        operator: name("admin"),
        operator_certificate_sha256: [seed; 32],
        operator_not_after: START.plus_ms(HOUR_MS),
        join_token: TokenSpec {
            public_key: [seed; 32],
            reply_key: [seed; 32],
            learner: false,
            not_after: START.plus_ms(HOUR_MS),
        },
    }
}

/// The state after a command, which must succeed.
fn after_by(state: &State, actor: Actor, command: Command) -> State {
    let mut state = state.clone();
    let request = RequestId { issued: START, random: u128::try_from(state.requests.len()).unwrap() };
    let outcome = state.apply(1, At { wall: START, ..At::default() }, &Proposal { request, actor, command }).outcome;
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    state
}

fn after(state: &State, command: Command) -> State {
    after_by(state, Actor::Operator(name("admin")), command)
}

fn changed(state: &State, change: Change) -> State {
    let validated_against = state.registry.resources_revision;
    after(state, Command::ApplyResources { validated_against, changes: vec![change] })
}

fn with_consumer(state: &State, consumer: &str) -> State {
    changed(state, Change::PutConsumer { name: name(consumer), spec: ConsumerSpec::default() })
}

fn with_key(state: &State) -> State {
    let (consumer, hash) = (name("acme"), SecretHash([1; 32]));
    after(state, Command::CreateKey { id: KEY, consumer, label: None, scopes: BTreeSet::new(), hash, not_after: None })
}

fn rotated(state: &State) -> State {
    let (hash, precondition) = (SecretHash([2; 32]), Precondition::Any);
    after(state, Command::RotateKey { id: KEY, hash, overlap_ms: HOUR_MS, not_after: None, precondition })
}

fn with_admin(state: &State, operator: &str) -> State {
    let (name, not_after) = (name(operator), START.plus_ms(HOUR_MS));
    after(state, Command::CreateOperator { name, role: Role::Admin, certificate_sha256: [3; 32], not_after })
}

/// The state of the key after the overlap of a rotation has ended.
fn key_state(registry: &Registry) -> KeyState {
    registry.keys.get(&KEY).unwrap().state(START.plus_ms(2 * HOUR_MS))
}

/// A cluster with the consumer `acme`.
fn cluster() -> State {
    let state = after_by(&State::default(), Actor::Bootstrap, Command::Initialize(Box::new(first(1))));
    with_consumer(&state, "acme")
}

fn related(backup: &State, survivors: &[State]) -> Vec<Survivor> {
    survivors.iter().map(|state| Survivor::new("old".into(), state.clone(), backup).unwrap()).collect()
}

/// Applies the same commands as `restore`.
fn restored_as(seed: u8, backup: &State, survivors: &[State]) -> State {
    let restore = Restore { first: first(seed), quotas_are_spent: false };
    let state = after_by(backup, Actor::Bootstrap, Command::Restore(Box::new(restore)));
    let survivors = related(backup, survivors);
    let commands = revocations::revocations(backup, &survivors, &name("admin")).into_iter();

    let mut state = commands.fold(state, |state, command| after(&state, rebased(command, &state.registry)));
    revocations::complete(&mut state.registry, &backup.registry, &survivors);
    state
}

fn restored(backup: &State, survivor: State) -> Registry {
    restored_as(2, backup, &[survivor]).registry
}

fn was_resealed(backup: &State, survivor: &State) -> bool {
    related(backup, std::slice::from_ref(survivor))
        .iter()
        .any(|survivor| losses::was_resealed(&backup.registry, survivor))
}

fn lost_changes(backup: &State, survivors: &[State]) -> Vec<String> {
    losses::lost_changes(&backup.registry, &related(backup, survivors), &name("admin"), START)
}

#[test]
fn revoked_tokens_and_certificates_stay_revoked() {
    let issuer = || Arc::<str>::from("https://id.example");
    let revoked = [
        (Revoked::Issuer { issuer: issuer() }, Some(Wall(START.0 - HOUR_MS)), None),
        (Revoked::Subject { issuer: issuer(), subject: "ada".into() }, None, None),
        (Revoked::Token { issuer: issuer(), id: "one".into() }, None, Some(START.plus_ms(HOUR_MS))),
        (Revoked::Certificate([9; 32]), None, None),
    ];
    let backup = cluster();
    let mut survivor = backup.clone();
    for (what, issued_before, ends) in revoked {
        survivor = after(&survivor, Command::Revoke { what, issued_before, ends });
    }
    let terms = |registry: &Registry| -> Vec<(Revoked, Wall, Wall)> {
        registry.revocations.iter().map(|(what, one)| (what.clone(), one.issued_before, one.kept_until)).collect()
    };
    let expected = terms(&survivor.registry);
    assert_eq!(terms(&restored(&backup, survivor)), expected);
}

#[test]
fn a_deleted_consumer_is_restored_disabled() {
    let backup = with_consumer(&cluster(), "gone");
    let survivor = changed(&backup, Change::DeleteConsumer { name: name("gone") });
    let registry = restored(&backup, survivor);
    assert!(!registry.consumers.get(&name("gone")).unwrap().enabled);
    assert!(registry.consumers.get(&name("acme")).unwrap().enabled);
}

#[test]
fn a_secret_rotated_with_an_overlap_does_not_outlive_it() {
    let backup = with_key(&cluster());
    let survivor = rotated(&backup);
    assert_eq!(key_state(&restored(&backup, backup.clone())), KeyState::Active, "never rotated");
    assert_eq!(key_state(&restored(&survivor, survivor.clone())), KeyState::Active, "rotated before the backup");
    assert_eq!(key_state(&restored(&backup, survivor)), KeyState::Revoked);
}

#[test]
fn a_survivor_older_than_the_backup_revokes_nothing_newer() {
    let backup = rotated(&with_key(&cluster()));
    assert_eq!(key_state(&restored(&backup, with_key(&cluster()))), KeyState::Active, "it missed the rotation");
    let backup = with_admin(&with_consumer(&backup, "late"), "ada");
    let registry = restored(&backup, cluster());
    assert_eq!(key_state(&registry), KeyState::Active);
    assert!(registry.consumers.get(&name("late")).unwrap().enabled);
    assert!(registry.operators.get(&name("ada")).unwrap().is_in_force(START));
}

#[test]
fn the_new_admin_is_not_revoked_with_the_old_one_of_the_same_name() {
    let backup = cluster();
    let survivor = after(&with_admin(&backup, "rescue"), Command::RevokeOperator { name: name("admin") });
    let registry = restored(&backup, survivor);
    assert!(registry.operator_of_certificate(&first(2).operator_certificate_sha256).is_some());
    assert!(registry.operator_of_certificate(&first(1).operator_certificate_sha256).is_none());
}

/// Sets a secret, sealed with the key that has this number.
fn with_secret(state: &State, secret: &str, key: u8) -> State {
    let (sealed, precondition) = (Arc::from(vec![key]), Precondition::Any);
    after(state, Command::SetSecret { name: name(secret), key: [key; 16], sealed, precondition })
}

/// Adds an issuer, with keys from this source.
fn with_issuer(state: &State, issuer: &str, source: &str) -> State {
    let bytes = Arc::<[u8]>::from(b"{}".as_slice());
    let put = Change::PutDocument { kind: Kind::Issuer, name: name(issuer), bytes: Arc::clone(&bytes) };
    let keys = Command::PutKeySet { issuer: name(issuer), source: source.into(), keys: bytes };
    after_by(&changed(state, put), Actor::Node(1), keys)
}

#[test]
fn replaced_signing_keys_neither_sign_nor_verify() {
    let (signing, own) = (resources::SIGNING_SECRET, resources::document::OWN_KEYS);
    let backup = with_issuer(&with_issuer(&cluster(), "gateway", own), "corp", "https://id.example");
    let backup = with_secret(&backup, signing, 1);
    let registry = restored(&backup, backup.clone());
    assert!(registry.secrets.contains_key(&name(signing)) && registry.key_sets.contains_key(&name("gateway")));

    let registry = restored(&backup, with_secret(&backup, signing, 2));
    assert!(!registry.secrets.contains_key(&name(signing)));
    assert!(!registry.key_sets.contains_key(&name("gateway")));
    assert!(registry.document(Kind::Issuer, &name("gateway")).is_some());
    assert!(registry.key_sets.contains_key(&name("corp")));
}

#[test]
fn only_a_reseal_after_the_backup_must_be_repeated() {
    let backup = with_secret(&cluster(), "orders", 1);
    let resealed = with_secret(&backup, "orders", 2);
    assert!(was_resealed(&backup, &resealed));
    assert!(!was_resealed(&resealed, &backup), "the survivor is older");
    assert!(!was_resealed(&backup, &with_secret(&backup, "orders", 1)), "the key is the same");
}

#[test]
fn an_operator_that_first_logged_in_after_the_backup_stays_revoked() {
    let (backup, not_after) = (cluster(), START.plus_ms(HOUR_MS));
    let log_in = |operator: &str, seed: u8| Command::LogInOperator {
        name: name(operator),
        role: Role::Admin,
        certificate_sha256: [seed; 32],
        not_after,
    };
    let survivor = after_by(&backup, Actor::Node(1), log_in("eve", 4));
    let survivor = after_by(&survivor, Actor::Node(1), log_in("ada", 5));
    let survivor = after(&survivor, Command::RevokeOperator { name: name("eve") });
    let twice =
        revocations::revocations(&backup, &related(&backup, &[survivor.clone(), survivor.clone()]), &name("admin"));
    assert_eq!(twice.len(), 2, "created and revoked once, however many survivors know of it");
    let registry = restored(&backup, survivor);
    assert!(registry.operators.get(&name("eve")).unwrap().revoked_at.is_some());
    assert!(!registry.operators.contains_key(&name("ada")), "its next login creates it");
}

fn with_certificates(state: &State, certificates: &[&str]) -> State {
    let certificates = certificates.iter().copied().map(str::to_owned).collect();
    let spec = ConsumerSpec { certificates, ..ConsumerSpec::default() };
    changed(state, Change::PutConsumer { name: name("acme"), spec })
}

#[test]
fn a_certificate_taken_off_a_consumer_stays_off() {
    let of_acme = |registry: Registry| -> Vec<String> {
        registry.consumers.get(&name("acme")).unwrap().certificates.iter().cloned().collect()
    };
    let backup = with_certificates(&cluster(), &["cn:kept", "cn:stolen"]);
    assert_eq!(of_acme(restored(&backup, with_certificates(&backup, &["cn:kept", "cn:new"]))), ["cn:kept"]);
    assert_eq!(of_acme(restored(&backup, cluster())), ["cn:kept", "cn:stolen"], "the survivor is older");
    let recreated = with_consumer(&changed(&backup, Change::DeleteConsumer { name: name("acme") }), "acme");
    assert!(of_acme(restored(&backup, recreated)).is_empty());
}

#[test]
fn resources_changed_after_the_backup_are_named() {
    let backup = with_secret(&with_issuer(&cluster(), "corp", "https://id.example"), "orders", 1);
    let survivor = changed(&backup, Change::DeleteDocument { kind: Kind::Issuer, name: name("corp") });
    let survivor = with_secret(&with_certificates(&survivor, &["cn:new"]), "orders", 1);
    let lost = lost_changes(&backup, &[cluster(), survivor]);
    assert_eq!(lost, ["consumer/acme", "issuer/corp", "secret/orders"]);
    assert!(lost_changes(&backup, &[cluster()]).is_empty(), "the survivor is older");
    assert!(lost_changes(&backup, &[with_key(&backup)]).is_empty(), "only a key is new");
}

#[test]
fn an_older_survivor_does_not_disable_a_consumer_that_was_enabled_again() {
    let set = |state: &State, enabled| {
        after(state, Command::SetConsumerEnabled { name: name("acme"), enabled, precondition: Precondition::Any })
    };
    let old = set(&cluster(), false);
    assert!(restored(&set(&old, true), old).consumers.get(&name("acme")).unwrap().enabled);
}

#[test]
fn a_survivor_of_another_branch_does_not_revoke_what_it_never_saw() {
    let abandoned = ["a", "b", "c", "d"].iter().fold(cluster(), |state, consumer| with_consumer(&state, consumer));
    for fork in [cluster(), restored_as(4, &cluster(), &[])] {
        let backup = with_key(&fork);
        assert!(abandoned.registry.revision > backup.registry.revision);
        assert_eq!(key_state(&restored(&backup, abandoned.clone())), KeyState::Active);
    }
    let foreign = after_by(&State::default(), Actor::Bootstrap, Command::Initialize(Box::new(first(9))));
    assert!(Survivor::new("old".into(), with_consumer(&foreign, "acme"), &cluster()).is_none());
}

#[test]
fn created_and_rotated_keys_are_lost_unless_they_were_revoked() {
    let lost = |backup: &State, survivors: &[State]| {
        losses::lost_keys(&backup.registry, &related(backup, survivors), START).len()
    };
    let created = || with_key(&cluster());
    let revoked = after(&created(), Command::RevokeKey { id: KEY, precondition: Precondition::Any });
    assert_eq!(lost(&cluster(), &[created(), created()]), 1);
    assert_eq!(lost(&created(), &[rotated(&created())]), 1);
    assert_eq!(lost(&rotated(&created()), &[created()]), 0);
    assert_eq!(lost(&cluster(), &[created(), revoked]), 0);
}

mod key_edits;
mod kubernetes_routes;
mod namesakes;
mod narrowed;
mod quota_counts;
