//! `apply --watch`: counts the requests that a change touches, before and after it, and rolls the change back if
//! `proto::judge` finds that it broke them. All state is here, so any node can serve each call, and the watch ends with
//! this process.

mod ledger;
mod progress;
mod volume;

use crate::duration;
use crate::exit::{Exit, Failure};
use crate::history::history;
use crate::render::Block;
use crate::resources::resources;
use crate::session::Session;
use crate::written::Written;
use ledger::{CountsByRoute, OutcomeLedger, counts, pooled, since};
use progress::WatchProgress;
use proto::admin::{
    ApplyReply, BrokenRoute, Place, ResourceChange, RollbackRequest, TouchedRoute, WatchReply, WatchRequest,
    WriteOptions,
};
use proto::judge::{Regression, SPELLING, TrafficVerdict, WatchedRoute, judge};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use volume::{EarlierTraffic, VanishedTraffic};

/// How long traffic is counted directly before the change. An outage that has just begun shows only there.
const LEAD_IN_MAX: Duration = Duration::from_secs(2);
/// The bounds of the time between two counts, which is a twentieth of the watch.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The traffic after a rollback is counted for as long as the failures took to show, up to this time.
const CONFIRMATION_MAX: Duration = Duration::from_secs(20);
/// A node that misses the last count is asked this many more times, so that one late report does not decide the verdict.
const EXTRA_COUNTS_MAX: u32 = 2;
/// Maximum routes that a message names.
const NAMED_MAX: usize = 3;
/// Maximum routes that are counted although the change does not touch them. The busiest ones are chosen.
const UNTOUCHED_MAX: usize = 2_000;

/// A watch whose change is about to be applied.
pub struct TrafficWatch {
    time: Duration,
    /// The cluster's revision before the change.
    revision: u64,
    before: EarlierTraffic,
    ledger: OutcomeLedger,
    /// When the ledger began to count for the change.
    began: Instant,
    /// A team does not see failed handshakes, so a silence after such a change is the only sign of them.
    deletes_certificate: bool,
    /// The ports that the change closes, and the listeners that were closed at any count. No node counts their clients.
    closed: BTreeSet<String>,
    /// Whether a later revision has affected routes. It could have added a guard too.
    has_later_change: bool,
    /// What was being watched when the traffic broke.
    broken: Option<(WatchRequest, Vec<TouchedRoute>)>,
}

/// How a watch ended.
#[derive(Default, Serialize)]
pub struct WatchData {
    /// `passed`, `inconclusive`, `too_little_traffic`, `nothing_to_watch`, `superseded`, `rolled_back`, `not_rolled_back`
    /// or `unfinished`.
    verdict: &'static str,
    message: String,
    /// The requests that were judged.
    requests: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    regressions: Vec<Regression>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollback: Option<WatchRollback>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// Printed as an error instead.
    #[serde(skip)]
    is_failure: bool,
}

#[derive(Serialize)]
struct WatchRollback {
    changes: Vec<ResourceChange>,
    warnings: Vec<Place>,
    #[serde(flatten)]
    written: Written,
}

/// Why the counting ended.
enum WatchEnd {
    Judged(TrafficVerdict),
    NothingTouched,
    Superseded(u64),
    /// Interrupted, or the cluster does not respond.
    Unfinished(Failure),
}

impl TrafficWatch {
    /// Counts the traffic before the change.
    pub async fn begin(session: &Session, time: Duration) -> Result<Self, Failure> {
        let mut ledger = OutcomeLedger::default();
        ledger.add(&ask(session, WatchRequest::default()).await?);
        let first = Instant::now();
        session.printer.progress("Counting the traffic before the change");
        sleep(LEAD_IN_MAX.min(time / 2)).await;
        session.printer.progress("");
        let reply = ask(session, WatchRequest::default()).await?;
        ledger.add(&reply);
        let (mut recent, mut latest) = (CountsByRoute::new(), CountsByRoute::new());
        for route in reply.nodes.iter().flat_map(|node| &node.routes) {
            recent.entry(route.route.clone()).or_default().add(&counts(&route.recent));
            latest.entry(route.route.clone()).or_default().add(&counts(&route.latest));
        }
        let before = EarlierTraffic { counts: [recent, latest, ledger.sums()], lead_in: first.elapsed() };
        ledger.restart();
        session.client.restart();
        Ok(Self {
            time,
            revision: reply.revision,
            before,
            ledger,
            began: Instant::now(),
            deletes_certificate: false,
            closed: BTreeSet::new(),
            has_later_change: false,
            broken: None,
        })
    }

    /// Watches an applied change, and rolls it back if it has to. Returns the result, notices, and how the command fails.
    pub async fn follow(
        mut self,
        session: &Session,
        applied: &ApplyReply,
        interruption: impl Future<Output = Failure>,
    ) -> (WatchData, Vec<String>, Option<Failure>) {
        let revision = applied.result.as_ref().map_or(0, |result| result.revision);
        self.deletes_certificate = applied.changes.iter().any(|it| it.action == "delete" && it.kind == "certificate");
        let (mut notes, began) = (BTreeSet::new(), Instant::now());
        let mut interruption = std::pin::pin!(interruption);
        // Without a change, the revision is that of another write.
        let end = if applied.changes.is_empty() && !(applied.is_repeated && revision > self.revision) {
            WatchEnd::NothingTouched
        } else {
            tokio::select! {
                biased;
                failure = &mut interruption => WatchEnd::Unfinished(failure),
                end = self.count(session, revision, &mut notes) => end,
            }
        };
        session.printer.progress("");
        let (mut data, mut failure) = conclude(session, revision, self.time, end).await;
        notes.extend(std::mem::take(&mut data.notes));
        let time = began.elapsed();
        // The failures of the routing half can hide those of the access half, which then needs a second rollback.
        while data.verdict == "rolled_back" {
            progress::step(session.printer, "Rolled back. Checking that traffic recovers");
            let afterwards = tokio::select! {
                verdict = self.recovery(session, &data.regressions, time) => verdict,
                _ = &mut interruption => None,
            };
            session.printer.progress("");
            let is_partial =
                data.rollback.as_ref().is_some_and(|it| (1..applied.changes.len()).contains(&it.changes.len()));
            match afterwards {
                Some(TrafficVerdict::Broken(left)) if is_partial => {
                    let why = sentences(&left);
                    let second =
                        roll_back(session, revision, left).await.0.rollback.filter(|it| !it.changes.is_empty());
                    if let Some(mut second) = second {
                        second.changes.splice(..0, data.rollback.take().into_iter().flat_map(|first| first.changes));
                        data.rollback = Some(second);
                        continue;
                    }
                    data.verdict = "not_rolled_back";
                    data.message = format!(
                        "revision {revision} broke traffic, and undoing all but its changes of access did NOT help: {why}"
                    );
                    failure =
                        Some(Failure::new(Exit::Refused, data.verdict, data.message.clone(), "apply corrected files"));
                }
                other => notes.extend([match other {
                    Some(TrafficVerdict::Broken(left)) => {
                        format!("traffic still fails without the change: {}", sentences(&left))
                    }
                    Some(TrafficVerdict::Unharmed { .. }) => "traffic has recovered".to_owned(),
                    Some(TrafficVerdict::Doubtful { doubts, .. }) => {
                        format!("traffic may not have recovered: {}", some_of(doubts, "; "))
                    }
                    _ => "too few requests were counted to confirm that traffic has recovered".to_owned(),
                }]),
            }
            break;
        }
        let data = WatchData { notes: notes.into_iter().collect(), is_failure: failure.is_some(), ..data };
        let mut notices: Vec<String> = data.notes.iter().map(|note| format!("note: {note}")).collect();
        if let Some(rollback) = &data.rollback {
            notices.extend(super::warnings(&rollback.warnings).into_iter().chain(rollback.written.notices()));
        }
        (data, notices, failure)
    }

    async fn count(&mut self, session: &Session, revision: u64, notes: &mut BTreeSet<String>) -> WatchEnd {
        let (end, pause) = (Instant::now() + self.time, (self.time / 20).clamp(PAUSE_MIN, PAUSE_MAX));
        let mut untouched = self.before.busiest(UNTOUCHED_MAX);
        // The empty name has the failures before routing.
        let routes = untouched.iter().cloned().chain([String::new()]).collect();
        let mut request = WatchRequest { revision, routes, ..WatchRequest::default() };
        let (mut touched, mut was_broken, mut first) = (Vec::<TouchedRoute>::new(), false, None);
        let (mut extra_counts, mut progress) = (0, WatchProgress::new(session.printer, self.time));
        loop {
            let is_last = Instant::now() >= end;
            match ask(session, request.clone()).await {
                Ok(reply) if reply.superseded_by > 0 => return WatchEnd::Superseded(reply.superseded_by),
                Ok(mut reply) => {
                    if request.checked_revision == 0 {
                        touched = std::mem::take(&mut reply.touched);
                        if touched.is_empty() {
                            return WatchEnd::NothingTouched;
                        }
                        let named = touched.iter().flat_map(|one| one.controls.iter().chain([&one.route]));
                        let all: BTreeSet<&String> = named.chain(&request.routes).collect();
                        request.routes = all.into_iter().cloned().collect();
                    }
                    request.checked_revision = reply.revision;
                    for route in touched.iter().map(|one| &one.route).chain(&reply.touched_later) {
                        untouched.remove(route);
                    }
                    notes.extend(leave_out_later(&mut touched, &reply));
                    if touched.is_empty() {
                        return WatchEnd::Superseded(reply.revision);
                    }
                    let silent = reply.nodes.iter().filter(|node| node.process == 0);
                    notes
                        .extend(silent.map(|node| format!("the node {} did not always report its traffic", node.node)));
                    self.closed.extend(closed_entrances(&reply));
                    self.has_later_change |= !reply.touched_later.is_empty();
                    self.ledger.add(&reply);
                    let after = self.ledger.sums();
                    // Requests that ended while the change was being applied must neither hide a later silence nor be
                    // shown as its failures.
                    let (at, earlier) = first.get_or_insert_with(|| (Instant::now(), after.clone()));
                    let in_force = since(&after, earlier);
                    progress.show(&pooled(&in_force, touched.iter().map(|one| &one.route)), end);
                    let vanished = self.before.vanished(&touched, &in_force, at.elapsed());
                    let verdict = self.verdict(&touched, &untouched, &after, vanished);
                    // A second count lets an outage show on the routes that it is compared with.
                    let is_broken = matches!(verdict, TrafficVerdict::Broken(_));
                    let waits = is_last && extra_counts < EXTRA_COUNTS_MAX && self.ledger.gaps().next().is_some();
                    extra_counts += u32::from(waits);
                    if (is_broken && was_broken) || (!is_broken && is_last && !waits) {
                        if let TrafficVerdict::Broken(found) = &verdict {
                            let guarded = found.iter().map(|one| &one.route).filter(|route| untouched.contains(*route));
                            touched.extend(guarded.map(untouched_route));
                        }
                        self.broken = is_broken.then_some((request, touched));
                        return WatchEnd::Judged(verdict);
                    }
                    was_broken = is_broken;
                }
                // The nodes keep counting during an election.
                Err(failure) if failure.exit == Exit::Unreachable && !is_last => {}
                Err(failure) => return WatchEnd::Unfinished(failure),
            }
            sleep(pause.min(end.saturating_duration_since(Instant::now())).max(PAUSE_MIN)).await;
        }
    }

    /// Judges the failures of the touched routes, and then all else that speaks against `passed`.
    fn verdict(
        &self,
        touched: &[TouchedRoute],
        untouched: &BTreeSet<String>,
        after: &CountsByRoute,
        vanished: Vec<VanishedTraffic>,
    ) -> TrafficVerdict {
        let time = self.began.elapsed();
        let verdict = judge(&self.watched(touched, after, time));
        if matches!(verdict, TrafficVerdict::Broken(_)) {
            return verdict;
        }
        let is_blamed = |one: &VanishedTraffic| one.is_blamed || (one.is_silent && self.deletes_certificate);
        // The requests of a node that does not report are missing too.
        let (lost, missing): (Vec<_>, Vec<_>) =
            vanished.into_iter().partition(|one| is_blamed(one) && self.ledger.is_complete());
        if !lost.is_empty() {
            return TrafficVerdict::Broken(lost.into_iter().map(|one| one.regression).collect());
        }
        let others = self.watched(&Vec::from_iter(untouched.iter().map(untouched_route)), after, time);
        if let guarded @ TrafficVerdict::Broken(_) = judge(&others) {
            return guarded;
        }
        let doubts = self.closed.iter().cloned().chain(missing.iter().map(|one| one.regression.sentence()));
        verdict.doubting(doubts.chain(others.iter().filter_map(WatchedRoute::side_effect)).chain(self.ledger.gaps()))
    }

    /// Judges the traffic after a rollback, counted for `time`. `None` if the cluster does not respond.
    async fn recovery(&mut self, session: &Session, failed: &[Regression], time: Duration) -> Option<TrafficVerdict> {
        let (request, mut touched) = self.broken.clone()?;
        // Requests from before the rollback are still ending.
        sleep(PAUSE_MIN).await;
        self.ledger.add(&ask(session, request.clone()).await.ok()?);
        let (earlier, began) = (self.ledger.sums(), Instant::now());
        sleep(time.min(CONFIRMATION_MAX)).await;
        self.ledger.add(&ask(session, request).await.ok()?);
        let (since, time) = (since(&self.ledger.sums(), &earlier), began.elapsed());
        if let broken @ TrafficVerdict::Broken(_) = judge(&self.watched(&touched, &since, time)) {
            return Some(broken);
        }
        // Only the routes that failed can show a recovery, and those that have their requests back.
        let failed = touched.iter().filter(|one| failed.iter().any(|it| it.route == one.route));
        let names: BTreeSet<String> =
            failed.flat_map(|one| one.predecessors.iter().chain([&one.route])).cloned().collect();
        touched.retain(|one| names.contains(&one.route));
        Some(judge(&self.watched(&touched, &since, time)))
    }

    /// `after` has the requests of `time`.
    fn watched(&self, touched: &[TouchedRoute], after: &CountsByRoute, time: Duration) -> Vec<WatchedRoute> {
        let [recent, ..] = &self.before.counts;
        let mut heirs = BTreeMap::<&String, Vec<&String>>::new();
        for one in touched {
            one.predecessors.iter().for_each(|from| heirs.entry(from).or_default().push(&one.route));
        }
        let relatives = |route: &String, predecessors: &[String]| {
            let others = predecessors.iter().filter_map(|from| heirs.get(from)).flatten().copied();
            pooled(after, BTreeSet::from_iter(others.chain(predecessors).filter(|other| *other != route)))
        };
        // A changed route guards the other spellings of its paths on any route, touched or not.
        let of_guards = (!self.has_later_change).then(|| SPELLING.to_owned());
        let watched = touched.iter().map(|TouchedRoute { route, causes, predecessors, controls }| WatchedRoute {
            name: route.clone(),
            causes: causes.iter().chain(&of_guards).cloned().collect(),
            before: self.before.counts.each_ref().map(|all| pooled(all, predecessors.iter().chain([route]))),
            lead_ins: time.div_duration_f64(self.before.lead_in),
            after: pooled(after, [route]),
            controls: [recent, after].map(|all| pooled(all, controls)),
            relatives: relatives(route, predecessors),
        });
        watched.collect()
    }
}

impl WatchData {
    /// The result for people.
    pub fn blocks(&self) -> Vec<Block> {
        let mut blocks: Vec<Block> =
            (!self.is_failure).then(|| Block::Text(self.message.clone())).into_iter().collect();
        if let Some(WatchRollback { changes, written, .. }) = self.rollback.as_ref().filter(|it| !it.changes.is_empty())
        {
            let rows = changes.iter().map(|it| vec![it.action.clone(), it.kind.clone(), it.name.clone()]).collect();
            blocks.extend([Block::Table(vec!["ROLLBACK", "KIND", "NAME"], rows, ""), Block::Text(written.sentence())]);
        }
        blocks
    }
}

fn untouched_route(route: impl Into<String>) -> TouchedRoute {
    TouchedRoute { route: route.into(), ..TouchedRoute::default() }
}

/// A sentence for each port at which clients may be refused.
fn closed_entrances(reply: &WatchReply) -> impl Iterator<Item = String> {
    let ports =
        reply.closed_ports.iter().map(|port| format!("port {port} is closed now, so its clients are not counted"));
    ports.chain(reply.nodes.iter().flat_map(|node| {
        node.closed_listeners.iter().map(|listener| format!("the listener {listener} was closed on {}", node.node))
    }))
}

/// Stops watching the routes that a later change touches too: their failures could be its own.
fn leave_out_later(touched: &mut Vec<TouchedRoute>, reply: &WatchReply) -> Option<String> {
    let later: BTreeSet<&String> = reply.touched_later.iter().collect();
    let left_out: Vec<String> = touched.extract_if(.., |one| later.contains(&one.route)).map(|one| one.route).collect();
    (!left_out.is_empty())
        .then(|| format!("not watched after a later change touched them: {}", some_of(left_out, ", ")))
}

async fn conclude(session: &Session, revision: u64, time: Duration, end: WatchEnd) -> (WatchData, Option<Failure>) {
    let time = duration::text(duration::millis(time));
    let mut notes = Vec::new();
    let (verdict, requests, message) = match end {
        WatchEnd::Judged(TrafficVerdict::Broken(regressions)) => {
            return roll_back(session, revision, regressions).await;
        }
        WatchEnd::Judged(TrafficVerdict::Unharmed { requests }) => (
            "passed",
            requests,
            format!("Watched {requests} requests for {time}: the change did not make more of them fail."),
        ),
        WatchEnd::Judged(TrafficVerdict::Doubtful { requests, doubts }) => {
            let why = some_of(doubts, "; ");
            let message = format!(
                "Watched {requests} requests for {time}, but cannot confirm that traffic is unharmed: {why}. The change stays."
            );
            ("inconclusive", requests, message)
        }
        WatchEnd::Judged(TrafficVerdict::TooLittle { requests, failed, doubts }) => {
            notes.extend((!doubts.is_empty()).then(|| some_of(doubts, "; ")));
            let counts = format!("{requests} requests in {time}, of which {failed} failed");
            let message = format!(
                "There was too little traffic to judge, before or after the change: {counts}. The change stays."
            );
            ("too_little_traffic", requests, message)
        }
        WatchEnd::NothingTouched => {
            ("nothing_to_watch", 0, "The change touches no traffic that could be judged.".to_owned())
        }
        WatchEnd::Superseded(later) => (
            "superseded",
            0,
            format!("Stopped watching, because revision {later} changed the same resources or routes."),
        ),
        WatchEnd::Unfinished(failure) => {
            let message = format!("revision {revision} stays applied, but was not judged: {}", failure.message);
            let hint = format!("`quoratectl rollback {revision}` undoes it");
            let failure = Failure::new(Exit::Unreachable, "watch_unfinished", message.clone(), hint);
            return (WatchData { verdict: "unfinished", message, ..WatchData::default() }, Some(failure));
        }
    };
    (WatchData { verdict, message, requests, notes, ..WatchData::default() }, None)
}

async fn roll_back(session: &Session, revision: u64, regressions: Vec<Regression>) -> (WatchData, Option<Failure>) {
    let why = sentences(&regressions);
    let broken = regressions
        .iter()
        .map(|one| BrokenRoute { route: one.route.clone(), causes: vec![one.cause_for_rollback().to_owned()] })
        .collect();
    let message = format!("apply --watch: {why}");
    let request = RollbackRequest { revision, keep_revocations: true, broken, message, ..RollbackRequest::default() };
    session.client.restart();
    let call = async |channel, write: WriteOptions| {
        // `--if-revision` was meant for the change itself.
        let write = Some(WriteOptions { if_revision: None, no_wait: false, ..write });
        history(channel).rollback(RollbackRequest { write, ..request.clone() }).await
    };
    let done = session.client.write("quoratectl history --brief", call).await.and_then(|reply| {
        let ApplyReply { result, changes, warnings, is_repeated, .. } = reply;
        let has_effect = is_repeated || !changes.is_empty();
        Ok((has_effect, WatchRollback { changes, warnings, written: Written::from_answer(result)? }))
    });
    let stays = |cause: &str| format!("revision {revision} broke traffic, and is NOT rolled back ({cause}): {why}");
    let (verdict, message, hint) = match &done {
        Ok((true, _)) => {
            let hint = "correct or revert the files; if the change is meant, apply it without --watch";
            ("rolled_back", format!("revision {revision} broke traffic, and was rolled back: {why}"), hint.to_owned())
        }
        Ok((false, _)) => {
            let hint = format!("`quoratectl rollback {revision} --dry-run` shows who would regain access");
            ("not_rolled_back", stays("undoing it could give access back"), hint)
        }
        Err(failure) => ("not_rolled_back", stays(&failure.message), failure.hint.clone()),
    };
    let failure = Failure::new(Exit::Refused, verdict, message.clone(), hint);
    let (requests, rollback) = (regressions.iter().map(|one| one.requests).sum(), done.ok().map(|(_, it)| it));
    (WatchData { verdict, message, requests, regressions, rollback, ..WatchData::default() }, Some(failure))
}

async fn ask(session: &Session, request: WatchRequest) -> Result<WatchReply, Failure> {
    session.client.restart();
    session.client.read(async |channel| resources(channel).watch(request.clone()).await).await
}

fn sentences(regressions: &[Regression]) -> String {
    some_of(regressions.iter().map(Regression::sentence).collect(), "; ")
}

fn some_of(mut texts: Vec<String>, separator: &str) -> String {
    let more = texts.len().saturating_sub(NAMED_MAX);
    texts.truncate(NAMED_MAX);
    texts.extend((more > 0).then(|| format!("and {more} more")));
    texts.join(separator)
}
