//! Evaluates the rules, in order, against one request or response.

use crate::{
    FirewallMode, FirewallProfile, RuleHit, SearchBudget, SearchOutcome, SearchResult, SearchedRequest,
    SearchedResponse,
    compile::{
        CompiledRule, PHASES, Program, RuleAction, RuleCondition, RuleDecision, Steps, TransformedSource, ValueLookup,
        ValueSource, VariableChange, VariableName,
    },
    exclusion::{RuleExclusion, Selector},
    operator::{self, RuleOperator},
    request::{BodyProcessor, Variables},
    template::{Template, TemplatePiece},
    texts::{Candidates, ChainId, TextId, Texts},
    transform::Classes,
    variable::{Collection, Item, RuleTarget},
};
use std::{borrow::Cow, net::IpAddr, ops::Range};

/// Maximum rule hits reported per request.
const HITS_MAX: usize = 32;
/// Maximum variables with names computed from the request, such as a counter per argument.
const DYNAMIC_VARIABLES_MAX: usize = 2_000;
/// Fixed cost of a rule, in bytes, on top of the text that it reads.
const RULE_COST: u64 = 4;
/// Fixed cost of each value that a rule inspects.
const VALUE_COST: u64 = 8;

/// The value of a `TX` variable.
#[derive(Clone, Copy)]
enum VariableValue {
    Number(i64),
    Text(TextId),
}

/// The values of a source, or of a view of it.
#[derive(Clone, Copy, Default)]
struct SourceValues {
    /// Start and end index into `items`.
    items: (usize, usize),
    candidates: Candidates,
    /// The union of the values' byte classes.
    classes: Classes,
}

struct Evaluation<'a, 'b> {
    program: &'a Program,
    profile: &'a FirewallProfile,
    /// For each rule, whether the profile excludes it.
    removed_rules: &'a [bool],
    budget: &'b SearchBudget<'b>,
    texts: Texts<'a>,
    variables: Variables,
    slots: Vec<Option<VariableValue>>,
    made: Vec<(Vec<u8>, VariableValue)>,
    /// The values of this phase's views and sources, stored contiguously.
    items: Vec<Item>,
    sources: Vec<Option<SourceValues>>,
    views: Vec<Option<SourceValues>>,
    /// The values that the current rule's conditions matched, exposed as `MATCHED_VARS`.
    matched: Vec<Item>,
    removed: Vec<Selector>,
    excluded: Vec<&'a RuleExclusion>,
    processor: Option<BodyProcessor>,
    forces_body: bool,
    reports: bool,
    hits: Vec<RuleHit>,
}

/// How a phase ended.
enum PhaseResult {
    Done,
    Allowed,
    OverBudget,
    Denied,
}

/// Inspects a request.
pub(crate) fn inspect<'a>(
    program: &'a Program,
    profile: &'a FirewallProfile,
    request: &SearchedRequest<'a>,
    budget: &SearchBudget<'_>,
) -> SearchResult {
    let mut texts = Texts::new(&program.chains, &program.prefilter);
    let variables = Variables::new(request, &mut texts);
    let mut evaluation = Evaluation::new(program, profile, &profile.removed, budget, texts, variables);
    let outcome = evaluation.run(request);
    evaluation.verdict(outcome, ["blocking_inbound_anomaly_score", "anomaly_score"])
}

/// Inspects a response.
pub(crate) fn inspect_response<'a>(
    program: &'a Program,
    profile: &'a FirewallProfile,
    response: &SearchedResponse<'a>,
    budget: &SearchBudget<'_>,
) -> SearchResult {
    let mut texts = Texts::new(&program.chains, &program.prefilter);
    let variables = Variables::of_response(response, &mut texts);
    let mut evaluation = Evaluation::new(program, profile, &profile.removed_responses, budget, texts, variables);
    let outcome = evaluation.run_phases(0..PHASES, |_, _| {});
    evaluation.verdict(outcome, ["blocking_outbound_anomaly_score", "outbound_anomaly_score"])
}

impl<'a, 'b> Evaluation<'a, 'b> {
    fn new(
        program: &'a Program,
        profile: &'a FirewallProfile,
        removed_rules: &'a [bool],
        budget: &'b SearchBudget<'b>,
        texts: Texts<'a>,
        variables: Variables,
    ) -> Self {
        let mut evaluation = Self {
            program,
            profile,
            removed_rules,
            budget,
            texts,
            variables,
            slots: vec![None; program.slots.names().len()],
            made: Vec::new(),
            items: Vec::with_capacity(512),
            sources: vec![None; program.sources.len()],
            views: vec![None; program.views.len()],
            matched: Vec::new(),
            removed: Vec::new(),
            excluded: Vec::new(),
            processor: None,
            forces_body: false,
            reports: profile.mode == FirewallMode::Report,
            hits: Vec::new(),
        };
        if let Some(slot) = program.slots.find(crate::PARANOIA_VARIABLE) {
            evaluation.set(slot, Some(VariableValue::Number(profile.paranoia.into())));
        }
        evaluation
    }

    /// Builds the result. `scores` names the variables that may hold the anomaly score.
    fn verdict(self, outcome: SearchOutcome, scores: [&str; 2]) -> SearchResult {
        let score = scores.into_iter().filter_map(|name| {
            let value = self.slots.get(self.program.slots.find(name)?).copied().flatten()?;
            Some(self.number(value))
        });
        let score = u32::try_from(score.max().unwrap_or(0)).unwrap_or(0);
        SearchResult { outcome, reports: self.reports, score, hits: self.hits, cost: self.texts.cost }
    }

    fn run(&mut self, request: &SearchedRequest<'a>) -> SearchOutcome {
        let media = self.variables.items(Collection::Headers).iter().find(|header| {
            header.name.is_some_and(|name| self.texts.bytes(name).eq_ignore_ascii_case(b"content-type"))
        });
        self.processor = Variables::processor_of(media.map_or(&[], |it| self.texts.bytes(it.value)), request.body);
        self.variables.set_processor(self.processor, &mut self.texts);
        self.run_phases(0..2, |evaluation, phase| {
            if phase == 1 {
                evaluation.variables.set_processor(evaluation.processor, &mut evaluation.texts);
                evaluation.variables.add_body(
                    request,
                    evaluation.processor,
                    evaluation.forces_body,
                    &mut evaluation.texts,
                );
            }
        })
    }

    /// Runs the phases, calling `before` to prepare each one.
    fn run_phases(&mut self, phases: Range<usize>, before: impl Fn(&mut Self, usize)) -> SearchOutcome {
        let mut denied = false;
        for phase in phases {
            before(self, phase);
            if self.variables.has_too_many_values {
                return SearchOutcome::TooManyValues;
            }
            self.items.clear();
            self.sources.fill(None);
            self.views.fill(None);
            match self.phase(phase, &mut denied) {
                PhaseResult::Done => {}
                PhaseResult::Allowed => break,
                PhaseResult::Denied => return SearchOutcome::Denied,
                PhaseResult::OverBudget => return SearchOutcome::OverBudget,
            }
        }
        if denied { SearchOutcome::Denied } else { SearchOutcome::Passed }
    }

    fn phase(&mut self, phase: usize, denied: &mut bool) -> PhaseResult {
        let program = self.program;
        let rules = program.phases.get(phase).map(Vec::as_slice).unwrap_or_default();
        let mut at = 0;
        while let Some(rule) = rules.get(at) {
            at += 1;
            let number = *rule as usize;
            let Some(rule) = program.rules.get(number) else { continue };
            self.texts.cost += RULE_COST;
            if self.is_over() {
                return PhaseResult::OverBudget;
            }
            if rule.links.is_empty()
                || self.removed_rules.get(number).copied().unwrap_or(false)
                || self.is_removed(rule)
                || !self.matches(rule)
            {
                continue;
            }
            if let Some(next) = rule.skip_to {
                at = next;
            }
            match rule.verdict {
                RuleDecision::None => {}
                RuleDecision::Allow => return PhaseResult::Allowed,
                RuleDecision::Deny if self.reports => *denied = true,
                RuleDecision::Deny => return PhaseResult::Denied,
            }
        }
        // The last rule may have stopped before its last value.
        if self.is_over() { PhaseResult::OverBudget } else { PhaseResult::Done }
    }

    fn is_over(&self) -> bool {
        self.texts.cost > self.budget.cost_max || (self.budget.is_over)()
    }

    fn is_removed(&self, rule: &CompiledRule) -> bool {
        self.removed.iter().any(|selector| selector.covers(rule.id, &rule.tags))
    }

    /// Whether all conditions of a rule hold.
    fn matches(&mut self, rule: &'a CompiledRule) -> bool {
        self.matched.clear();
        for link in &rule.links {
            if !self.holds(rule, link) {
                return false;
            }
        }
        if rule.logs && self.hits.len() < HITS_MAX {
            let label = |item: &Item| crate::logged::label(*item, &self.variables, &self.texts);
            let variable = self.matched.last().map(label).unwrap_or_default();
            self.hits.push(RuleHit { rule: rule.id, variable, message: std::sync::Arc::clone(&rule.message) });
        }
        true
    }

    fn holds(&mut self, rule: &'a CompiledRule, link: &'a RuleCondition) -> bool {
        match &link.lookup {
            ValueLookup::None => {
                self.act(link);
                true
            }
            ValueLookup::Slot(slot, chain) => {
                let Some(value) = self.slots.get(*slot).copied().flatten() else { return false };
                self.variable_holds(rule, link, value, *chain)
            }
            ValueLookup::SlotCount(slot) => {
                let is_set = self.slots.get(*slot).is_some_and(Option::is_some);
                self.variable_holds(rule, link, VariableValue::Number(is_set.into()), ChainId::default())
            }
            ValueLookup::Own(selection, steps) => {
                let start = self.items.len();
                selection.targets.iter().for_each(|target| self.look_up(target, &selection.excluded));
                let end = self.items.len();
                self.transform(start..end, *steps);
                let any = self.check_all(rule, link, (end, self.items.len()));
                self.items.truncate(start);
                any
            }
            ValueLookup::Views(views) => {
                let pattern = link.operator.number().filter(|_| !link.negated);
                let mut any = false;
                for view in views {
                    let seen = self.view(*view);
                    if pattern.is_none_or(|pattern| self.texts.may_match(seen.candidates, pattern)) {
                        any |= self.check_all(rule, link, seen.items);
                    }
                }
                any
            }
        }
    }

    /// Whether a `TX` variable satisfies a condition.
    fn variable_holds(
        &mut self,
        rule: &'a CompiledRule,
        link: &'a RuleCondition,
        value: VariableValue,
        chain: ChainId,
    ) -> bool {
        // Fast path: most rules of this kind only test the paranoia level.
        if let (VariableValue::Number(number), RuleOperator::Number { relation, with }) = (value, &link.operator)
            && chain == ChainId::default()
        {
            let holds = relation.holds(number, self.template_number(with)) != link.negated;
            if holds {
                self.act(link);
            }
            return holds;
        }
        let value = self.text(value);
        let value = self.texts.transformed(value, chain);
        self.check(rule, link, Item { collection: Collection::Tx, name: None, value })
    }

    /// Checks every value without stopping at the first match, because each match may set variables.
    fn check_all(&mut self, rule: &'a CompiledRule, link: &'a RuleCondition, (start, end): (usize, usize)) -> bool {
        let mut any = false;
        for at in start..end {
            let Some(item) = self.items.get(at).copied() else { break };
            any |= self.check(rule, link, item);
            if self.is_over() {
                break;
            }
        }
        any
    }

    /// A view's values, computed on first use.
    fn view(&mut self, number: usize) -> SourceValues {
        if let Some(Some(seen)) = self.views.get(number) {
            return *seen;
        }
        let program = self.program;
        let Some(TransformedSource { source, steps }) = program.views.get(number).copied() else {
            return SourceValues::default();
        };
        let selected = match (self.sources.get(source), program.sources.get(source)) {
            (Some(Some(selected)), _) => *selected,
            (_, Some(ValueSource { target, excluded, .. })) => {
                let start = self.items.len();
                self.look_up(target, excluded);
                let selected = self.seen(start);
                self.sources.get_mut(source).into_iter().for_each(|known| *known = Some(selected));
                selected
            }
            _ => return SourceValues::default(),
        };
        // Most transformations leave most values unchanged.
        let seen = if program.chains.keeps(steps.chain, selected.classes) {
            selected
        } else {
            let start = self.items.len();
            self.transform(selected.items.0..selected.items.1, steps);
            self.seen(start)
        };
        self.views.get_mut(number).into_iter().for_each(|known| *known = Some(seen));
        seen
    }

    /// Summarizes the items from `start` on: their byte classes, and the patterns that may match any of them.
    fn seen(&mut self, start: usize) -> SourceValues {
        let items = self.items.get(start..).unwrap_or_default();
        let values = items.iter().map(|item| item.value);
        let classes = values.clone().fold(0, |classes, value| classes | self.texts.classes(value));
        SourceValues { items: (start, self.items.len()), candidates: self.texts.union_of_candidates(values), classes }
    }

    /// Appends the values that a target selects to `items`.
    fn look_up(&mut self, target: &'a RuleTarget, excluded: &'a [RuleTarget]) {
        let start = self.items.len();
        match target.collection {
            Collection::Tx => self.push_tx_items(target),
            Collection::MatchedVar => self.items.extend(self.matched.last()),
            Collection::MatchedVars => self.items.extend(&self.matched),
            Collection::MatchedVarName => {
                let name = self.matched.last().map(|item| item.label(&self.texts)).unwrap_or_default();
                let value = self.texts.add(name.into_bytes());
                self.items.push(Item { collection: target.collection, name: None, value });
            }
            collection => {
                let (variables, texts) = (&self.variables, &self.texts);
                let selected = variables.items(collection).iter().filter(|item| {
                    target.selects(item.name.map(|name| texts.bytes(name)))
                        && !excluded.iter().any(|excluded| excluded.covers(**item, texts))
                });
                self.items.extend(selected);
            }
        }
        if target.counts {
            let count = self.items.len() - start;
            self.items.truncate(start);
            let value = self.texts.add(count.to_string().into_bytes());
            self.items.push(Item { collection: target.collection, name: None, value });
        }
        self.texts.cost += VALUE_COST * (self.items.len() - start) as u64;
    }

    /// Appends transformed copies of the items in `range`.
    fn transform(&mut self, range: Range<usize>, steps: Steps) {
        self.texts.cost += VALUE_COST * range.len() as u64;
        for at in range {
            let Some(item) = self.items.get(at).copied() else { return };
            if steps.each {
                self.each_step(item, steps.chain, self.items.len());
            } else {
                let value = self.texts.transformed(item.value, steps.chain);
                self.items.push(Item { value, ..item });
            }
        }
    }

    /// Appends an item and the result of each transformation step. Skips values that already occur from `start` on.
    fn each_step(&mut self, item: Item, chain: ChainId, start: usize) {
        let chains = &self.program.chains;
        if chains.keeps(chain, self.texts.classes(item.value)) {
            self.items.push(item);
            return;
        }
        if let Some(before) = chains.before(chain) {
            self.each_step(item, before, start);
        }
        let value = self.texts.transformed(item.value, chain);
        if !self.items.iter().skip(start).any(|known| known.value == value) {
            self.items.push(Item { value, ..item });
        }
    }

    /// Appends the `TX` variables that a target selects by name or pattern.
    fn push_tx_items(&mut self, target: &RuleTarget) {
        let program = self.program;
        for slot in &target.slots {
            let Some(value) = self.slots.get(*slot).copied().flatten() else { continue };
            let name = program.slots.names().get(*slot).map(String::as_bytes).unwrap_or_default();
            self.made_item(name.into(), value);
        }
        let made = self.made.iter().filter(|(name, _)| target.selects(Some(name))).cloned();
        for (name, value) in made.collect::<Vec<_>>() {
            self.made_item(name.into(), value);
        }
    }

    fn made_item(&mut self, name: Cow<'a, [u8]>, value: VariableValue) {
        let name = Some(self.texts.add(name));
        let value = self.text(value);
        self.items.push(Item { collection: Collection::Tx, name, value });
    }

    /// Checks a value against a condition, and runs the condition's actions if it matches.
    fn check(&mut self, rule: &'a CompiledRule, link: &'a RuleCondition, item: Item) -> bool {
        let answer = self.ask(link, item.value);
        if answer == link.negated || self.is_excluded(rule, item) {
            return false;
        }
        self.matched.push(item);
        self.act(link);
        true
    }

    fn is_excluded(&self, rule: &CompiledRule, item: Item) -> bool {
        let mut exclusions = self.profile.exclusions.iter().chain(self.excluded.iter().copied());
        rule.excluded.iter().any(|target| target.covers(item, &self.texts))
            || exclusions.any(|exclusion| exclusion.covers(rule.id, &rule.tags, item, &self.texts))
    }

    fn ask(&mut self, link: &'a RuleCondition, value: TextId) -> bool {
        if let Some(pattern) = link.operator.number()
            && !self.texts.may_match_text(value, pattern)
        {
            return false;
        }
        let length = self.texts.bytes(value).len() as u64;
        self.texts.cost += VALUE_COST;
        match &link.operator {
            RuleOperator::Pattern { regex, .. } => {
                self.texts.cost += 2 * length;
                let text = self.texts.bytes(value);
                // `is_match` is faster than `captures`, and most values do not match.
                let matches = regex.is_match(text);
                let captures = if matches && link.captures { regex.captures(text) } else { None };
                let Some(captures) = captures else { return matches };
                let captures: Vec<Option<Vec<u8>>> =
                    captures.iter().take(10).map(|group| group.map(|group| group.as_bytes().to_vec())).collect();
                for (slot, capture) in captures.into_iter().chain(std::iter::repeat(None)).take(10).enumerate() {
                    let capture = capture.map(|capture| VariableValue::Text(self.texts.add(capture)));
                    self.set(slot, capture);
                }
                true
            }
            RuleOperator::Phrases { automaton, .. } => {
                self.texts.cost += length;
                let text = self.texts.bytes(value);
                let Some(found) = automaton.find(text) else { return false };
                if link.captures {
                    let found = text.get(found.range()).unwrap_or_default().to_vec();
                    let found = self.texts.add(found);
                    self.set(0, Some(VariableValue::Text(found)));
                }
                true
            }
            RuleOperator::Text { relation, with } => {
                self.texts.cost += length;
                relation.holds(self.texts.bytes(value), &self.template(with))
            }
            RuleOperator::Number { relation, with } => {
                relation.holds(number_of(self.texts.bytes(value)), self.template_number(with))
            }
            RuleOperator::Bytes(refused) => {
                self.texts.cost += length;
                let is_refused = |byte: &u8| refused.get(usize::from(*byte)).copied().unwrap_or(true);
                self.texts.bytes(value).iter().any(is_refused)
            }
            RuleOperator::UrlEncoding => operator::has_invalid_url_encoding(self.texts.bytes(value)),
            RuleOperator::Utf8 => std::str::from_utf8(self.texts.bytes(value)).is_err(),
            RuleOperator::Address(networks) => {
                let address =
                    std::str::from_utf8(self.texts.bytes(value)).ok().and_then(|text| text.parse::<IpAddr>().ok());
                address.is_some_and(|address| networks.iter().any(|network| network.contains(&address)))
            }
            RuleOperator::Sql => {
                self.texts.cost += operator::sql_cost(self.texts.bytes(value));
                let classes = self.texts.classes(value);
                operator::is_sql(self.texts.bytes(value), classes)
            }
            RuleOperator::Script => {
                self.texts.cost += 8 * length;
                let classes = self.texts.classes(value);
                operator::is_script(self.texts.bytes(value), classes)
            }
            RuleOperator::Always => true,
            RuleOperator::Never => false,
        }
    }

    fn act(&mut self, link: &'a RuleCondition) {
        for action in &link.actions {
            match action {
                RuleAction::Set { name, change } => self.change(name, change),
                RuleAction::Remove(selector) => self.removed.push(selector.clone()),
                RuleAction::Exclude(exclusion) => self.excluded.push(exclusion),
                RuleAction::Processor(processor) => {
                    self.processor = Some(*processor);
                    self.variables.set_processor(self.processor, &mut self.texts);
                }
                RuleAction::ForceBody => self.forces_body = true,
                RuleAction::Report => self.reports = true,
            }
        }
    }

    fn change(&mut self, name: &'a VariableName, change: &'a VariableChange) {
        let composed;
        let slot = match name {
            VariableName::Slot(slot) => Some(*slot),
            VariableName::Composed(template) => {
                composed = self.template(template).to_ascii_lowercase();
                std::str::from_utf8(&composed).ok().and_then(|name| self.program.slots.find(name))
            }
        };
        let made_name = match name {
            VariableName::Composed(template) if slot.is_none() => self.template(template).to_ascii_lowercase(),
            _ => Vec::new(),
        };
        let value = match change {
            VariableChange::Unset => None,
            VariableChange::To(template) => Some(self.template_value(template)),
            VariableChange::By(template, sign) => {
                let before = match slot {
                    Some(slot) => self.slots.get(slot).copied().flatten(),
                    None => self.made.iter().find(|(name, _)| *name == made_name).map(|(_, value)| *value),
                };
                let before = before.map_or(0, |value| self.number(value));
                Some(VariableValue::Number(before.saturating_add(sign * self.template_number(template))))
            }
        };
        match (slot, value) {
            (Some(slot), value) => self.set(slot, value),
            (None, None) => self.made.retain(|(name, _)| *name != made_name),
            (None, Some(value)) => match self.made.iter().position(|(name, _)| *name == made_name) {
                Some(known) => self.made.get_mut(known).into_iter().for_each(|(_, known)| *known = value),
                None if self.made.len() < DYNAMIC_VARIABLES_MAX => self.made.push((made_name, value)),
                None => {}
            },
        }
        // Variables with computed names are found by linear search.
        self.texts.cost += VALUE_COST + self.made.len() as u64;
    }

    fn set(&mut self, slot: usize, value: Option<VariableValue>) {
        if let Some(variable) = self.slots.get_mut(slot) {
            *variable = value;
        }
    }

    fn text(&mut self, value: VariableValue) -> TextId {
        match value {
            VariableValue::Text(text) => text,
            VariableValue::Number(number) => self.texts.add(number.to_string().into_bytes()),
        }
    }

    fn number(&self, value: VariableValue) -> i64 {
        match value {
            VariableValue::Number(number) => number,
            VariableValue::Text(text) => number_of(self.texts.bytes(text)),
        }
    }

    fn template_number(&self, template: &Template) -> i64 {
        match (template.number, template.pieces.as_slice()) {
            (Some(number), _) => number,
            (_, [TemplatePiece::Slot(slot)]) => {
                self.slots.get(*slot).copied().flatten().map_or(0, |value| self.number(value))
            }
            _ => number_of(&self.template(template)),
        }
    }

    fn template_value(&mut self, template: &'a Template) -> VariableValue {
        match (template.number, template.pieces.as_slice()) {
            (Some(number), _) => VariableValue::Number(number),
            (_, [TemplatePiece::Slot(slot)]) if let Some(value) = self.slots.get(*slot).copied().flatten() => value,
            (_, [TemplatePiece::Text(text)]) => VariableValue::Text(self.texts.add(text.as_slice())),
            _ => {
                let text = self.template(template).into_owned();
                VariableValue::Text(self.texts.add(text))
            }
        }
    }

    /// Expands the variables in a template.
    fn template<'t>(&'t self, template: &'t Template) -> Cow<'t, [u8]> {
        if let [piece] = template.pieces.as_slice() {
            return self.piece(piece);
        }
        let mut text = Vec::with_capacity(64);
        template.pieces.iter().for_each(|piece| text.extend_from_slice(&self.piece(piece)));
        text.into()
    }

    fn piece<'t>(&'t self, piece: &'t TemplatePiece) -> Cow<'t, [u8]> {
        match piece {
            TemplatePiece::Text(text) => text.into(),
            TemplatePiece::Slot(slot) => match self.slots.get(*slot).copied().flatten() {
                Some(VariableValue::Text(text)) => self.texts.bytes(text).into(),
                Some(VariableValue::Number(number)) => Cow::Owned(number.to_string().into_bytes()),
                None => Cow::Borrowed(&[]),
            },
            TemplatePiece::Variable(target) => match target.collection {
                Collection::MatchedVar => {
                    self.matched.last().map(|item| self.texts.bytes(item.value)).unwrap_or_default().into()
                }
                Collection::MatchedVarName => {
                    self.matched.last().map(|item| item.label(&self.texts)).unwrap_or_default().into_bytes().into()
                }
                collection => {
                    let mut items = self.variables.items(collection).iter();
                    let item = items.find(|item| target.selects(item.name.map(|name| self.texts.bytes(name))));
                    item.map(|item| self.texts.bytes(item.value)).unwrap_or_default().into()
                }
            },
        }
    }
}

/// Parses a text's leading number, like C's `atoi`.
fn number_of(text: &[u8]) -> i64 {
    let text = text.trim_ascii_start();
    let (negative, digits) = match text.split_first() {
        Some((b'-', digits)) => (true, digits),
        Some((b'+', digits)) => (false, digits),
        _ => (false, text),
    };
    let digits = digits.iter().take_while(|byte| byte.is_ascii_digit());
    let number = digits.fold(0i64, |number, digit| number.saturating_mul(10).saturating_add(i64::from(digit - b'0')));
    if negative { -number } else { number }
}
