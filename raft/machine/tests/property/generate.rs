//! Random command sequences. They use few names, so that commands often act on the same objects.

use crate::property::first::{START, first};
use machine::{
    Actor, Command, Entry, Name, Proposal, RequestId, State,
    allowance::{Acquire, BucketId, Part, Want},
    authority::Phase,
    bucket::{AllowanceUse, BucketReport, CrowdReport, PlaceReport, QuotaReport, Terms},
    command::{Initialize, Precondition},
    consumer::ConsumerSpec,
    key::{ImportedKey, KeyId, KeyPause, SecretHash},
    limit::{Quota, Rate, Rule, Window},
    member::{MemberSpec, MemberStanding},
    operator::Role,
    resource::{Change, Kind},
    revocation::Revoked,
    settings::Settings,
    split_return::SplitEvidence,
    time::{At, Tick, Wall},
};
use machine::{
    adjustment::{AdjustmentAction, LimitAdjustment},
    plan::{ConsumerPart, LimitPlans},
};
use proptest::{collection, option, prelude::*, sample::select};
use std::{collections::BTreeSet, sync::Arc};

const HOUR: u64 = 60 * 60 * 1000;
const DAY: u64 = 24 * HOUR;

/// One step of a random history. [`history`] turns steps into entries.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    elapsed: Elapsed,
    asks: Vec<Ask>,
    terms: Terms,
    acquires: Vec<Acquire>,
}

#[derive(Clone, Debug)]
enum Elapsed {
    Forward(u64),
    Back(u64),
}

#[derive(Clone, Debug)]
struct Ask {
    actor: Actor,
    command: Command,
    /// Validates the resources against the present revision rather than the generated one.
    is_fresh: bool,
    /// The id of a retried request. The range is small, so duplicates are likely.
    retry_of: Option<u128>,
    issued_before_ms: u64,
}

/// Histories of entries, most of which start with `Initialize`.
pub(crate) fn histories() -> impl Strategy<Value = Vec<Entry>> {
    let begins = prop_oneof![1 => Just(None), 10 => Just(Some(1)), 10 => Just(Some(machine::FEATURE_LEVEL_MAX))];
    (begins, collection::vec(step(), 0..60)).prop_map(|(level, steps)| history(level, &steps))
}

/// The entries of a history that is initialized at feature level `level`, or never if that is `None`. The entries are
/// applied along the way, because `is_fresh` needs the revision that the earlier entries produced.
fn history(level: Option<u32>, steps: &[Step]) -> Vec<Entry> {
    let mut state = State::default();
    let mut entries = Vec::new();
    let mut now = START;
    let mut next_request = 1_000_000_u128;
    if let Some(feature_level) = level {
        let request = RequestId { issued: Wall(now), random: 0 };
        let command = Command::Initialize(Box::new(Initialize { feature_level, ..first() }));
        entries.push(Entry {
            at: at(now),
            terms: Terms::default(),
            proposals: vec![Proposal { request, actor: Actor::Bootstrap, command }],
            acquires: Vec::new(),
        });
    }
    for step in steps {
        now = match step.elapsed {
            Elapsed::Forward(ms) => now.saturating_add(ms),
            Elapsed::Back(ms) => now.saturating_sub(ms),
        };
        for entry in &entries[entries.len().saturating_sub(1)..] {
            state.apply_entry(1, entry);
        }
        let mut proposals = Vec::new();
        for ask in &step.asks {
            let mut command = ask.command.clone();
            if let (
                Command::ApplyResources { validated_against, .. } | Command::DeleteSecret { validated_against, .. },
                true,
            ) = (&mut command, ask.is_fresh)
            {
                *validated_against = state.registry.resources_revision;
            }
            let request = match ask.retry_of {
                Some(random) => RequestId { issued: Wall(START), random },
                None => {
                    next_request += 1;
                    RequestId { issued: Wall(now.saturating_sub(ask.issued_before_ms)), random: next_request }
                }
            };
            proposals.push(Proposal { request, actor: ask.actor.clone(), command });
        }
        entries.push(Entry { at: at(now), terms: step.terms, proposals, acquires: step.acquires.clone() });
    }
    entries
}

fn at(wall: u64) -> At {
    At { tick: Tick(wall.saturating_sub(START).saturating_mul(1000)), wall: Wall(wall) }
}

fn step() -> impl Strategy<Value = Step> {
    let elapsed = prop_oneof![
        1 => Just(Elapsed::Forward(u64::MAX / 2)),
        100 => (0..5_000_u64).prop_map(Elapsed::Forward),
        20 => (0..2 * HOUR).prop_map(Elapsed::Forward),
        10 => (0..2 * DAY).prop_map(Elapsed::Forward),
        5 => (0..HOUR).prop_map(Elapsed::Back),
    ];
    (elapsed, collection::vec(ask(), 0..4), terms(), collection::vec(acquires(), 0..4))
        .prop_map(|(elapsed, asks, terms, acquires)| Step { elapsed, asks, terms, acquires })
}

fn terms() -> impl Strategy<Value = Terms> {
    let us = || prop_oneof![8 => 0..3_000_000_u64, 1 => any::<u64>()];
    let any = (us(), us()).prop_map(|(ttl_us, margin_us)| Terms { ttl_us, margin_us });
    prop_oneof![4 => Just(Terms { ttl_us: 2_000_000, margin_us: 1_000 }), 1 => any]
}

/// Acquire requests from members and non-members. Processes, buckets, request numbers and allowance ids come from small
/// ranges, so they often collide.
fn acquires() -> impl Strategy<Value = Acquire> {
    let spent = (0..40_u64, 0..12_u64, any::<bool>())
        .prop_map(|(allowance, spent, close)| BucketReport::from(AllowanceUse { allowance, spent, is_closed: close }));
    let of_quota = prop_oneof![
    3 => (0..40_u64, 0..8_u64).prop_map(|(target, call)| QuotaReport::WantsShare { target, call }),
    1 => (0..40_u64, 0..40_u64).prop_map(|(first, last)| QuotaReport::Void { first, last }),
    1 => (0..9_u64, prop_oneof![0..40_u64, Just(u64::MAX)]).prop_map(|(number, tokens)| QuotaReport::Charge { number, tokens }),
    ];
    let amount = || select(vec![0, 700, 5_000_000, u64::MAX]);
    let of_crowd = prop_oneof![
        4 => (0..12_u64, amount()).prop_map(|(generation, lasts_us)| CrowdReport::Join { generation, lasts_us }),
        1 => (0..8_u64, amount()).prop_map(|(seat, missing)| CrowdReport::Return { seat, missing }),
        1 => (0..8_u64, amount()).prop_map(|(seat, missing)| CrowdReport::Named { seat, missing }),
        1 => (0..8_u64, select(vec![0, 3, 4, u64::MAX])).prop_map(|(seat, one_of)| CrowdReport::Shrunk { seat, one_of }),
        1 => (0..20_u64, amount()).prop_map(|(share, missing)| CrowdReport::Close { share, missing }),
    ];
    let spent = prop_oneof![spent, of_quota.prop_map(BucketReport::from), of_crowd.prop_map(BucketReport::from)];
    let reports = collection::vec((bucket_ids(), prop_oneof![5 => spent, 2 => Just(BucketReport::NoShare)]), 0..6);
    let places = (bucket_ids(), 0..6_u64, 0..40_u64, 0..6_u64, select(vec![0, 2_500_000, u64::MAX >> 4]));
    let places = places.prop_map(|(id, places, round, wanted, grace_us)| {
        [PlaceReport::Keeps { places, round }, PlaceReport::Wants { places: wanted, grace_us }]
            .map(|it| (id.clone(), it.into()))
    });
    let reports =
        (reports, collection::vec(places, 0..3)).prop_map(|(reports, places)| [reports, places.concat()].concat());
    let wants = collection::vec(wants(), 0..5);
    (0..4_u64, 0..3_u64, 0..40_u64, reports, wants).prop_map(|(node, incarnation, request, reports, wants)| Acquire {
        node,
        incarnation,
        request,
        reports,
        wants,
    })
}

fn wants() -> impl Strategy<Value = Want> {
    let amount = || prop_oneof![20 => 0..15_u64, 1 => any::<u64>()];
    let cost = prop_oneof![20 => 1..4_u64, 1 => Just(0), 1 => any::<u64>()];
    let part = (bucket_ids(), cost).prop_map(|(bucket, cost)| Part { bucket, cost }).boxed();
    let parts = prop_oneof![20 => collection::vec(part.clone(), 1..4), 1 => collection::vec(part, 0..12)];
    (parts, amount(), amount()).prop_map(|(parts, waiting, ahead)| Want { parts, waiting, ahead })
}

fn bucket_ids() -> impl Strategy<Value = BucketId> {
    let callers = select(vec![b"ca".to_vec(), b"cb".to_vec(), b"4abcd".to_vec()]);
    let subjects = prop_oneof![40 => collection::vec(0..2_u8, 1), 10 => callers, 1 => Just(vec![7; 257])];
    (names(), subjects).prop_map(|(limit, subject)| BucketId { limit, subject: subject.into() })
}

fn ask() -> impl Strategy<Value = Ask> {
    let actor = prop_oneof![
        30 => Just(Actor::Operator(name("root"))),
        4 => names().prop_map(Actor::Operator),
        6 => (0..4_u64).prop_map(Actor::Node),
        1 => Just(Actor::Bootstrap),
    ];
    let retry_of = prop_oneof![8 => Just(None), 1 => (0..20_u128).prop_map(Some)];
    let issued_before_ms = prop_oneof![20 => Just(0), 1 => 0..2 * DAY];
    (actor, commands(), prop::bool::weighted(0.9), retry_of, issued_before_ms).prop_map(
        |(actor, command, is_fresh, retry_of, issued_before_ms)| Ask {
            actor,
            command,
            is_fresh,
            retry_of,
            issued_before_ms,
        },
    )
}

/// Any command, over few names.
pub(crate) fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![
        1 => Just(Command::Initialize(Box::new(first()))),
        8 => (0..40_u64, collection::vec(changes(), 0..5)).prop_map(|(validated_against, changes)| {
            Command::ApplyResources { validated_against, changes }
        }),
        2 => (0..2_u128, 0..3_u32, collection::vec(changes(), 0..5))
            .prop_map(|(stage, part, changes)| Command::StageChanges { stage, part, changes }),
        1 => (0..40_u64, 0..2_u128, 0..3_u32)
            .prop_map(|(validated_against, stage, parts)| Command::ApplyStaged { validated_against, stage, parts }),
        3 => (names(), any::<bool>(), preconditions())
            .prop_map(|(name, enabled, precondition)| Command::SetConsumerEnabled { name, enabled, precondition }),
        8 => (key_ids(), names(), option::of(labels()), collection::btree_set(scopes(), 0..3), hashes(), option::of(walls()))
            .prop_map(|(id, consumer, label, scopes, hash, not_after)| Command::CreateKey {
                id, consumer, label, scopes, hash: SecretHash(hash), not_after,
            }),
        5 => (key_ids(), names(), labels(), hashes(), option::of(walls())).prop_map(
            |(id, consumer, user, hash, not_after)| Command::CreatePassword {
                id, consumer, user, scopes: BTreeSet::new(), hash: SecretHash(hash), not_after,
            }),
        5 => (key_ids(), hashes(), durations(), option::of(walls()), preconditions()).prop_map(
            |(id, hash, overlap_ms, not_after, precondition)| Command::RotateKey {
                id, hash: SecretHash(hash), overlap_ms, not_after, precondition,
            }),
        3 => (key_ids(), preconditions()).prop_map(|(id, precondition)| Command::RevokeKey { id, precondition }),
        5 => collection::vec(imported_keys(), 0..4).prop_map(Command::ImportKeys),
        3 => (names(), select(Role::ALL.to_vec()), hashes(), walls()).prop_map(
            |(name, role, certificate_sha256, not_after)| Command::CreateOperator {
                name, role, certificate_sha256, not_after,
            }),
        2 => prop_oneof![names(), Just(name("root"))].prop_map(|name| Command::RevokeOperator { name }),
        3 => (hashes(), walls()).prop_map(|(hash, not_after)| Command::CreateJoinToken(machine::token::TokenSpec { public_key: hash, reply_key: [0; 32], learner: false, not_after })),
        3 => (hashes(), walls(), 0..3_u32).prop_map(|(public_key, not_after, nodes_max)| {
            let spec = machine::token::TokenSpec { public_key, reply_key: [0; 32], learner: false, not_after };
            Command::CreatePoolToken { spec, nodes_max }
        }),
        1 => hashes().prop_map(|token| Command::RevokeJoinToken { token }),
        4 => (hashes(), specs(), any::<bool>())
            .prop_map(|(token_hash, spec, learner)| Command::AdmitMember { token: token_hash, spec, public_key: Vec::new(), learner }),
        2 => (0..6_u64, specs()).prop_map(|(id, spec)| Command::UpdateMember { id, spec }),
        4 => (0..6_u64, select(vec![MemberStanding::Eligible, MemberStanding::Learner, MemberStanding::Leaving]))
            .prop_map(|(id, standing)| Command::SetStanding { id, standing }),
        2 => (0..6_u64).prop_map(|id| Command::ForgetMember { id }),
        2 => (0..9_u8, prop_oneof![0..40_u64, any::<u64>()], preconditions()).prop_map(|(voters, audit, precondition)| {
            let settings = Settings { voters, learner_expiry_ms: 0, audit_entries_max: audit };
            Command::PutSettings { settings, precondition }
        }),
        2 => (select(vec![0, 29_999, 30_000, u64::MAX]), preconditions()).prop_map(|(voter_timeout_ms, precondition)| {
            Command::PutSettingsWithTimeout { settings: Settings::default(), voter_timeout_ms, precondition }
        }),
        1 => (0..9_u8, preconditions()).prop_map(|(zones, precondition)| Command::PutSettingsWithZones {
            settings: Settings::default(),
            voter_timeout_ms: 0,
            profile: <_>::default(),
            leader_zones: (0..zones).map(|zone| zone.to_string()).collect(),
            precondition,
        }),
        2 => (0..6_u64, 0..6_u64).prop_map(|(from, to)| Command::MoveVote { from, to }),
        3 => (prop_oneof![names(), Just(name("root"))], hashes(), walls(), any::<bool>(), preconditions()).prop_map(
            |(name, sha256, not_after, revoke_earlier, precondition)| {
                let certificate = machine::operator::OperatorCertificate { sha256, not_after };
                Command::ReissueOperator { name, certificate, revoke_earlier, precondition }
            }),
        3 => (prop_oneof![names(), Just(name("root"))], select(Role::ALL.to_vec()), preconditions()).prop_map(
            |(name, role, precondition)| {
                Command::SetOperatorRole { allowed_roles: [name.clone()].into(), name, role, precondition }
            }),
        1 => prop_oneof![0..4_u32, any::<u32>()].prop_map(|level| Command::RaiseFeatureLevel { level }),
        3 => (hashes(), labels())
            .prop_map(|(sha256, certificate_pem)| Command::AddAuthority { sha256, certificate_pem }),
        3 => (hashes(), select(vec![Phase::Incoming, Phase::Active, Phase::Retiring]))
            .prop_map(|(sha256, phase)| Command::SetAuthorityPhase { sha256, phase }),
        2 => hashes().prop_map(|sha256| Command::RemoveAuthority { sha256 }),
        4 => (names(), select(vec!["x", "y"]), collection::vec(0..4_u8, 0..2)).prop_map(|(issuer, source, keys)| {
            Command::PutKeySet { issuer, source: source.into(), keys: keys.into() }
        }),
        5 => (revoked(), option::of(walls()), option::of(walls()))
            .prop_map(|(what, issued_before, ends)| Command::Revoke { what, issued_before, ends }),
        4 => (names(), hashes(), preconditions()).prop_map(|(name, sealed, precondition)| {
            Command::SetSecret { name, key: [0; 16], sealed: sealed.as_slice().into(), precondition }
        }),
        2 => (names(), 0..40_u64, preconditions()).prop_map(|(name, validated_against, precondition)| {
            Command::DeleteSecret { name, validated_against, precondition }
        }),
        4 => (names(), option::of(select(vec!["/a", "/a/b", "/"])))
            .prop_map(|(route, path)| Command::PurgeCache { route, path: path.map(Into::into) }),
        2 => bucket_ids().prop_map(|bucket| Command::ForgiveUnconfirmed { bucket, subject: "anna".to_owned() }),
        1 => bucket_ids().prop_map(|id| Command::ForgiveSubjects { limit: id.limit, subjects: vec![id.subject; 2] }),
        12 => (bucket_ids(), option::weighted(0.2, names()), adjustments()).prop_map(|(bucket, consumer, action)| {
            Command::AdjustLimit(Box::new(LimitAdjustment { bucket, subject: "anna".to_owned(), consumer, action }))
        }),
        2 => (0..3_u64, prop_oneof![-3..3_i64, any::<i64>()], labels()).prop_map(|(record, by, id)| {
            Command::CorrectUsage(Box::new(machine::usage_ledger::UsageCorrection { record, by, id, reason: String::new() }))
        }),
        2 => (0..60_u64).prop_map(|id| Command::LiftSuspension { id }),
        3 => (names(), hashes(), preconditions()).prop_map(|(name, bytes, precondition)| {
            Command::PutNote { name, bytes: bytes.as_slice().into(), precondition }
        }),
        3 => (names(), select(Role::ALL.to_vec()), hashes(), walls()).prop_map(
            |(name, role, certificate_sha256, not_after)| Command::LogInOperator {
                name, role, certificate_sha256, not_after,
            }),
        4 => (names(), 0..40_u64).prop_map(|(route, revision)| {
            let evidence = SplitEvidence { upstream: route.clone(), requests: 3, failed: 2, late: 0 };
            Command::ReturnSplit { route, revision, evidence }
        }),
        1 => Just(Command::Nothing),
        12 => prop_oneof![3 => team_commands(), 2 => key_edits()],
        2 => (key_ids(), hashes()).prop_map(|(id, hash)| Command::IssueCanary { id, hash: SecretHash(hash) }),
        2 => key_ids().prop_map(|id| Command::RevokeCanary { id }),
        2 => (0..4_u64, 0..4_u32).prop_map(|(node, number)| Command::EndTenancy { node, number }),
        4 => (prop_oneof![names(), Just(name("root"))], hashes(), hashes(), walls()).prop_map(
            |(name, used, certificate_sha256, not_after)| Command::RenewOperator { name, used, certificate_sha256, not_after }),
    ]
}

fn key_edits() -> impl Strategy<Value = Command> {
    let pauses = || select(vec![KeyPause::Provisioner, KeyPause::Operator]);
    prop_oneof![
        (key_ids(), option::of(pauses()), preconditions()).prop_map(|(id, pause, precondition)| Command::SetKeyPause {
            id,
            pause,
            precondition
        }),
        (key_ids(), option::of(labels()), option::of(collection::btree_set(scopes(), 0..3)), preconditions())
            .prop_map(|(id, label, scopes, precondition)| Command::UpdateKey { id, label, scopes, precondition }),
        (collection::vec(imported_keys(), 0..3), collection::btree_map(key_ids(), pauses(), 0..4))
            .prop_map(|(keys, pauses)| Command::ImportKeysWithPauses { keys, pauses }),
    ]
}

fn team_commands() -> impl Strategy<Value = Command> {
    use machine::manual_suspension::{NewSuspension, SuspensionTarget};
    let roles = || select(Role::ALL.to_vec());
    let operators = || {
        (names(), roles(), names(), hashes(), walls()).prop_map(|(name, role, team, sha256, not_after)| {
            let certificate = machine::operator::OperatorCertificate { sha256, not_after };
            machine::team::TeamOperator { name, role, team, certificate }
        })
    };
    let networks = any::<u8>().prop_map(|bits| SuspensionTarget::Network { bits, first: [7; 16] });
    let callers = prop_oneof![names().prop_map(SuspensionTarget::Consumer), networks];
    prop_oneof![
        operators().prop_map(Command::CreateTeamOperator),
        operators().prop_map(Command::LogInTeamOperator),
        (0..3_u8, any::<bool>(), operators()).prop_map(|(user, has_team, operator)| {
            use machine::operator::subjects::{LoginSubject, SubjectLogin};
            let machine::team::TeamOperator { name, role, team, certificate } = operator;
            let (subject, team) = (LoginSubject([user; 32]), has_team.then_some(team));
            Command::LogInSubject(SubjectLogin { subject, name, role, team, certificate })
        }),
        prop_oneof![
            names().prop_map(|name| Command::ReleaseOperator { name }),
            names().prop_map(|name| Command::ReleaseConsumer { name }),
            revoked().prop_map(Command::AcceptUndatedTokens),
            (1..4_u64, 0..4_u64, proptest::collection::vec((names(), 0..3_u16), 0..3)).prop_map(
                |(id, follows, sets)| {
                    let set = |(name, count)| (name, (0..count).map(|port| ([10, 0, 0, 1], port).into()).collect());
                    let sets = sets.into_iter().map(set).collect();
                    Command::ReportAddresses(machine::address_set::AddressReport { id, follows, sets })
                }
            ),
        ],
        (names(), roles(), option::of(names()), preconditions())
            .prop_map(|(name, role, team, precondition)| Command::MoveOperator { name, role, team, precondition }),
        (names(), preconditions()).prop_map(|(name, precondition)| Command::EraseConsumer { name, precondition }),
        (callers, durations(), labels()).prop_map(|(who, lasts_ms, reason)| Command::Suspend(NewSuspension {
            who,
            lasts_ms,
            reason
        })),
        collection::vec((key_ids(), any::<u32>()), 0..3).prop_map(Command::RecordKeyUses),
    ]
}

fn revoked() -> impl Strategy<Value = Revoked> {
    let text = || select(vec!["a", "b"]).prop_map(Arc::<str>::from);
    prop_oneof![
        text().prop_map(|issuer| Revoked::Issuer { issuer }),
        (text(), text()).prop_map(|(issuer, subject)| Revoked::Subject { issuer, subject }),
        (text(), text()).prop_map(|(issuer, id)| Revoked::Token { issuer, id }),
        hashes().prop_map(Revoked::Certificate),
    ]
}

fn adjustments() -> impl Strategy<Value = AdjustmentAction> {
    prop_oneof![
        (rules(), option::of(durations())).prop_map(|(rule, lasts_ms)| AdjustmentAction::Override {
            rule,
            text: String::new(),
            lasts_ms
        }),
        Just(AdjustmentAction::RemoveOverride),
        (prop_oneof![9 => 0..9_u64, 1 => any::<u64>()], option::of(labels()))
            .prop_map(|(amount, id)| AdjustmentAction::Grant { amount, id }),
        Just(AdjustmentAction::Reset),
        (0..9_u64, option::of(labels())).prop_map(|(amount, id)| AdjustmentAction::Credit { amount, id }),
        labels().prop_map(|id| AdjustmentAction::TakeBack { id }),
    ]
}

fn changes() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (names(), rules(), option::of(names()), any::<u128>(), 0..3_u8).prop_map(|(name, rule, attribute, thresholds, windows_kept)| {
            let plans = LimitPlans {
                rules: [(name.clone(), rule.unlimited())].into(),
                plan_attribute: attribute.clone(),
                day_attribute: attribute,
                consumer_part: Some(ConsumerPart::Name(0)),
                thresholds,
                windows_kept,
            };
            Change::PutPlannedLimit { name, bytes: [9].as_slice().into(), rule, plans: plans.into() }
        }),
        3 => (names(), collection::vec(0..4_u8, 0..2), rules())
            .prop_map(|(name, bytes, rule)| Change::PutLimit { name, bytes: bytes.into(), rule }),
        2 => (names(), collection::vec(0..4_u8, 0..2), rules(), durations())
            .prop_map(|(name, bytes, rule, lasts_ms)| Change::PutSuspension { name, bytes: bytes.into(), rule, lasts_ms }),
        3 => (names(), rules(), durations(), any::<[bool; 2]>(), option::of(0..3_u32)).prop_map(
            |(name, rule, lasts_ms, [is_shadow, notifies], suspended_max)| {
                let options = machine::suspension::SuspensionOptions { is_shadow, notifies, suspended_max };
                Change::PutSuspensionWithOptions { name, bytes: [].into(), rule, lasts_ms, options }
            }),
        4 => (select(Kind::ALL.to_vec()), names(), collection::vec(0..4_u8, 0..2)).prop_map(|(kind, name, bytes)| {
            Change::PutDocument { kind, name, bytes: bytes.into() }
        }),
        1 => (select(Kind::ALL.to_vec()), names()).prop_map(|(kind, name)| Change::DeleteDocument { kind, name }),
        6 => (names(), collection::btree_set(names(), 0..2), collection::btree_map(names(), labels(), 0..2))
            .prop_map(|(name, roles, attributes)| Change::PutConsumer { name, spec: ConsumerSpec { roles, attributes, ..ConsumerSpec::default() } }),
        1 => names().prop_map(|name| Change::DeleteConsumer { name }),
    ]
}

/// Rules with small numbers, so that limits are reached.
fn rules() -> impl Strategy<Value = Rule> {
    let windows = vec![Window::Minute, Window::Hour, Window::Day, Window::Week, Window::Month];
    let tokens = || prop_oneof![40 => 1..12_u64, 1 => Just(0), 1 => any::<u64>()];
    prop_oneof![
        (tokens(), prop_oneof![20 => 1_000..2_000_000_u64, 1 => any::<u64>()], tokens())
            .prop_map(|(tokens, period_us, burst)| Rule::Rate(Rate { tokens, period_us, burst })),
        (tokens(), select(windows)).prop_map(|(amount, window)| Rule::Quota(Quota { amount, window })),
        tokens().prop_map(Rule::InFlight),
    ]
}

fn imported_keys() -> impl Strategy<Value = ImportedKey> {
    (key_ids(), names(), collection::btree_set(scopes(), 0..2), hashes(), option::of(walls())).prop_map(
        |(id, consumer, scopes, hash, not_after)| ImportedKey {
            id,
            consumer,
            label: None,
            scopes,
            hash: SecretHash(hash),
            not_after,
        },
    )
}

fn specs() -> impl Strategy<Value = MemberSpec> {
    (names(), prop_oneof![9 => labels(), 1 => Just("x".repeat(300))], 0..4_u32).prop_map(
        |(name, text, feature_level_max)| MemberSpec { name, zone: Some(text), feature_level_max, ..first().member },
    )
}

fn scopes() -> impl Strategy<Value = machine::key::KeyScope> {
    select(vec!["a", "b", "c", "d:e"]).prop_map(|text| machine::key::KeyScope::new(text).unwrap())
}

fn names() -> impl Strategy<Value = Name> {
    select(vec!["a", "b", "c", "d"]).prop_map(name)
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn labels() -> impl Strategy<Value = String> {
    prop_oneof![20 => select(vec![String::new(), "x".to_owned()]), 1 => Just("x".repeat(2000))]
}

fn key_ids() -> impl Strategy<Value = KeyId> {
    (0..8_u8).prop_map(|number| KeyId([number; 10]))
}

fn hashes() -> impl Strategy<Value = [u8; 32]> {
    (0..8_u8).prop_map(hash)
}

fn hash(number: u8) -> [u8; 32] {
    [number; 32]
}

fn walls() -> impl Strategy<Value = Wall> {
    prop_oneof![8 => START..START + 4 * DAY, 1 => Just(0), 1 => Just(u64::MAX)].prop_map(Wall)
}

fn durations() -> impl Strategy<Value = u64> {
    prop_oneof![2 => Just(0), 8 => 0..3 * DAY, 1 => Just(u64::MAX)]
}

fn preconditions() -> impl Strategy<Value = Precondition> {
    prop_oneof![3 => Just(Precondition::Any), 1 => (0..30_u64).prop_map(Precondition::Revision)]
}
