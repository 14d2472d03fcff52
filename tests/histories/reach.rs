//! What the histories must reach, and why some admin writes have no step.

use crate::{
    exceptions::Exception,
    model::{Credential, Model, requests::Cell},
    step::{Action, COSTS, Id, Step, variant},
};
use std::collections::BTreeMap;

/// The admin writes that steps make. A long run fails unless each was accepted.
const CALLED: &str = "consumers/create consumers/update consumers/delete consumers/erase dates/accept-date \
    history/rollback keys/create keys/import keys/rotate keys/finish-rotation keys/revoke limits/override limits/grant \
    limits/take-back operators/create operators/update operators/reissue operators/renew operators/revoke \
    resources/apply resources/delete resources/set-consumer-enabled resources/reset-limit revocations/revoke-tokens \
    secrets/set secrets/delete suspensions/add suspensions/lift";

/// Every other method that takes a `POST`, and why no step makes it.
const OMITTED: &[(&str, &str)] = &[
    (
        "resources/explain resources/validate resources/test-policies resources/watch audit/policy \
         cluster/prove-membership cluster/write-progress",
        "it changes nothing",
    ),
    (
        "ca/rotate ca/finish cluster/create-join-token cluster/revoke-join-token cluster/transfer-leader \
         cluster/put-settings members/remove members/promote members/demote secrets/reseal",
        "it administers the nodes, which the life test does",
    ),
    ("logins/begin logins/finish operators/release console/sign-in", "it needs an identity provider or a browser"),
    ("revocations/revoke-certificate", "the node has no HTTPS listener"),
    ("addresses/report", "it makes no revision, and `tests/traffic/addresses.rs` has its cases"),
    ("cluster/accept-rejections", "it makes no revision, and `tests/cluster/remedies` has its case"),
    ("consumers/release", "it changes no resource, and `tests/admin/leaving` has its cases"),
    ("revocations/accept-undated-tokens", "every token has an iat, and the law of consent has its cases"),
    ("keys/pause keys/resume keys/update", "the gateway's oracle and `tests/admin/key_edits.rs` have their cases"),
    ("cache/purge", "no route has a cache"),
    ("usage/correct cluster/finalize-upgrade", "the stories of `accounts` make it"),
];

/// The steps on one kind of object. Each must follow each, on the same object.
const PAIRED: &[(&str, &str)] = &[
    ("Consumer", "Apply Delete Rollback SignUp Update Disable Enable Leave Erase CreateKey Suspend"),
    ("Route", "Apply Delete Rollback"),
    ("Policy", "Apply Delete Rollback"),
    ("Issuer", "Apply Delete Rollback SetSecret"),
    ("Team", "Apply Delete Rollback"),
    ("Limit", "Apply Delete Rollback Drain"),
    ("Limit", "Apply Rollback Spend Drain Override Grant Reset"),
    ("Key", "RotateKey FinishRotation RevokeKey Exchange"),
    ("Operator", "CreateOperator UpdateOperator ReissueOperator RenewOperator RevokeOperator"),
];

const EVENTS: &[&str] = &[
    "Prune",
    "Exchange",
    "Retry",
    "Restart",
    "ApplyExport",
    "a record",
    "an immediate rollback",
    "a rollback over later revisions",
    "a later revision made the change again",
    "a cell that a restore kept closed",
    "a cell that a watched change closed by name",
    "the verdict rolled_back",
];

const ADMITTED_PERCENT_MIN: u64 = 40;

#[derive(Default)]
pub struct Reach {
    events: BTreeMap<String, u64>,
    /// By the kind of request and its status.
    requests: BTreeMap<(String, u16), u64>,
    /// The steps of this history, each with an object that it acts on.
    touched: Vec<(Step, String)>,
}

impl Reach {
    pub fn count(&mut self, event: &str) {
        *self.events.entry(event.to_owned()).or_default() += 1;
    }

    /// Returns `applies`, and counts the exception if it does.
    pub fn excuses(&mut self, (_, words): Exception, applies: bool) -> bool {
        if applies {
            self.count(words);
        }
        applies
    }

    pub fn request(&mut self, kind: &str, status: u16) {
        *self.requests.entry((kind.to_owned(), status)).or_default() += 1;
    }

    pub fn cell(&mut self, model: &Model, cell: Cell, status: u16) {
        let Cell::Request(Some(credential), _) = cell else { return };
        let kind = match model.credentials[&credential] {
            Credential::Key(_) => "a key",
            Credential::Imported(_) => "an imported key",
            Credential::Token { .. } => "a token",
            Credential::Exchanged { .. } => "an exchanged token",
        };
        self.request(kind, status);
    }

    pub fn step(&mut self, step: &Step, rejection: Option<&str>) {
        let action = variant(&step.action);
        self.count(rejection.unwrap_or(&action));
        for object in self.objects(step) {
            let kind = object.split('(').next().unwrap_or_default();
            for (earlier, _) in self.touched.iter().filter(|it| it.1 == object) {
                self.events.insert(format!("{kind}: {} then {action}", variant(&earlier.action)), 1);
            }
            self.touched.push((step.clone(), object));
        }
    }

    fn objects(&self, step: &Step) -> Vec<String> {
        use Action::*;
        let id = match step.action {
            Apply(ref file) => return file.resources.iter().map(|(id, _)| format!("{id:?}")).collect(),
            Rollback(undone) => {
                return self.touched.iter().filter(|it| it.0.number == undone).map(|it| it.1.clone()).collect();
            }
            RotateKey { key, .. } | FinishRotation(key) | RevokeKey(key) | Exchange(key) => {
                return vec![format!("Key({key})")];
            }
            CreateOperator(name, _) | UpdateOperator(name, _) | ReissueOperator { name, .. } | RevokeOperator(name) => {
                return vec![format!("Operator({name})")];
            }
            RenewOperator => return step.by.iter().map(|name| format!("Operator({name})")).collect(),
            Delete(id) => id,
            SignUp(name, _) | Update(name, _) | Disable(name) | Enable(name) | Leave(name) | Erase(name) => {
                Id::Consumer(name)
            }
            CreateKey { consumer, .. } | Suspend { consumer: Some(consumer), .. } => Id::Consumer(consumer),
            SetSecret(issuer) => Id::Issuer(issuer),
            Spend { limit, .. } | Drain { limit, .. } => Id::Limit(limit),
            Override { bucket, .. } | Grant { bucket, .. } | Reset(bucket) => Id::Limit(bucket.0),
            _ => return Vec::new(),
        };
        vec![format!("{id:?}")]
    }

    pub fn add(&mut self, other: Self) {
        other.events.into_iter().for_each(|(event, count)| *self.events.entry(event).or_default() += count);
        other.requests.into_iter().for_each(|(kind, count)| *self.requests.entry(kind).or_default() += count);
    }

    /// What a long run must reach, and this one did not.
    pub fn gaps(&self) -> Vec<String> {
        let mut gaps: Vec<_> = CALLED.split(' ').chain(EVENTS.iter().copied()).map(str::to_owned).collect();
        for (kind, actions) in PAIRED {
            for first in actions.split(' ') {
                gaps.extend(actions.split(' ').map(|second| format!("{kind}: {first} then {second}")));
            }
        }
        gaps.retain(|event| !self.events.contains_key(event));
        let credentials = ["a key", "an imported key", "a token", "an exchanged token"].into_iter();
        let requests = credentials.flat_map(|kind| [200, 401, 403, 404, 429].map(|status| (kind.to_owned(), status)));
        let paid = COSTS.iter().flat_map(|cost| [200, 429].map(|status| (format!("a cost of {cost}"), status)));
        let missing = requests.chain(paid).filter(|request| !self.requests.contains_key(request));
        gaps.extend(missing.map(|(kind, status)| format!("{status} for {kind}")));
        if self.requests_with(200) * 100 < self.requests.values().sum::<u64>() * ADMITTED_PERCENT_MIN {
            gaps.push(format!("{ADMITTED_PERCENT_MIN} % of admitted requests"));
        }
        gaps
    }

    pub fn summary(&self) -> String {
        let all: u64 = self.requests.values().sum();
        let [admitted, undefined] = [200, crate::model::requests::UNDEFINED].map(|status| self.requests_with(status));
        let events = BTreeMap::from_iter(self.events.iter().filter(|(event, _)| !event.contains(" then ")));
        format!("{all} requests with a credential: {admitted} admitted, {undefined} undefined. Reached: {events:?}")
    }

    fn requests_with(&self, status: u16) -> u64 {
        self.requests.iter().filter(|(kind, _)| kind.1 == status).map(|(_, count)| count).sum()
    }
}

#[test]
fn every_admin_write_has_a_step_or_a_reason() {
    let mut listed: Vec<_> = OMITTED.iter().map(|row| row.0).chain([CALLED]).flat_map(|it| it.split(' ')).collect();
    listed.sort_unstable();
    let writes = tests::json_api::METHODS.iter().filter(|(_, is_read)| !**is_read).map(|(method, _)| method.as_str());
    assert_eq!(listed, Vec::from_iter(writes));
}
