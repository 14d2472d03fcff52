//! The values that `set` has given to variables. [`super::flow`] applies each `set` as requests pass it, so a value is
//! known only if its assignment ran. A variable that something else may have written since is marked as uncertain.
//! Variables that nginx computes when they are read, such as `$host` or those of a `map`, are left as they are.

use super::{BlockScope, answer, names, rewritten, search::NginxLocation, server::NginxServer, syntax::Directive};
use crate::{budget::ImportBudget, path::URL_BYTES_MAX};
use std::{collections::BTreeMap, rc::Rc};

/// The value of a variable that the import cannot know. No header or address with it is imported.
const UNCERTAIN: &str = "${uncertain__}";
/// The cost of copying one variable, for the import's budget.
const ENTRY_COST: usize = 32;

/// The assigned variables of some requests, by name. A value has no variable that was assigned before it.
#[derive(Clone, Debug, Default)]
pub struct VariableValues<'a>(BTreeMap<&'a str, Rc<str>>);

/// Whether an expanded text depends on a variable whose value the import cannot know.
pub fn is_uncertain(text: &str) -> bool {
    text.contains(UNCERTAIN)
}

/// Whether a directive assigns to a variable at its own line: `set`, or one of a module, such as `set_by_lua`.
pub fn is_assignment(directive: &Directive) -> bool {
    (directive.name == "set" || directive.name.starts_with("set_")) && directive.word(0).starts_with('$')
}

/// Whether a directive may skip the later assignments of its block, and still let the request go on.
pub fn may_stop(directive: &Directive) -> bool {
    match directive.name.as_str() {
        "break" => true,
        "rewrite" => !answer::redirects(directive) && !directive.word(2).is_empty(),
        "if" => directive.inside().iter().any(may_stop),
        _ => false,
    }
}

impl<'a> VariableValues<'a> {
    /// The values that the location of `auth_request` has, whichever location asks it.
    pub fn of_subrequest(server: &NginxServer<'a>, asked: &NginxLocation<'a>, budget: &ImportBudget) -> Self {
        let mut values = Self::default();
        values.run_subrequest(server, asked, true, budget);
        values
    }

    /// Applies an `auth_request`. Its subrequest shares the request's variables, and runs the server's `set` again.
    pub fn ask(
        &mut self,
        server: &NginxServer<'a>,
        caller: &BlockScope<'a>,
        asked: &NginxLocation<'a>,
        budget: &ImportBudget,
    ) {
        self.run_subrequest(server, asked, false, budget);
        for set in caller.nearest(&["auth_request_set"]) {
            self.0.insert(target_of(set), Rc::from(UNCERTAIN));
        }
    }

    /// Applies an assignment. Unless `is_certain`, it may not have run.
    pub fn assign(&mut self, server: &NginxServer<'_>, set: &'a Directive, is_certain: bool, budget: &ImportBudget) {
        let name = target_of(set);
        // A regular expression writes the variables of its named groups whenever it matches.
        let is_plain = set.name == "set" && !server.groups.contains(name);
        let value = self.expand(set.word(1)).filter(|value| is_plain && budget.spend(1, ENTRY_COST + value.len()));
        let value = value.filter(|value| is_certain || self.get(name) == Some(value.as_str()));
        self.0.insert(name, Rc::from(value.as_deref().unwrap_or(UNCERTAIN)));
    }

    /// Applies the assignments of an `if` that may or may not have held.
    pub fn pass_over(&mut self, server: &NginxServer<'_>, block: &'a Directive, budget: &ImportBudget) {
        for set in block.inside().iter().filter(|one| is_assignment(one)) {
            self.assign(server, set, false, budget);
        }
    }

    /// Applies a `rewrite`, which follows those of `earlier`.
    pub fn rewrite(&mut self, earlier: rewritten::RewriteHistory, changes_query: bool, budget: &ImportBudget) {
        self.0.retain(|name, _| !(changes_query && rewritten::is_of_query(name)));
        for value in self.0.values_mut().filter(|value| budget.spend(1, value.len()) && rewritten::is_read_by(value)) {
            *value = Rc::from(earlier.marked(value, changes_query));
        }
    }

    /// Applies the start of a location, in which groups such as `$1` belong to another expression.
    pub fn enter(&mut self, server: &NginxServer<'_>, budget: &ImportBudget) {
        let is_group = |name: &str| name.starts_with(|one: char| one.is_ascii_digit()) || server.groups.contains(name);
        for value in self.0.values_mut().filter(|value| budget.spend(1, value.len())) {
            if names::in_text(value).any(is_group) {
                *value = Rc::from(UNCERTAIN);
            }
        }
    }

    /// The value of a variable, given without its dollar sign.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| &**value)
    }

    /// Replaces the assigned variables in a text. `None` if the text or the result is too long.
    pub fn expand(&self, text: &str) -> Option<String> {
        names::replaced(text, URL_BYTES_MAX, |name| self.get(name))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The cost of copying the values, for the import's budget.
    pub fn cost(&self) -> usize {
        self.0.len() * ENTRY_COST
    }

    fn run_subrequest(
        &mut self,
        server: &NginxServer<'a>,
        asked: &NginxLocation<'a>,
        may_replace: bool,
        budget: &ImportBudget,
    ) {
        for block in [server.directive, asked.directive] {
            let mut is_certain = may_replace;
            for step in block.inside().iter().take_while(|_| budget.spend(1, 1)) {
                if is_assignment(step) && rewritten::is_read_by(step.word(1)) {
                    // The subrequest has another path and query.
                    self.0.insert(target_of(step), Rc::from(UNCERTAIN));
                } else if is_assignment(step) {
                    self.assign(server, step, is_certain, budget);
                } else if step.name == "if" && budget.spend(1, step.cost()) {
                    self.pass_over(server, step, budget);
                }
                is_certain &= !may_stop(step);
            }
        }
    }
}

fn target_of(assignment: &Directive) -> &str {
    assignment.word(0).trim_start_matches('$')
}
