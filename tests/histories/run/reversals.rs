//! The laws on going back: Undo, Restore and Watch.

use super::{Breach, Checked, Law, Run, ensure};
use crate::{
    exceptions, files,
    model::{
        Model,
        requests::{Cell, UNDEFINED},
    },
    step::{Action, File, Id, Owner, Spec, Step, Who},
};
use std::{collections::BTreeMap, thread, time::Duration};
use tests::json::{Value, json, list};

/// Every client that is served sends ten requests a second during a watch.
const TRAFFIC_PAUSE: Duration = Duration::from_millis(100);

/// On a starved machine, the traffic has too few rounds for a watch to tell a loss from chance.
const FAILED_ROUNDS_MIN: usize = 10;

impl Run {
    /// A change that is rolled back at once leaves the matrix as it was. The law Model has the same for use.
    pub(super) fn check_undo(&mut self, step: &Step, rejection: Option<&str>) -> Checked {
        let (changed, before, earlier) = &self.previous;
        if rejection.is_some() || !matches!(step.action, Action::Rollback(undone) if undone == *changed) {
            return Ok(());
        }
        let changes = &self.model.revision(*changed).expect("a revision").changes;
        let team = step.by.and_then(|name| self.model.operators[&name].team);
        let is_shared = team.is_some() && changes.values().flatten().flatten().any(|entry| entry.owner != team);
        if self.reach.excuses(exceptions::OWN_PART, is_shared) {
            return Ok(());
        }
        for (&cell, &old) in earlier {
            let (consumer, has_key) = match cell {
                Cell::Request(Some(it), _) => (before.holder(it), before.key_of(before.source(it)).is_some()),
                Cell::Lists(_, name) => (Some(name), false),
                _ => (None, false),
            };
            let deleted = consumer.filter(|name| matches!(changes.get(&Id::Consumer(*name)), Some([_, None])));
            let new = self.matrix[&cell];
            let is_undone = old == new
                || deleted.is_some_and(|name| {
                    self.reach.excuses(exceptions::KEYS, has_key && new == 401)
                        || self.reach.excuses(exceptions::DISABLED, before.disabled.contains_key(&name))
                        || self.reach.excuses(exceptions::SUSPENSION, old == 429)
                        || self.reach.excuses(exceptions::ERASED, self.calls[changed].1 == "consumers/erase")
                });
            ensure!(is_undone, Law::Undo, "a rollback restores the matrix", "{old} became {new}: {}", self.shown(cell));
        }
        self.reach.count("an immediate rollback");
        Ok(())
    }

    pub(super) fn restore(&mut self) -> Checked {
        let Some((backup, saved)) = self.backup.take() else { return Ok(()) };
        let output = self.site.restore();
        let lost: Vec<_> = list(&output, "lost_changes").iter().filter_map(Value::as_str).collect();
        self.transcript.push(format!("Restore, which lists {lost:?}"));
        let restored = self.model.restored(&backup, &lost);
        let allowed = restored.matrix();
        for (cell, new) in self.observe(&restored) {
            let old = self.matrix[&cell];
            let is_listed = new != 200
                || old == 200
                || self.reach.excuses(exceptions::LOST, matches!(allowed[&cell], 200 | UNDEFINED));
            ensure!(
                is_listed,
                Law::Restore,
                "a cell opens only for a listed cause",
                "{old} before: {}",
                self.shown(cell)
            );
            if new != 200 && old != 200 && saved.get(&cell) == Some(&200) {
                self.reach.count("a cell that a restore kept closed");
            }
        }
        Ok(())
    }

    /// Applies a change under traffic, and returns the state that the watch leaves.
    pub(super) fn watch(
        &mut self,
        step: &Step,
        owner: Option<Owner>,
        parts: [&[(Id, Spec)]; 2],
        applied: Model,
    ) -> Checked<Model> {
        let (verdict, failed_rounds) = self.apply_watched(owner, &files::file(&parts.concat()));
        self.reach.count(&format!("the verdict {verdict}"));
        let mut left = applied.clone();
        if applied.revision(step.number).is_some() {
            let mut newest = self.site.read("history/list?limit=1&brief=true")["revisions"][0].take();
            if newest["rollback_of"] != 0 {
                let restored =
                    Vec::from_iter(list(&newest, "changes").iter().map(|it| json!([it["kind"], it["name"]])));
                self.transcript.push(format!("  restored {}", json!(restored)));
                left = (applied.after_watch(step.number, |id| restored.contains(&json!(id.kind_and_name()))))
                    .map_err(|why| Breach(Law::Watch, "a rollback leaves a valid state", format!("{why:?}")))?;
                self.responses.insert(step.number + 1, newest.clone());
                newest["revision"] = newest["rollback_of"].take();
            }
            self.responses.insert(step.number, newest);
        }
        self.check_watched(step, owner, parts, (&verdict, failed_rounds), &left)?;
        Ok(left)
    }

    fn check_watched(
        &mut self,
        step: &Step,
        owner: Option<Owner>,
        parts: [&[(Id, Spec)]; 2],
        (verdict, failed_rounds): (&str, usize),
        left: &Model,
    ) -> Checked {
        let mut corrected = parts.concat();
        corrected.retain(|(_, spec)| !matches!(spec, Spec::Route(route) if route.is_mistyped && !route.is_retired));
        // Another policy of the same change can return what the named ones withdraw.
        let other_policies = parts[1].iter().filter(|(_, spec)| matches!(spec, Spec::Policy(_)));
        let access = Vec::from_iter(parts[0].iter().chain(other_policies).cloned());
        let matrices = [parts[0].to_vec(), access, corrected, parts.concat()].map(|resources| {
            let step = Step { action: Action::Apply(File::of(owner, resources)), ..*step };
            self.model.after(&step).as_ref().unwrap_or(&self.model).matrix()
        });
        let after = self.observe(left);
        // For each route: the callers that it served, and those that it has lost without an excuse.
        let mut routes = BTreeMap::<_, [usize; 2]>::new();
        for (cell, new) in &after {
            if let (Cell::Request(_, route), 200) = (cell, self.matrix[cell]) {
                let is_lost = *new == 404 || (*new != 200 && !names_callers(&self.model, &parts.concat()));
                let [served, lost] = routes.entry(*route).or_default();
                (*served, *lost) = (*served + 1, *lost + usize::from(is_lost));
            }
        }
        for (route, [served, lost]) in routes {
            let is_admitted = verdict != "passed" || lost * 4 < served || failed_rounds < FAILED_ROUNDS_MIN;
            ensure!(is_admitted, Law::Watch, "lost traffic never passes", "{route} lost {lost} of {served} callers");
        }
        for (cell, new) in after {
            let (old, [withdrawn, by_policies, meant, changed]) =
                (self.matrix[&cell], matrices.each_ref().map(|it| it[&cell]));
            if [withdrawn, meant].contains(&UNDEFINED) {
                continue;
            }
            let seen = format!("{verdict}: {old}, {changed} after the change, then {new}: {}", self.shown(cell));
            if old == 200 && ![withdrawn, by_policies, meant].contains(&200) {
                ensure!(new != 200, Law::Watch, "what is closed by name stays closed", "{seen}");
                self.reach.count("a cell that a watched change closed by name");
            }
            let is_known = [old, meant, changed].iter().any(|status| (*status == 200) == (new == 200));
            ensure!(is_known, Law::Watch, "a cell is as before or after the change", "{seen}");
            let is_lost = old == 200 && meant == 200 && new == 404;
            let claims_health = ["passed", "rolled_back", "nothing_to_watch"].contains(&verdict);
            ensure!(!is_lost || !claims_health, Law::Watch, "the verdict admits a lost route", "{seen}");
        }
        Ok(())
    }

    /// Returns the verdict, and in how many rounds of traffic a request failed.
    fn apply_watched(&mut self, owner: Option<Owner>, file: &str) -> (String, usize) {
        let open = self.matrix.iter().filter(|(_, status)| **status == 200);
        let requests: Vec<_> = open.filter_map(|(cell, _)| self.request_of(&self.model, *cell)).collect();
        let owner = owner.map_or(String::new(), |owner| format!(" --owner {owner}"));
        let (ctl, command) = (self.site.ctl(), format!("-o json apply -f - --watch 4s{owner}"));
        self.transcript.push(format!("    quoratectl {command} <<< {file}"));
        let mut failed_rounds = 0;
        let ran = thread::scope(|scope| {
            let watch = scope.spawn(|| ctl.run_with_input(command.split(' '), file));
            while !watch.is_finished() {
                let responses = self.site.gateway.ask_all(&requests).expect("the gateway responds");
                failed_rounds += usize::from(responses.iter().any(|response| response.status != 200));
                thread::sleep(TRAFFIC_PAUSE);
            }
            watch.join().unwrap()
        });
        let output =
            serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>().flatten().next().unwrap_or_default();
        (output["watch"]["verdict"].as_str().unwrap_or_else(|| panic!("no verdict: {ran}")).to_owned(), failed_rounds)
    }
}

/// Whether resources may withdraw access in a way that the watch ignores. A policy can also lose a name that it had.
fn names_callers(model: &Model, resources: &[(Id, Spec)]) -> bool {
    let is_name = |who| matches!(who, Some(Who::Consumer(_) | Who::Subject(..)));
    resources.iter().flat_map(|(id, spec)| model.spec(*id).into_iter().chain([spec])).any(|spec| match spec {
        Spec::Policy(statements) => statements.iter().any(|it| is_name(it.who) || is_name(it.except)),
        other => matches!(other, Spec::Consumer(_)),
    })
}
