//! The law Preview: `diff`, `rollback --dry-run` and `explain` say what happens.

use super::{Checked, Law, Run, ensure};
use crate::{
    exceptions,
    model::{
        Model,
        requests::{Cell, Matrix},
    },
    site::FIRST_ADMIN,
    step::{Action, Id, Name, Number, Role, Step},
};
use tests::json::{Value, json, list};

impl Run {
    pub(super) fn preview(&mut self, step: &Step, method: &str, body: &Value) -> Option<(u16, Value)> {
        let mut body = body.clone();
        match method {
            "resources/apply" => body["compare_access"] = true.into(),
            "history/rollback" | "keys/import" => {}
            _ => return None,
        }
        body["dry_run"] = true.into();
        Some(self.site.call(self.certificate(step.by), method, &body))
    }

    /// A preview fails exactly if the command does, and lists the same changes.
    pub(super) fn check_foreseen(&mut self, step: &Step, preview: &(u16, Value), status: u16, real: &Value) -> Checked {
        let changes = |response: &Value| -> Vec<Value> {
            let changes = response["changes"].as_array().into_iter().flatten();
            changes.map(|it| json!([it["action"], it["kind"], it["name"], it["keys"]])).collect()
        };
        let is_viewer = step.by.is_some_and(|name| self.model.operators[&name].role == Role::Viewer);
        let (foreseen, preview) = preview;
        let is_same = (*foreseen == 200, changes(preview)) == (status == 200, changes(real))
            || self.reach.excuses(exceptions::VIEWER, is_viewer);
        ensure!(is_same, Law::Preview, "a preview has the command's outcome", "{real}, but the preview had {preview}");
        Ok(())
    }

    pub(super) fn check_announced(
        &mut self,
        step: &Step,
        preview: &Value,
        before: &Model,
        earlier: &Matrix,
    ) -> Checked {
        let Some(access) = preview["access"].as_array() else { return Ok(()) };
        let team = step.by.and_then(|name| before.operators[&name].team);
        for (&cell, &old) in earlier {
            let (Cell::Request(credential, route), new) = (cell, self.matrix[&cell]) else { continue };
            let models = [before, &self.model];
            let consumer = credential.and_then(|number| before.key_of(number)).map(|key| key.consumer);
            let says = |fields: &[&str], anyone: bool| {
                let rows = access.iter().filter(|row| row["route"] == json!(route) && row["anyone"] == anyone);
                rows.filter(|row| anyone || row["consumer"] == json!(consumer))
                    .any(|row| fields.iter().any(|it| row[it] != json!([])))
            };
            let routes = models.map(|model| model.route(Id::Route(route)));
            let is_hidden = |id| team.is_some() && models.iter().all(|model| model.team(id) != team);
            // A token adds its own roles and claims to those of a consumer.
            let versions = models.map(|model| model.consumer(before.holder(credential?)?));
            let is_edited = versions[1].is_some() && versions[0] != versions[1];
            let fields = [if new == 200 { "gains" } else { "loses" }, "depends"];
            let is_announced = (old == 200) == (new == 200)
                || says(&fields, false)
                || says(&fields, true)
                || self.reach.excuses(
                    exceptions::IDLE_ROUTE,
                    new == 401 && routes.map(|it| it.map(|it| it.takes_keys)) == [Some(true), Some(false)],
                )
                || (new == 200 && credential.is_some_and(|it| is_noted(preview, before, it, route)))
                || self.reach.excuses(
                    exceptions::TOKENS,
                    (new != 200 || is_edited) && credential.is_some() && consumer.is_none(),
                )
                || (old == 404 && new == 200 && is_reached(preview, route))
                || self.reach.excuses(exceptions::PATHS, new != 200 && routes[1].is_some_and(|it| it.is_mistyped))
                || self.reach.excuses(
                    exceptions::TEAM,
                    (is_hidden(Id::Route(route)) || consumer.map(Id::Consumer).is_some_and(is_hidden))
                        && (new != 200 || preview["access_notes"].to_string().contains("outside the team")),
                );
            let rule = if new == 200 { "a gain is announced" } else { "a loss is announced" };
            ensure!(is_announced, Law::Preview, rule, "{old} became {new}: {}\n{preview}", self.shown(cell));
            let is_false = (new == 403 && says(&["gains"], credential.is_none()))
                || (new == 200 && says(&["loses"], credential.is_none()) && !says(&["gains", "depends"], true));
            ensure!(
                !is_false,
                Law::Preview,
                "an announcement is true",
                "{old} became {new}: {}\n{preview}",
                self.shown(cell)
            );
        }
        self.check_overridden(step, preview, &before.seen_by(team))
    }

    /// A rollback names the later revisions whose result it replaces.
    fn check_overridden(&mut self, step: &Step, preview: &Value, before: &Model) -> Checked {
        let (Action::Rollback(undone), Some(revision)) = (&step.action, self.model.revision(step.number)) else {
            return Ok(());
        };
        for later in revision.changes.keys().filter_map(|id| before.changes_of(*id, undone + 1).next()) {
            let number = self.revision(later.number).expect("a revision").to_string();
            let messages = list(preview, "warnings").iter().filter_map(|warning| warning["message"].as_str());
            let is_named =
                messages.flat_map(|it| it.split(|letter: char| !letter.is_ascii_digit())).any(|it| it == number);
            ensure!(is_named, Law::Preview, "a rollback names what it overrides", "no revision {number} in {preview}");
            self.reach.count("a rollback over later revisions");
        }
        Ok(())
    }

    /// Explains one cell that the step has changed, or else any cell.
    pub(super) fn check_explained(&mut self, step: &Step, earlier: &Matrix) -> Checked {
        let requests = self.matrix.iter().filter(|(cell, _)| matches!(cell, Cell::Request(..)));
        let (same, changed): (Vec<_>, Vec<_>) = requests.partition(|(cell, status)| earlier.get(cell) == Some(status));
        let cells = if changed.is_empty() { same } else { changed };
        let (&cell, &status) = cells[step.number as usize / 2 % cells.len()];
        let Cell::Request(credential, route) = cell else { return Ok(()) };
        let (_, said) = self.site.call(FIRST_ADMIN, "resources/explain", &self.explaining(credential, route));
        ensure!(
            said["allowed"] == (status == 200),
            Law::Preview,
            "explain agrees",
            "{status}: {}\n{said}",
            self.shown(cell)
        );
        if let Ok(caller) = self.model.decide(credential, Id::Route(route)) {
            let consumer = caller.consumer.map_or(String::new(), |name| name.to_string());
            ensure!(
                said["consumer"] == consumer,
                Law::Preview,
                "explain names the caller",
                "{}\n{said}",
                self.shown(cell)
            );
        }
        Ok(())
    }
}

/// Whether a note says that requests without a route now reach this one.
fn is_reached(preview: &Value, route: Name) -> bool {
    let notes = preview["access_notes"].to_string();
    ["", "open "].iter().any(|kind| notes.contains(&format!("had no route, and now reach the {kind}route {route}")))
}

/// Whether a note names the route, or a token's issuer or consumer. A row on that consumer stands for its tokens too.
fn is_noted(preview: &Value, model: &Model, credential: Number, route: Name) -> bool {
    let (source, mut phrases) = (model.source(credential), vec![format!("may gain the route {route}")]);
    if model.key_of(credential).is_some() {
        let mut notes = list(preview, "access_notes").iter().filter_map(Value::as_str);
        return notes.any(|note| note.contains("`api_key`") && note.ends_with(&format!("may gain the route {route}")));
    }
    let consumer = model.holder(credential);
    phrases.extend(model.claims(source).map(|claims| format!("tokens of {} may gain every", claims.issuer)));
    phrases.extend(consumer.map(|name| format!("consumer {name} may gain")));
    let is_gain = |row: &Value| row["gains"] != json!([]) || row["depends"] != json!([]);
    let is_own = |row: &Value| row["route"] == json!(route) && row["consumer"] == json!(consumer);
    let notes = preview["access_notes"].to_string();
    phrases.iter().any(|it| notes.contains(it)) || list(preview, "access").iter().any(|row| is_own(row) && is_gain(row))
}
