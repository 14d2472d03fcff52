//! Buckets are put into a real state, and the reads of each call are counted.

use super::*;
use machine::{
    Actor, Command, FEATURE_LEVEL_MAX, Outcome, Proposal, RequestId, Tick, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    bucket::Allowance,
    command::Initialize,
    limit::{Quota, Rule, Window},
    member::MemberSpec,
    settings::Settings,
    token::TokenSpec,
};

/// Noon of a day.
const START: At = At { tick: Tick(1), wall: Wall(1_700_049_600_000) };
const HOUR_MS: u64 = 3_600_000;
const LIMIT: &str = "limits: {daily: {quota: 100/day, per: consumer, plans: {pro: {quota: 1000/day}}}}";

struct QuotaCluster {
    state: State,
    indexes: LowSubjectIndexes,
    at: At,
    entries: u64,
}

fn named(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn bucket_id(subject: &str) -> BucketId {
    BucketId { limit: named("daily"), subject: subject.as_bytes().into() }
}

impl QuotaCluster {
    /// A cluster in which this many subjects have each used 1 of 100.
    fn with(subjects: usize) -> Self {
        let mut cluster =
            Self { state: State::default(), indexes: LowSubjectIndexes::default(), at: START, entries: 0 };
        let none = String::new;
        let first = Initialize {
            cluster: [1; 16],
            feature_level: FEATURE_LEVEL_MAX,
            settings: Settings::default(),
            authority_sha256: [1; 32],
            authority_pem: none(),
            member: MemberSpec {
                name: named("n1"),
                address: none(),
                gateway_address: none(),
                gateway_tls_address: none(),
                ops_address: none(),
                zone: None,
                version: none(),
                feature_level_max: FEATURE_LEVEL_MAX,
            },
            public_key: Vec::new(),
            operator: named("root"),
            operator_certificate_sha256: [1; 32],
            operator_not_after: Wall(u64::MAX),
            join_token: TokenSpec { public_key: [1; 32], reply_key: [0; 32], learner: false, not_after: START.wall },
        };
        cluster.write(Actor::Bootstrap, Command::Initialize(Box::new(first)));
        cluster.apply(LIMIT);
        (0..subjects).for_each(|number| cluster.spend(&format!("c{number:06}"), 1));
        cluster
    }

    fn write(&mut self, actor: Actor, command: Command) {
        self.entries += 1;
        let request = RequestId { issued: self.at.wall, random: self.entries.into() };
        let applied = self.state.apply(self.entries, self.at, &Proposal { request, actor, command });
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
    }

    fn apply(&mut self, text: &str) {
        let plan = resources::plan(&self.state.registry, &resources::parse("file", text).unwrap(), false).unwrap();
        let command = Command::ApplyResources { validated_against: plan.validated_against, changes: plan.changes };
        self.write(Actor::Operator(named("root")), command);
    }

    fn spend(&mut self, subject: &str, used: u64) {
        let id = bucket_id(subject);
        let own = self.state.buckets.subject_limit(&self.state.registry, self.at.wall, &id).unwrap();
        self.state
            .buckets
            .buckets
            .insert(id, Arc::new(Bucket::resumed(&own.limit, self.at, used, 0, FEATURE_LEVEL_MAX)));
    }

    fn pass(&mut self, ms: u64) {
        self.at = At { tick: Tick(self.at.tick.0 + ms * 1_000), wall: self.at.wall.plus_ms(ms) };
    }

    fn page(&mut self, token: &str, reads_max: usize) -> RunningOutReply {
        let request = RunningOutRequest { name: "daily".to_owned(), page_token: token.to_owned(), page_size: 3 };
        self.indexes.page(&self.state, self.at, &request, reads_max).unwrap()
    }

    /// All pages, as `subject:left`.
    fn low(&mut self) -> String {
        let (mut token, mut rows) = (String::new(), Vec::new());
        loop {
            let page = self.page(&token, READS_MAX);
            assert_eq!(page.warnings, [""; 0]);
            rows.extend(page.subjects.iter().map(|low| format!("{}:{}", low.subject, low.left)));
            token = page.next_page_token;
            if token.is_empty() {
                return rows.join(" ");
            }
        }
    }
}

#[test]
fn a_call_reads_no_more_beside_100_000_subjects_than_beside_1_000() {
    let [few, many] = [1_000, 100_000].map(|subjects| {
        let mut cluster = QuotaCluster::with(subjects);
        [("z1", 100), ("a", 85), ("m", 99), ("b", 80), ("fine", 79)]
            .iter()
            .for_each(|(it, used)| cluster.spend(it, *used));
        assert_eq!(cluster.low(), "z1:0 m:1 a:15 b:20");
        cluster.spend("c000500", 100);
        let page = cluster.page("", READS_MAX);
        assert_eq!(page.subjects[0].subject, "c000500");
        page.examined
    });
    assert!(few == many && many < 10, "{few} {many}");
}

#[test]
fn a_call_that_reaches_its_bound_warns_and_the_next_one_continues() {
    let mut cluster = QuotaCluster::with(250);
    cluster.spend("z", 100);
    for _ in 0..2 {
        let page = cluster.page("", 100);
        assert!(page.subjects.is_empty() && page.warnings.len() == 1 && page.examined == 100, "{page:?}");
    }
    let page = cluster.page("", 100);
    assert!(page.subjects.len() == 1 && page.warnings.is_empty(), "{page:?}");

    // Even if too many buckets change between all calls, the scan gets to the last subject.
    cluster.spend("y", 100);
    let pages = [2, 3, 4].map(|used| {
        (0..250).for_each(|number| cluster.spend(&format!("c{number:06}"), used));
        cluster.page("", 100)
    });
    assert!(pages.iter().all(|page| page.warnings.len() == 1 && page.examined <= 200), "{pages:?}");
    assert_eq!(pages[2].subjects.len(), 2);
    // A subject that the scan has passed is not missed when it runs out in such a flood.
    (0..250).for_each(|number| cluster.spend(&format!("c{number:06}"), if number == 1 { 100 } else { 5 }));
    let complete = (0..4).map(|_| cluster.page("", 100)).find(|page| page.warnings.is_empty()).unwrap();
    assert_eq!(complete.subjects.len(), 3);
}

#[test]
fn subjects_that_run_out_without_a_request_are_found() {
    let mut cluster = QuotaCluster::with(10);
    cluster.apply("consumers: {acme: {plan: pro}}");
    cluster.spend("acme", 500);
    assert_eq!(cluster.low(), "");
    cluster.apply("consumers: {acme: {plan: free}}");
    assert_eq!(cluster.low(), "acme:0", "a smaller plan");

    let rule = Rule::Quota(Quota { amount: 5_000, window: Window::Day });
    let action = AdjustmentAction::Override { rule, text: String::new(), lasts_ms: Some(HOUR_MS) };
    let adjustment = LimitAdjustment { bucket: bucket_id("acme"), subject: String::new(), consumer: None, action };
    cluster.write(Actor::Operator(named("root")), Command::AdjustLimit(Box::new(adjustment)));
    assert_eq!(cluster.low(), "");
    cluster.pass(HOUR_MS);
    assert_eq!(cluster.low(), "acme:0", "the end of an override");

    cluster.spend("held", 50);
    let expires = Tick(cluster.at.tick.0 + 1_000_000);
    let allowance =
        Allowance { node: 1, incarnation: 1, request: 1, granted: 50, spent: 0, ttl_us: 1, expires, expired: false };
    Arc::make_mut(cluster.state.buckets.buckets.get_mut(&bucket_id("held")).unwrap()).grant(1, allowance);
    cluster.spend("half", 50);
    assert_eq!(cluster.low(), "acme:0");
    cluster.pass(2_000);
    assert_eq!(cluster.low(), "acme:0 held:0", "held tokens that expire");

    cluster.apply(&LIMIT.replace("quota: 100/", "quota: 55/"));
    assert_eq!(cluster.low(), "acme:0 held:0 half:5", "a smaller limit");
    cluster.pass(24 * HOUR_MS);
    assert_eq!(cluster.low(), "", "a new window");
}

#[test]
fn an_index_that_is_far_behind_is_dropped_and_frees_its_buckets() {
    let mut cluster = QuotaCluster::with(20);
    assert_eq!(cluster.low(), "");
    let old = Arc::downgrade(cluster.state.buckets.buckets.get(&bucket_id("c000000")).unwrap());
    (0..5).for_each(|number| cluster.spend(&format!("c{number:06}"), 2));
    cluster.indexes.drop_stale(&cluster.state, 5);
    assert_eq!(old.strong_count(), 1);
    cluster.spend("c000005", 90);
    cluster.indexes.drop_stale(&cluster.state, 5);
    assert_eq!(old.strong_count(), 0);
    assert_eq!(cluster.low(), "c000005:10");
}
