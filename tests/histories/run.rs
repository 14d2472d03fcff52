//! Runs one history on a new node, beside the model. The laws Model, Retry and Round trip are here.

mod calls;
mod previews;
mod quotas;
mod reversals;

pub use calls::applying;
pub use quotas::wait_until;

use crate::{
    exceptions,
    model::{
        Model, Not,
        requests::{Cell, Matrix, UNDEFINED},
    },
    reach::Reach,
    site::{FIRST_ADMIN, Site, get},
    step::{Action, Name, Number, Step, variant},
};
use std::{
    collections::BTreeMap,
    mem::replace,
    panic::{AssertUnwindSafe, catch_unwind},
};
use tests::json::{Value, find, json, list, text};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Law {
    Model,
    Preview,
    Retry,
    Undo,
    RoundTrip,
    Restore,
    Watch,
    /// The node or a command failed.
    Runs,
}

/// A law, which of its rules was broken, and what was seen.
pub struct Breach(pub Law, pub &'static str, pub String);

pub struct Failure {
    pub breach: Breach,
    /// The steps up to the one that failed.
    pub steps: Vec<Step>,
    pub transcript: Vec<String>,
}

type Checked<T = ()> = Result<T, Breach>;

macro_rules! ensure {
    ($holds:expr, $law:expr, $rule:expr, $($seen:tt)+) => {
        match $holds {
            true => {}
            false => return Err($crate::run::Breach($law, $rule, format!($($seen)+))),
        }
    };
}
use ensure;

struct Run {
    site: Site,
    started_ms: u64,
    model: Model,
    /// As last observed.
    matrix: Matrix,
    /// The last step that changed anything, and the state before it.
    previous: (Number, Model, Matrix),
    backup: Option<(Model, Matrix)>,
    /// The credential or private key of each step.
    secrets: BTreeMap<Number, String>,
    /// The accepted calls, and their responses.
    calls: BTreeMap<Number, (Step, &'static str, Value)>,
    responses: BTreeMap<Number, Value>,
    transcript: Vec<String>,
    reach: Reach,
}

pub fn run(steps: &[Step]) -> (Reach, Option<Failure>) {
    let (mut run, mut taken) = (None, 0);
    let result = catch_unwind(AssertUnwindSafe(|| {
        let run = run.insert(Run::start());
        for step in steps {
            taken += 1;
            if matches!(step.action, Action::Restore) {
                return run.check_records().and_then(|()| run.restore());
            }
            run.take(step)?;
        }
        run.check_records()
    }));
    let panicked = |text: Option<&String>| Breach(Law::Runs, "no command fails", text.cloned().unwrap_or_default());
    let breach = result.map_or_else(|panic| Some(panicked(panic.downcast_ref())), Result::err);
    let (reach, transcript) = run.map(|run| (run.reach, run.transcript)).unwrap_or_default();
    (reach, breach.map(|breach| Failure { breach, steps: steps[..taken].to_vec(), transcript }))
}

impl Run {
    fn start() -> Self {
        let mut site = Site::start();
        let mut body = calls::applying(
            "issuers: { gateway: { issuer: gateway, audiences: [api], jwks_url: cluster, consumer: client_id } }",
        );
        body["owner"] = "platform".into();
        let (status, response) = site.call(FIRST_ADMIN, "resources/apply", &body);
        assert_eq!(status, 200, "{response}");
        Self {
            started_ms: site.now_ms(),
            site,
            model: Model::default(),
            matrix: Model::default().matrix(),
            previous: Default::default(),
            backup: None,
            secrets: BTreeMap::new(),
            calls: BTreeMap::new(),
            responses: BTreeMap::new(),
            transcript: Vec::new(),
            reach: Reach::default(),
        }
    }

    fn take(&mut self, step: &Step) -> Checked {
        let (mut next, rejection) = match self.model.after(step) {
            Ok(next) => (next, None),
            Err(Not::Accepted(why)) => (self.model.clone(), Some(why)),
            Err(Not::Sent) => return Ok(()),
        };
        let by = step.by.map_or(String::new(), |name| format!(" by {name}"));
        self.transcript.push(format!("{}{by}: {:?}", step.number, step.action));
        let mut preview = None;
        match step.action {
            Action::IssueToken(claims) => drop(self.secrets.insert(step.number, self.token(step.number, claims))),
            Action::Exchange(credential) => {
                let response = self.site.gateway.ask(self.exchanging(credential));
                self.judge(Law::Model, step, rejection, response.status, response.json())?;
            }
            Action::Spend { credential, limit, ref costs } => self.spend(credential, limit, costs)?,
            Action::Drain { credential, limit, ref costs } => self.drain(credential, limit, costs)?,
            Action::Watch { owner, ref named, ref others } => next = self.watch(step, owner, [named, others], next)?,
            Action::Retry(first) => self.retry(step, first, rejection)?,
            Action::ApplyExport => self.round_trip(|run, export| run.apply_export(export))?,
            Action::Restart => self.round_trip(|run, _| {
                run.site.restart();
                Ok(())
            })?,
            Action::NextDay => self.next_day(&next),
            Action::Backup => {
                self.site.back_up();
                self.backup = Some((self.model.clone(), self.matrix.clone()));
            }
            _ => preview = self.write(step, rejection)?,
        }
        self.reach.step(step, rejection);
        let before = replace(&mut self.model, next);
        let seen = self.observe(&self.model.clone());
        let seen_before = replace(&mut self.matrix, seen);
        self.check_undo(step, rejection)?;
        self.check_state(match step.action {
            Action::Retry(_) => Law::Retry,
            Action::ApplyExport | Action::Restart => Law::RoundTrip,
            _ => Law::Model,
        })?;
        if let Some(preview) = preview {
            self.check_announced(step, &preview, &before, &seen_before)?;
        }
        self.check_explained(step, &seen_before)?;
        if before != self.model {
            self.previous = (step.number, before, seen_before);
        }
        Ok(())
    }

    /// Makes the call of a step. Returns its preview, if it has one and is accepted.
    fn write(&mut self, step: &Step, rejection: Option<&'static str>) -> Checked<Option<Value>> {
        let Some((method, mut body)) = self.call_of(step) else { return Ok(None) };
        self.transcript.push(format!("    POST /v1/{method} {body}"));
        let preview = self.preview(step, method, &body);
        body["write"] = self.site.request_id();
        let (status, response) = self.site.call(self.certificate(step.by), method, &body);
        if let Some(preview) = &preview {
            self.check_foreseen(step, preview, status, &response)?;
        }
        self.judge(Law::Model, step, rejection, status, response)?;
        if status == 200 {
            self.reach.count(method);
            self.calls.insert(step.number, (step.clone(), method, body));
        }
        Ok(preview.filter(|_| status == 200).map(|(_, preview)| preview))
    }

    /// Compares the outcome of a call with the model's, and keeps what it issued.
    fn judge(
        &mut self,
        law: Law,
        step: &Step,
        rejection: Option<&'static str>,
        status: u16,
        response: Value,
    ) -> Checked {
        if let Some(why) = rejection {
            self.transcript.push(format!("  rejected, because {why}"));
            ensure!((400..500).contains(&status), law, why, "not rejected: {status} {response}");
            return Ok(());
        }
        ensure!(status == 200, law, "a valid call is accepted", "{status} {response}");
        if let Some(secret) = response["key"].as_str().or(response["access_token"].as_str()) {
            self.secrets.insert(step.number, secret.to_owned());
        }
        if let (Some(certificate), Some(key)) = (response["certificate_pem"].as_str(), self.secrets.get(&step.number)) {
            self.site.certificates.insert(step.number, format!("{certificate}{key}"));
        }
        self.responses.insert(step.number, response);
        Ok(())
    }

    fn retry(&mut self, step: &Step, first: Number, rejection: Option<&'static str>) -> Checked {
        let Some((original, method, body)) = self.calls.get(&first).cloned() else { return Ok(()) };
        let (status, response) = self.site.call(self.certificate(original.by), method, &body);
        let is_promised = ["/apply", "/rollback", "/delete", "consumers/"].iter().any(|part| method.contains(part));
        let is_outdated =
            self.model.after(&Step { number: step.number, ..original }).is_err() && self.previous.0 > first;
        if self.reach.excuses(
            exceptions::OBJECT_GONE,
            (400..500).contains(&status) && rejection.is_none() && is_outdated && !is_promised,
        ) {
            return Ok(());
        }
        self.judge(Law::Retry, step, rejection, status, response)?;
        let (earlier, Some(again)) = (&self.responses[&first], self.responses.get(&step.number)) else { return Ok(()) };
        let is_same = ["id", "ids"].iter().all(|field| earlier[field] == again[field])
            && (self.revision(first) == self.revision(step.number)
                || self.reach.excuses(exceptions::NEW_SECRET, again["key"].is_string()));
        ensure!(is_same, Law::Retry, "a retry gets the first outcome", "first {earlier}, then {again}");
        Ok(())
    }

    fn round_trip(&mut self, trip: impl FnOnce(&mut Self, &str) -> Checked) -> Checked {
        let before = self.site.read("resources/export");
        trip(self, text(&before, "text"))?;
        let after = self.site.read("resources/export");
        // The first line has the revision.
        let is_same = text(&before, "text").lines().skip(1).eq(text(&after, "text").lines().skip(1));
        ensure!(is_same, Law::RoundTrip, "the export stays the same", "{before} became {after}");
        Ok(())
    }

    fn apply_export(&mut self, export: &str) -> Checked {
        let mut body = calls::applying(export);
        body["prune"] = true.into();
        let (_, response) = self.site.call(FIRST_ADMIN, "resources/apply", &body);
        ensure!(response["changes"] == json!([]), Law::RoundTrip, "an export changes nothing", "{response}\n{export}");
        Ok(())
    }

    fn check_state(&mut self, law: Law) -> Checked {
        for (cell, expected) in self.model.matrix() {
            let seen = self.matrix[&cell];
            self.reach.cell(&self.model, cell, expected);
            let rule = if seen == 200 { "a closed cell stays closed" } else { "a cell has the model's status" };
            ensure!(
                expected == seen || expected == UNDEFINED,
                law,
                rule,
                "{seen}, not {expected}: {}",
                self.shown(cell)
            );
        }
        self.check_usage(law)
    }

    /// Sends a request with every credential to every route, and three calls with every certificate.
    fn observe(&mut self, model: &Model) -> Matrix {
        let credentials = model.credentials.keys().copied().map(Some).chain([None]);
        let cells: Vec<_> =
            credentials.flat_map(|it| Name::ALL.iter().map(move |route| Cell::Request(it, *route))).collect();
        let requests: Vec<_> = cells.iter().filter_map(|cell| self.request_of(model, *cell)).collect();
        let responses = self.site.gateway.ask_all(&requests).expect("the gateway responds");
        let mut matrix: Matrix = cells.into_iter().zip(responses.iter().map(|response| response.status)).collect();
        for &number in model.certificates.keys() {
            let responses = self.site.ask(number, &["consumers/list", "members/list", "keys/export"].map(get));
            let [lists, reads, exports] =
                [0, 1, 2].map(|call| responses[call].status).map(|it| if it == 401 { 403 } else { it });
            let listed = responses[0].json();
            for &name in Name::ALL {
                let is_hidden = lists == 200 && find(list(&listed, "consumers"), "name", name.to_string()).is_none();
                matrix.insert(Cell::Lists(number, name), if is_hidden { 403 } else { lists });
            }
            matrix.extend([(Cell::ReadsCluster(number), reads), (Cell::ExportsKeys(number), exports)]);
        }
        matrix
    }

    fn request_of(&self, model: &Model, cell: Cell) -> Option<String> {
        let Cell::Request(credential, route) = cell else { return None };
        Some(self.request(credential, &calls::host_of(model, route), &route.to_string()))
    }

    fn shown(&self, cell: Cell) -> String {
        format!("{cell:?}\n    {:?}", self.request_of(&self.model, cell).unwrap_or_default())
    }

    fn certificate(&self, operator: Option<Name>) -> Number {
        self.model
            .certificates
            .iter()
            .rfind(|(_, it)| Some(it.0) == operator)
            .map_or(FIRST_ADMIN, |(number, _)| *number)
    }

    /// The cluster's number for the revision of a step.
    fn revision(&self, step: Number) -> Option<u64> {
        let response = self.responses.get(&step)?;
        response.get("result").unwrap_or(response)["revision"].as_u64()
    }
}

impl Failure {
    /// Failures of one group probably have one cause.
    pub fn group(&self) -> String {
        let action = self.steps.last().map(|step| variant(&step.action)).unwrap_or_default();
        format!("{:?}, at {action}: {}", self.breach.0, self.breach.1)
    }
}
