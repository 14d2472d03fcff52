//! Keeps the values of variables for each [`FlowState`]. A state is copied at every branch, so it holds only an index.

use super::{FlowState, ServerFlow};
use crate::{
    budget::ImportBudget,
    nginx::{
        BlockScope,
        assignments::{self, VariableValues},
        auth_request, names,
        search::is_pass,
        syntax::Directive,
    },
};
use std::{collections::BTreeMap, rc::Rc};

impl<'f, 'a> ServerFlow<'f, 'a> {
    pub(super) fn values(&self, state: FlowState<'_, 'a>) -> Rc<VariableValues<'a>> {
        state.variables.and_then(|index| self.versions.get(index)).cloned().unwrap_or_default()
    }

    /// Gives a state a changed copy of its values.
    pub(super) fn change(
        &mut self,
        state: &mut FlowState<'f, 'a>,
        change: impl FnOnce(&mut VariableValues<'a>, &ImportBudget),
    ) {
        let values = self.values(*state);
        if !self.draft.budget.spend(1, values.cost()) {
            return;
        }
        let mut values = Rc::unwrap_or_clone(values);
        change(&mut values, &self.draft.budget);
        state.variables = (!values.is_empty()).then_some(self.versions.len());
        self.versions.extend(state.variables.map(|_| Rc::new(values)));
    }

    /// Applies an `if` for which the requests are not set apart.
    pub(super) fn pass_over(&mut self, block: &'a Directive, state: &mut FlowState<'f, 'a>) {
        let server = self.server;
        self.change(state, |values, budget| values.pass_over(server, block, budget));
        state.may_have_stopped |= assignments::may_stop(block);
    }

    /// Applies the `auth_request` of a location, if it has one.
    pub(super) fn ask(&mut self, state: &mut FlowState<'f, 'a>) {
        let (server, scope) = (self.server, self.scope(*state));
        if let Some(asked) = auth_request::asked(self.draft, server, &scope) {
            self.change(state, |values, budget| values.ask(server, &scope, asked, budget));
        }
    }
}

/// The assigned variables that the directives in scope read. Requests share an action only if these are equal.
pub(super) fn read_in<'s>(scope: &'s BlockScope<'_>) -> BTreeMap<&'s str, &'s str> {
    let all = scope.levels.iter().flat_map(|level| level.iter());
    let readers = all.filter(|one| one.name == "if" || one.name.ends_with("_header") || is_pass(one));
    let read = readers.flat_map(|one| &one.words).flat_map(|word| names::in_text(word));
    read.filter_map(|name| Some((name, scope.variables.get(name)?))).collect()
}

/// The steps of a block with its assignments, in their order.
pub(super) fn script_of(block: &Directive) -> Vec<&Directive> {
    block.inside().iter().filter(|one| super::is_step(one) || assignments::is_assignment(one)).collect()
}
