//! One value of each variant that is ever written. Neighbouring fields all have different values.

use machine::{
    Actor, Command, Entry, Name, Outcome, Proposal, ProposalRejection, Record, RecordKey, RequestId,
    allowance::{
        Acquire, AcquireReply, AcquireSession, BucketId, DeniedBucket, Grant, Part, Recall, Refill, ShareGrant,
        Tenancy, Want,
    },
    audit::AuditEntry,
    authority::{Authority, Phase},
    bucket::{Allowance, AllowanceUse, Bucket, BucketReport, Limit, Share, Terms},
    command::{Initialize, Precondition, Restore},
    consumer::{Consumer, ConsumerSpec},
    history::ReplacedResources,
    isolation::LocalUse,
    key::{ImportedKey, Key, KeyFields, KeyId, KeyOrigin, Secret, SecretHash},
    key_set::StoredKeySet,
    limit::{Quota, Rate, Rule, Window},
    member::{Member, MemberSpec, MemberStanding},
    note::StoredNote,
    operator::{Operator, OperatorCertificate, Role},
    outcome::{Field, ObjectKind},
    purge::RoutePurges,
    record::{ClusterRecord, LedgerRecord},
    request::Remembered,
    resource::{Change, Document, Kind},
    revocation::{Revocation, Revoked},
    secret::StoredSecret,
    settings::Settings,
    split_return::SplitEvidence,
    stage::StagedPart,
    suspension::{Suspended, Suspension, SuspensionRule},
    time::{At, Tick, Wall},
    token::{StoredJoinToken, TokenSpec},
};
use std::{collections::BTreeSet, sync::Arc};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn scopes(texts: &[&str]) -> BTreeSet<machine::key::KeyScope> {
    texts.iter().map(|text| machine::key::KeyScope::new(text).unwrap()).collect()
}

fn hash(byte: u8) -> SecretHash {
    SecretHash([byte; 32])
}

fn at() -> At {
    At { tick: Tick(1_234_567), wall: Wall(1_700_000_000_123) }
}

fn request() -> RequestId {
    RequestId { issued: Wall(1_700_000_000_001), random: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff }
}

fn settings() -> Settings {
    Settings { voters: 5, learner_expiry_ms: 86_400_000, audit_entries_max: 1000 }
}

fn spec() -> MemberSpec {
    MemberSpec {
        name: name("n2"),
        address: "n2.example:7400".to_owned(),
        gateway_address: "n2.example:8080".to_owned(),
        gateway_tls_address: "n2.example:8443".to_owned(),
        ops_address: "n2.example:9400".to_owned(),
        zone: Some("east".to_owned()),
        version: "0.1.0".to_owned(),
        feature_level_max: 1,
    }
}

pub(crate) fn entry() -> Entry {
    let of = |command| Proposal { request: request(), actor: Actor::Operator(name("root")), command };
    // The commands that existed when the entry was frozen. Each later command has its own file.
    let proposals = commands().into_iter().take(23).map(of).collect();
    Entry { at: at(), terms: Terms { ttl_us: 2_000_001, margin_us: 1_001 }, proposals, acquires: vec![acquire()] }
}

fn bucket_id(limit: &str) -> BucketId {
    BucketId { limit: name(limit), subject: b"acme".as_slice().into() }
}

fn acquire() -> Acquire {
    let part = |limit, cost| Part { bucket: bucket_id(limit), cost };
    Acquire {
        node: 3,
        incarnation: 0x0123_4567_89ab_cdef,
        request: 301,
        reports: vec![
            (bucket_id("burst"), BucketReport::Used { allowance: 70_001, spent: 302 }),
            (bucket_id("plan"), BucketReport::Closed { allowance: 70_002, spent: 303 }),
        ],
        wants: vec![Want { parts: vec![part("burst", 2), part("plan", 3)], waiting: 4, ahead: 305 }],
    }
}

fn rate() -> Rule {
    Rule::Rate(Rate { tokens: 100, period_us: 1_000_000, burst: 200 })
}

pub(crate) fn rules() -> Vec<Rule> {
    vec![rate(), Rule::Quota(Quota { amount: 10_000, window: Window::Day })]
}

pub(crate) fn windows() -> Vec<Window> {
    vec![Window::Minute, Window::Hour, Window::Day, Window::Month]
}

/// The reply to a node's acquire request.
pub(crate) fn answer() -> AcquireReply {
    AcquireReply {
        grants: vec![Grant {
            bucket: bucket_id("burst"),
            allowance: 70_003,
            amount: 306,
            ttl_us: 2_000_002,
            left: 70_005,
        }],
        denied: vec![DeniedBucket { bucket: bucket_id("plan"), due_us: 307_000 }],
        ..AcquireReply::default()
    }
}

fn share() -> Share {
    Share {
        id: 70_006,
        node: 308,
        request: 309,
        generation: 310,
        ends: Tick(3_234_569),
        tenancy: 311,
        burst: 313,
        level: 312,
        one_of: 3,
    }
}

/// The share grants that accompany that reply.
pub(crate) fn share_grants() -> Vec<ShareGrant> {
    let grant = |refill| ShareGrant {
        bucket: bucket_id("burst"),
        share: 70_006,
        tenancy: 311,
        generation: 310,
        burst: 313,
        level: 312,
        refill,
        left: 70_007,
    };
    vec![grant(Refill::Rate { tokens: 314, period_us: 3_000_000 }), grant(Refill::Never { ttl_us: 2_000_003 })]
}

/// The leader's recall of a share.
pub(crate) fn recall() -> Recall {
    Recall { node: 308, bucket: bucket_id("burst"), share: 70_006 }
}

/// A bucket whose rule has been changed, with outstanding allowances.
pub(super) fn bucket(rule: Rule) -> Bucket {
    let limit = Limit { rule, generation: 5, changed: Tick(1_000_000), spent_until: Wall(0) };
    let mut bucket = Bucket::full(&limit, at());
    let allowance = Allowance {
        node: 3,
        incarnation: 0x0123_4567_89ab_cdef,
        request: 301,
        granted: 40,
        spent: 0,
        ttl_us: 2_000_001,
        expires: Tick(3_234_568),
        expired: false,
    };
    bucket.grant(70_001, allowance.clone());
    bucket.grant(70_002, Allowance { node: 4, request: 302, granted: 30, ..allowance });
    bucket.book(3, 0x0123_4567_89ab_cdef, AllowanceUse { allowance: 70_001, spent: 7, is_closed: false });
    bucket.refill(&limit, At { tick: Tick(1_235_678), ..at() });
    bucket
}

pub(crate) fn actors() -> Vec<Actor> {
    vec![Actor::Operator(name("root")), Actor::Node(300), Actor::Bootstrap]
}

pub(crate) fn preconditions() -> Vec<Precondition> {
    vec![Precondition::Any, Precondition::Revision(70_000)]
}

fn first() -> Initialize {
    Initialize {
        cluster: [0xc1; 16],
        feature_level: 1,
        settings: settings(),
        authority_sha256: [0xa0; 32],
        authority_pem: "-----BEGIN CERTIFICATE-----".to_owned(),
        member: spec(),
        public_key: vec![0x30, 1, 2],
        operator: name("root"),
        operator_certificate_sha256: [0x0e; 32],
        operator_not_after: Wall(1_800_000_000_000),
        join_token: TokenSpec {
            public_key: [0x70; 32],
            reply_key: [0x74; 32],
            learner: true,
            not_after: Wall(1_700_003_600_000),
        },
    }
}

fn pool_token() -> TokenSpec {
    TokenSpec { public_key: [0x75; 32], reply_key: [0x76; 32], learner: true, not_after: Wall(1_700_003_600_002) }
}

pub(crate) fn commands() -> Vec<Command> {
    let any = Precondition::Any;
    vec![
        Command::Initialize(Box::new(first())),
        Command::ApplyResources { validated_against: 41, changes: changes() },
        Command::SetConsumerEnabled { name: name("acme"), enabled: true, precondition: Precondition::Revision(42) },
        Command::CreateKey {
            id: KeyId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
            consumer: name("acme"),
            label: Some("nightly job".to_owned()),
            scopes: scopes(&["read", "write"]),
            hash: hash(0x11),
            not_after: Some(Wall(1_707_776_000_000)),
        },
        Command::RotateKey {
            id: KeyId([2; 10]),
            hash: hash(0x12),
            overlap_ms: 604_800_000,
            not_after: None,
            precondition: any,
        },
        Command::RevokeKey { id: KeyId([3; 10]), precondition: Precondition::Revision(43) },
        Command::ImportKeys(vec![ImportedKey {
            id: KeyId([4; 10]),
            consumer: name("umbrella"),
            label: None,
            scopes: scopes(&["read"]),
            hash: hash(0x14),
            not_after: Some(Wall(1_800_000_000_001)),
        }]),
        Command::CreateOperator {
            name: name("ada"),
            role: Role::Operator,
            certificate_sha256: [0x0f; 32],
            not_after: Wall(1_800_000_000_002),
        },
        Command::RevokeOperator { name: name("bob") },
        Command::CreateJoinToken(TokenSpec {
            public_key: [0x71; 32],
            reply_key: [0x74; 32],
            learner: true,
            not_after: Wall(1_700_003_600_001),
        }),
        Command::AdmitMember { token: [0x72; 32], spec: spec(), public_key: vec![0x30, 3, 4], learner: true },
        Command::UpdateMember { id: 2, spec: MemberSpec { zone: None, ..spec() } },
        Command::SetStanding { id: 3, standing: MemberStanding::Leaving },
        Command::ForgetMember { id: 4 },
        Command::PutSettings { settings: settings(), precondition: Precondition::Revision(44) },
        Command::RaiseFeatureLevel { level: 2 },
        Command::AddAuthority { sha256: [0xa1; 32], certificate_pem: "pem".to_owned() },
        Command::SetAuthorityPhase { sha256: [0xa2; 32], phase: Phase::Active },
        Command::RemoveAuthority { sha256: [0xa3; 32] },
        Command::Nothing,
        Command::StageChanges { stage: 0x5747, part: 1, changes: changes() },
        Command::ApplyStaged { validated_against: 41, stage: 0x5747, parts: 2 },
        Command::Restore(Box::new(Restore { first: first(), quotas_are_spent: true })),
        Command::PutKeySet {
            issuer: name("corp"),
            source: "https://id.example".into(),
            keys: b"{\"keys\":[]}".as_slice().into(),
        },
        Command::Revoke {
            what: Revoked::Subject { issuer: "https://id.example".into(), subject: "alice".into() },
            issued_before: Some(Wall(1_700_000_000_010)),
            ends: Some(Wall(1_700_000_000_011)),
        },
        Command::EndTenancy { node: 300, number: 301 },
        Command::RenewOperator {
            name: name("ada"),
            used: [0x0f; 32],
            certificate_sha256: [0x10; 32],
            not_after: Wall(1_800_000_000_003),
        },
        Command::SetSecret {
            name: name("orders"),
            key: [0x5e; 16],
            sealed: b"cipher text".as_slice().into(),
            precondition: any,
        },
        Command::DeleteSecret { name: name("orders"), validated_against: 45, precondition: any },
        Command::PurgeCache { route: name("orders"), path: Some("/orders/7".into()) },
        Command::LiftSuspension { id: 46 },
        Command::CreatePassword {
            id: KeyId([5; 10]),
            consumer: name("acme"),
            user: "till-7".to_owned(),
            scopes: scopes(&["read"]),
            hash: hash(0x15),
            not_after: Some(Wall(1_800_000_000_004)),
        },
        Command::PutNote { name: name("key-notices"), bytes: b"{}".as_slice().into(), precondition: any },
        Command::LogInOperator {
            name: name("ada@example.com"),
            role: Role::Security,
            certificate_sha256: [0x16; 32],
            not_after: Wall(1_800_000_000_005),
        },
        Command::ReturnSplit {
            route: name("orders"),
            revision: 47,
            evidence: SplitEvidence { upstream: name("orders-next"), requests: 1_000, failed: 300, late: 301 },
        },
        Command::CreatePoolToken { spec: pool_token(), nodes_max: 302 },
        Command::RevokeJoinToken { token: [0x75; 32] },
        Command::IssueCanary { id: KeyId([0x76; 10]), hash: SecretHash([0x77; 32]) },
        Command::RevokeCanary { id: KeyId([0x76; 10]) },
        Command::RemoveMember { id: 3, key_holders: [1, 302].into() },
        Command::BookLocalUse(vec![LocalUse { bucket: bucket_id("l"), window_end: Wall(7), used: 8, unconfirmed: 9 }]),
        Command::RecordServeIsolated { began: Wall(80), ended: Wall(81) },
        Command::ForgiveUnconfirmed { bucket: bucket_id("plan"), subject: "anna".to_owned() },
    ]
}

pub(crate) fn changes() -> Vec<Change> {
    let spec = ConsumerSpec {
        roles: ["reader", "writer"].map(name).into(),
        attributes: [(name("env"), "prod".to_owned())].into_iter().collect(),
        certificates: ["dns:acme.example".to_owned()].into(),
    };
    vec![
        Change::PutDocument { kind: Kind::Route, name: name("orders"), bytes: b"{}".as_slice().into() },
        Change::DeleteDocument { kind: Kind::Upstream, name: name("old") },
        Change::PutConsumer { name: name("acme"), spec },
        Change::DeleteConsumer { name: name("umbrella") },
        Change::PutLimit { name: name("burst"), bytes: b"{\"per\":\"key\"}".as_slice().into(), rule: rate() },
    ]
}

/// The list from `changes`, plus the variants added after the files that embed that list were frozen.
pub(crate) fn later_changes() -> Vec<Change> {
    let suspension = Change::PutSuspension {
        name: name("guessers"),
        bytes: b"{\"per\":\"ip\"}".as_slice().into(),
        rule: rate(),
        lasts_ms: 600_001,
    };
    changes().into_iter().chain([suspension]).collect()
}

pub(crate) fn suspended() -> Vec<Suspended> {
    vec![
        Suspended::Ipv4([192, 0, 2, 1]),
        Suspended::Ipv6Network([0x20, 1, 0xd, 0xb8, 0, 1, 0, 2]),
        Suspended::Key(KeyId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])),
        Suspended::Consumer(name("acme")),
        Suspended::Subject("corp/alice".into()),
        Suspended::Credential([0x5a; 16]),
    ]
}

pub(crate) fn revoked() -> Vec<Revoked> {
    let issuer: Arc<str> = "https://id.example".into();
    vec![
        Revoked::Issuer { issuer: issuer.clone() },
        Revoked::Subject { issuer: issuer.clone(), subject: "alice".into() },
        Revoked::Token { issuer, id: "4711".into() },
        Revoked::Certificate([0xce; 32]),
    ]
}

pub(crate) fn outcomes() -> Vec<Outcome> {
    vec![
        Outcome::Done { revision: 300 },
        Outcome::Admitted { revision: 301, id: 7 },
        Outcome::Refused(ProposalRejection::TokenUsed { by: 8 }),
    ]
}

pub(crate) fn refusals() -> Vec<ProposalRejection> {
    vec![
        ProposalRejection::NotFound { object: ObjectKind::Consumer, name: "acme".to_owned() },
        ProposalRejection::AlreadyExists { object: ObjectKind::Key, name: "aaaaaaaaaaaaaaaa".to_owned() },
        ProposalRejection::Conflict { object: ObjectKind::Resources, expected: 4, actual: 5 },
        ProposalRejection::CapReached { object: ObjectKind::JoinToken, cap: 1000 },
        ProposalRejection::OutOfBounds { what: Field::Labels, max: 64 },
        ProposalRejection::KeyRevoked,
        ProposalRejection::TokenUnknown,
        ProposalRejection::TokenUsed { by: 3 },
        ProposalRejection::TokenExpired,
        ProposalRejection::NotPermitted { needed: Role::Admin },
        ProposalRejection::LastAdmin { name: name("root") },
        ProposalRejection::MemberLeaving { id: 2 },
        ProposalRejection::RequestOutdated,
        ProposalRejection::AlreadyInitialized,
        ProposalRejection::NotInitialized,
        ProposalRejection::FeatureLevel { level: 3, node: 2, supported: 1 },
        ProposalRejection::NeedsFeatureLevel { needed: 2 },
        ProposalRejection::AuthorityPhase,
        ProposalRejection::MemberNotLeaving { id: 5 },
        ProposalRejection::LastEligible { id: 6 },
        ProposalRejection::LimitWithoutRule { name: name("burst") },
        ProposalRejection::PoolFull { nodes_max: 302 },
        ProposalRejection::KeyHoldersLeft { id: 3 },
    ]
}

pub(crate) fn nouns() -> Vec<ObjectKind> {
    vec![
        ObjectKind::Consumer,
        ObjectKind::Key,
        ObjectKind::Document(Kind::Policy),
        ObjectKind::Resources,
        ObjectKind::Operator,
        ObjectKind::Member,
        ObjectKind::JoinToken,
        ObjectKind::Authority,
        ObjectKind::Settings,
        ObjectKind::Request,
        ObjectKind::Revocation,
        ObjectKind::Secret,
        ObjectKind::Suspension,
        ObjectKind::Note,
    ]
}

pub(crate) fn fields() -> Vec<Field> {
    vec![
        Field::DocumentBytes,
        Field::ApplyBytes,
        Field::Changes,
        Field::ImportedKeys,
        Field::Labels,
        Field::LabelBytes,
        Field::MemberText,
        Field::CertificateBytes,
        Field::Voters,
        Field::AuditEntries,
        Field::FeatureLevel,
        Field::LimitTokens,
        Field::LimitPeriod,
        Field::LimitBurst,
        Field::LimitAmount,
        Field::PublicKeyBytes,
        Field::KeySetBytes,
        Field::KeySetSourceBytes,
        Field::RevokedTextBytes,
        Field::IssuedBefore,
        Field::SecretBytes,
        Field::SuspensionMs,
        Field::NoteBytes,
    ]
}

pub(crate) fn kinds() -> Vec<Kind> {
    let first = [Kind::Defaults, Kind::Upstream, Kind::Route, Kind::Policy, Kind::Limit, Kind::Issuer];
    first.into_iter().chain([Kind::Schema, Kind::Api, Kind::Suspension, Kind::Certificate]).collect()
}

pub(crate) fn roles() -> Vec<Role> {
    vec![Role::Viewer, Role::Operator, Role::Admin, Role::Security]
}

pub(crate) fn standings() -> Vec<MemberStanding> {
    vec![MemberStanding::Eligible, MemberStanding::Learner, MemberStanding::Leaving]
}

pub(crate) fn phases() -> Vec<Phase> {
    vec![Phase::Incoming, Phase::Active, Phase::Retiring]
}

pub(crate) fn key_origins() -> Vec<KeyOrigin> {
    vec![KeyOrigin::Issued, KeyOrigin::Imported, KeyOrigin::Password]
}

pub(crate) fn record_keys() -> Vec<RecordKey> {
    vec![
        RecordKey::Cluster,
        RecordKey::Consumer(name("acme")),
        RecordKey::Key(KeyId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])),
        RecordKey::Document(Kind::Route, name("orders")),
        RecordKey::Operator(name("root")),
        RecordKey::Member(300),
        RecordKey::JoinToken([0x70; 32]),
        RecordKey::Authority([0xa0; 32]),
        RecordKey::Audit(70_000),
        RecordKey::Request(request()),
        RecordKey::Limit(name("burst")),
        RecordKey::Bucket(bucket_id("burst")),
        RecordKey::NodeSession(300),
        RecordKey::Ledger,
        RecordKey::Staged(1),
        RecordKey::KeySet(name("corp")),
        RecordKey::Revocation(Revoked::Token { issuer: "https://id.example".into(), id: "4711".into() }),
        RecordKey::Tenancy(300),
        RecordKey::Secret(name("orders")),
        RecordKey::Purges(name("orders")),
        RecordKey::SuspensionRule(name("guessers")),
        RecordKey::Suspension(Suspended::Ipv4([192, 0, 2, 1])),
        RecordKey::Note(name("key-notices")),
        RecordKey::SplitReturn(name("orders")),
        RecordKey::Replaced(302),
        RecordKey::Canary,
    ]
}

pub(crate) fn records() -> Vec<Record> {
    vec![
        Record::Cluster(ClusterRecord {
            at: at(),
            cluster: [0xc1; 16],
            revision: 300,
            resources_revision: 299,
            feature_level: 1,
            settings: settings(),
            settings_revision: 298,
            next_member: 4,
            next_audit: 297,
        }),
        Record::Consumer(Arc::new(Consumer {
            name: name("acme"),
            roles: [name("reader")].into(),
            attributes: [(name("env"), "prod".to_owned())].into(),
            certificates: ["uri:spiffe://prod/acme".to_owned()].into(),
            enabled: true,
            revision: 296,
        })),
        Record::Key(Key::from(KeyFields {
            id: KeyId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
            consumer: name("acme"),
            label: Some("nightly".into()),
            scopes: Some(Arc::new(scopes(&["read"]))),
            origin: KeyOrigin::Imported,
            current: Secret { hash: hash(0x21), not_after: None },
            previous: Some(Box::new(Secret { hash: hash(0x22), not_after: Some(Wall(1_700_000_000_002)) })),
            created_at: Wall(1_700_000_000_003),
            revoked_at: Some(Wall(1_700_000_000_004)),
            revision: 295,
        })),
        Record::Document(Document { bytes: b"{\"a\":1}".as_slice().into(), revision: 294 }),
        Record::Operator(Arc::new(Operator {
            name: name("root"),
            role: Role::Admin,
            certificate_sha256: [0x0e; 32],
            not_after: Wall(1_800_000_000_000),
            created_at: Wall(1_700_000_000_005),
            revoked_at: Some(Wall(1_700_000_000_006)),
            revision: 293,
            replaced: Vec::new(),
            logs_in: false,
        })),
        Record::Member(Arc::new(member())),
        Record::JoinToken(StoredJoinToken {
            spec: TokenSpec {
                public_key: [0x70; 32],
                reply_key: [0x73; 32],
                learner: true,
                not_after: Wall(1_700_003_600_000),
            },
            used_by: Some(2),
            pool_max: None,
        }),
        Record::Authority(Arc::new(Authority {
            sha256: [0xa0; 32],
            certificate_pem: "pem".to_owned(),
            phase: Phase::Retiring,
            added_at: Wall(1_700_000_000_008),
            revision: 291,
        })),
        Record::Audit(Arc::new(AuditEntry {
            at: Wall(1_700_000_000_009),
            actor: Actor::Node(2),
            action: "key.revoke".to_owned(),
            subject: "aebagbafaydqqcik".to_owned(),
            from_revision: Some(289),
            to_revision: 290,
            previous: None,
        })),
        Record::Request(Remembered { outcome: Outcome::Admitted { revision: 288, id: 2 }, index: 1_000_000 }),
        Record::Limit(Limit {
            rule: rate(),
            generation: 287,
            changed: Tick(1_234_566),
            spent_until: Wall(1_795_392_000_000),
        }),
        Record::Bucket(Arc::new(bucket(rate()))),
        Record::NodeSession(AcquireSession { incarnation: 0x0123_4567_89ab_cdef, request: 301 }),
        Record::Ledger(LedgerRecord { next_allowance: 70_004, swept: Some(bucket_id("plan")) }),
        Record::Staged(Arc::new(StagedPart { stage: 0x5747, at: at().wall, changes: changes() })),
        Record::KeySet(Arc::new(StoredKeySet {
            source: "https://id.example".into(),
            keys: b"{\"keys\":[]}".as_slice().into(),
            stored_at: Wall(1_700_000_000_012),
            revision: 286,
        })),
        Record::Revocation(Revocation {
            issued_before: Wall(1_700_000_000_013),
            kept_until: Wall(1_800_000_000_013),
            revoked_at: Wall(1_700_000_000_014),
            revision: 285,
        }),
        Record::Tenancy(Tenancy { number: 301, process: Some(0x0123_4567_89ab_cdef), request: 302 }),
        Record::SharedBucket(Arc::new(bucket(rate())), [share()].into_iter().collect()),
        Record::RenewedOperator(
            Arc::new(Operator {
                name: name("ada"),
                role: Role::Operator,
                certificate_sha256: [0x10; 32],
                not_after: Wall(1_800_000_000_003),
                created_at: Wall(1_700_000_000_005),
                revoked_at: None,
                revision: 284,
                replaced: Vec::new(),
                logs_in: false,
            }),
            vec![OperatorCertificate { sha256: [0x0f; 32], not_after: Wall(1_800_000_000_002) }],
        ),
        Record::Secret(Arc::new(StoredSecret {
            key: [0x5e; 16],
            sealed: b"cipher text".as_slice().into(),
            set_at: Wall(1_700_000_000_013),
            revision: 285,
        })),
        Record::Purges(Arc::new(RoutePurges { all: 286, paths: [("/orders/7".into(), 287)].into() })),
        Record::SuspensionRule(SuspensionRule { lasts_ms: 600_001, options: <_>::default() }),
        Record::Suspension(Suspension {
            id: 283,
            rule: name("guessers"),
            since: Wall(1_700_000_000_015),
            until: Wall(1_700_000_600_016),
            node: 302,
        }),
        Record::Note(Arc::new(StoredNote { bytes: b"{}".as_slice().into(), revision: 288 })),
        Record::LoggedInOperator(
            Arc::new(Operator {
                name: name("ada@example.com"),
                role: Role::Security,
                certificate_sha256: [0x17; 32],
                not_after: Wall(1_800_000_000_006),
                created_at: Wall(1_700_000_000_017),
                revoked_at: None,
                revision: 289,
                replaced: Vec::new(),
                logs_in: false,
            }),
            vec![OperatorCertificate { sha256: [0x18; 32], not_after: Wall(1_800_000_000_007) }],
        ),
        Record::SplitReturn(288),
        Record::ChainedAudit(
            Arc::new(AuditEntry {
                at: Wall(1_700_000_000_018),
                actor: Actor::Operator(name("ada")),
                action: "resources.apply".to_owned(),
                subject: "route/orders".to_owned(),
                from_revision: None,
                to_revision: 291,
                previous: None,
            }),
            [0xad; 32],
        ),
        Record::Replaced(Arc::new(ReplacedResources {
            at: Wall(1_700_000_000_019),
            documents: vec![
                (Kind::Route, name("orders"), Some(Document { bytes: b"{}".as_slice().into(), revision: 303 })),
                (Kind::Policy, name("readers"), None),
            ],
            consumers: vec![(name("acme"), None)],
            limits: vec![(name("plan"), None)],
            owners: Vec::new(),
        })),
        Record::PoolToken(StoredJoinToken { spec: pool_token(), used_by: None, pool_max: None }, 302),
        Record::PoolMember(Arc::new(Member { id: 303, ..member() }), [0x75; 32]),
        super::quota::record(),
    ]
}

fn member() -> Member {
    Member {
        id: 2,
        name: name("n2"),
        address: "n2.example:7400".to_owned(),
        gateway_address: "n2.example:8080".to_owned(),
        gateway_tls_address: "n2.example:8443".to_owned(),
        ops_address: "n2.example:9400".to_owned(),
        zone: Some("east".to_owned()),
        version: "0.1.0".to_owned(),
        feature_level_max: 1,
        standing: MemberStanding::Learner,
        public_key: vec![0x30, 5, 6],
        joined_at: Wall(1_700_000_000_007),
        revision: 292,
        pool: None,
    }
}
