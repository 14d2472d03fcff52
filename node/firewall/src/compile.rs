//! Compiles directives into rules: grouped by phase, in order, each with the values that it inspects.
//!
//! Many rules inspect the same few variables after the same few transformations. Each such pair is a *view*. A view is
//! computed once per request, together with the set of patterns that may match any of its texts. A rule that cannot
//! match then costs one comparison per variable.

use crate::{
    RuleFiles, RulePlace, RulesError, UnsupportedRule,
    exclusion::{RuleExclusion, Selector},
    operator::{OperatorInputs, RuleOperator},
    request::BodyProcessor,
    seclang::{self, ActionText, SecLangDirective},
    template::{Template, VariableSlots, slot_of},
    texts::{ChainId, Chains, Prefilter},
    transform::Transformation,
    variable::{Collection, RuleTarget},
};
use std::{collections::HashMap, sync::Arc};

/// The kind of message that a program inspects. Each side has its own program, so that its patterns cost the other side
/// nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Phases: before and after the body is read.
    Requests,
    /// Phases: configuration, then before and after the body is read.
    Responses,
}

/// Maximum phases in a program.
pub(crate) const PHASES: usize = 3;

/// All rules, ready to be evaluated.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) rules: Vec<CompiledRule>,
    /// The rule indexes of each phase.
    pub(crate) phases: [Vec<u32>; PHASES],
    pub(crate) sources: Vec<ValueSource>,
    pub(crate) views: Vec<TransformedSource>,
    pub(crate) chains: Chains,
    pub(crate) prefilter: Prefilter,
    pub(crate) slots: VariableSlots,
}

/// A rule, including the rules chained to it.
#[derive(Debug)]
pub(crate) struct CompiledRule {
    pub(crate) id: u32,
    pub(crate) tags: Vec<String>,
    pub(crate) message: Arc<str>,
    pub(crate) logs: bool,
    pub(crate) verdict: RuleDecision,
    /// The position in the phase at which evaluation continues after a match.
    pub(crate) skip_to: Option<usize>,
    /// Values excluded by `SecRuleUpdateTargetById`.
    pub(crate) excluded: Vec<RuleTarget>,
    pub(crate) links: Vec<RuleCondition>,
}

/// The effect of a matching rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleDecision {
    /// No decision: the rule only scores.
    None,
    Deny,
    /// Skip all remaining rules.
    Allow,
}

/// One condition of a rule.
#[derive(Debug)]
pub(crate) struct RuleCondition {
    pub(crate) lookup: ValueLookup,
    pub(crate) operator: RuleOperator,
    pub(crate) negated: bool,
    pub(crate) captures: bool,
    pub(crate) actions: Vec<RuleAction>,
}

/// How a condition finds its values.
#[derive(Debug)]
pub(crate) enum ValueLookup {
    /// `SecAction`: has no values and always matches.
    None,
    /// One view index for each variable that the rule names.
    Views(Vec<usize>),
    /// A single `TX` variable.
    Slot(usize, ChainId),
    /// The count of a single `TX` variable: 0 or 1.
    SlotCount(usize),
    /// Includes variables that rules modify, so the values are looked up each time.
    Own(CompiledSelection, Steps),
}

/// Selected values from several variables.
#[derive(Debug)]
pub(crate) struct CompiledSelection {
    pub(crate) targets: Vec<RuleTarget>,
    pub(crate) excluded: Vec<RuleTarget>,
}

/// Selected values from one request variable.
#[derive(Debug)]
pub(crate) struct ValueSource {
    /// The variable as written in the rules.
    name: String,
    pub(crate) target: RuleTarget,
    pub(crate) excluded: Vec<RuleTarget>,
}

/// The values of a source after some transformations.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TransformedSource {
    pub(crate) source: usize,
    pub(crate) steps: Steps,
}

/// The transformations applied to values before a rule sees them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Steps {
    pub(crate) chain: ChainId,
    /// Whether intermediate results are checked too (`multiMatch`).
    pub(crate) each: bool,
}

/// An action that runs for each matching value.
#[derive(Debug)]
pub(crate) enum RuleAction {
    /// Sets, increments or removes a `TX` variable.
    Set {
        name: VariableName,
        change: VariableChange,
    },
    Remove(Selector),
    Exclude(RuleExclusion),
    Processor(BodyProcessor),
    ForceBody,
    /// Switches to report-only mode for the rest of the evaluation.
    Report,
}

/// The variable that is set.
#[derive(Debug)]
pub(crate) enum VariableName {
    Slot(usize),
    Composed(Template),
}

/// How a variable changes.
#[derive(Debug)]
pub(crate) enum VariableChange {
    To(Template),
    By(Template, i64),
    Unset,
}

impl Program {
    /// Returns a view's index, adding the view if no rule uses it yet.
    fn view(&mut self, source: ValueSource, steps: Steps) -> usize {
        let known = self.sources.iter().position(|known| known.name == source.name);
        let view = TransformedSource { source: known.unwrap_or(self.sources.len()), steps };
        if known.is_none() {
            self.sources.push(source);
        }
        let known = self.views.iter().position(|known| *known == view);
        if known.is_none() {
            self.views.push(view);
        }
        known.unwrap_or(self.views.len() - 1)
    }
}

/// The beginning of `ver` in the rules of the Core Rule Set. Only these may be skipped, because every version has some that
/// need unsupported features. Any other rule was added by the operator, who relies on it.
const CORE_RULE_SET: &str = "OWASP_CRS/";

/// Collects rules in order and records unsupported constructs.
pub(crate) struct Compiler<'f> {
    side: Side,
    files: &'f RuleFiles,
    program: Program,
    required: Vec<Option<Vec<Vec<u8>>>>,
    markers: HashMap<String, [usize; PHASES]>,
    /// Rules with `skipAfter`. They are resolved at the end, because the marker may come later.
    skips: Vec<(usize, usize, String, RulePlace)>,
    /// For each phase whether `block` denies.
    denies: [bool; PHASES],
    open: Option<OpenChain>,
    pub(crate) unsupported: Vec<UnsupportedRule>,
}

/// A rule chain that is still being read.
struct OpenChain {
    rule: Result<CompiledRule, String>,
    id: u32,
    is_of_core: bool,
    place: RulePlace,
    /// `None` if the phase belongs to the other side.
    phase: Option<usize>,
    skip_after: Option<String>,
}

impl<'f> Compiler<'f> {
    pub(crate) fn new(files: &'f RuleFiles, side: Side) -> Result<Self, RulesError> {
        let program = Program {
            rules: Vec::new(),
            phases: Default::default(),
            sources: Vec::new(),
            views: Vec::new(),
            chains: Chains::new(),
            prefilter: Prefilter::new(&[]).map_err(|_| RulesError::TooLarge)?,
            slots: VariableSlots::new(),
        };
        Ok(Self {
            side,
            files,
            program,
            required: Vec::new(),
            markers: HashMap::new(),
            skips: Vec::new(),
            denies: [false; PHASES],
            open: None,
            unsupported: Vec::new(),
        })
    }

    /// Adds the rules of a file.
    pub(crate) fn add(&mut self, name: &str, text: &str) -> Result<(), RulesError> {
        for directive in seclang::read(name, text)? {
            let place = directive.place.clone();
            if self.open.is_some() && directive.name != "secrule" && directive.name != "secaction" {
                return Err(place.error("the previous rule has `chain`, but this directive is not a rule"));
            }
            self.directive(directive).map_err(|told| place.error(told))?;
        }
        match &self.open {
            Some(open) => Err(open.place.error("the rule has `chain`, but no rule follows it")),
            None => Ok(()),
        }
    }

    /// # Errors
    /// If a rule skips to a marker that does not exist.
    pub(crate) fn finish(mut self) -> Result<(Program, Vec<UnsupportedRule>), RulesError> {
        for (rule, phase, marker, place) in &self.skips {
            let Some(positions) = self.markers.get(marker) else {
                return Err(place.error(format!("unknown marker `{marker}`")));
            };
            if let Some(rule) = self.program.rules.get_mut(*rule) {
                rule.skip_to = positions.get(*phase).copied();
            }
        }
        let Program { rules, slots, .. } = &mut self.program;
        for link in rules.iter_mut().flat_map(|rule| &mut rule.links) {
            let ValueLookup::Own(selection, _) = &mut link.lookup else { continue };
            for target in selection.targets.iter_mut().filter(|target| target.collection == Collection::Tx) {
                let names = slots.names().iter().enumerate();
                let meant = names.filter(|(_, name)| target.selects(Some(name.as_bytes())));
                target.slots = meant.map(|(slot, _)| slot).collect();
            }
        }
        self.program.prefilter = Prefilter::new(&self.required).map_err(|_| RulesError::TooLarge)?;
        Ok((self.program, self.unsupported))
    }

    fn directive(&mut self, directive: SecLangDirective) -> Result<(), String> {
        let SecLangDirective { place, name, arguments } = directive;
        let argument = |index: usize| arguments.get(index).map(String::as_str).unwrap_or_default();
        match name.as_str() {
            "secrule" if arguments.len() < 2 => return Err("a rule needs variables and an operator".to_owned()),
            "secrule" => self.rule(place, Some((argument(0), argument(1))), argument(2))?,
            "secaction" => self.rule(place, None, argument(0))?,
            "secmarker" => {
                let positions = self.program.phases.each_ref().map(Vec::len);
                self.markers.insert(argument(0).to_owned(), positions);
            }
            "secdefaultaction" => {
                let actions = seclang::actions(argument(0));
                let phase = phase(self.side, &actions)?;
                if let Some(denies) = phase.and_then(|phase| self.denies.get_mut(phase)) {
                    *denies = actions.iter().any(|action| matches!(action.name.as_str(), "deny" | "drop" | "redirect"));
                }
            }
            "secruleremovebyid" | "secruleremovebytag" => {
                let ids = name.ends_with("id");
                for argument in &arguments {
                    let selector = if ids { Selector::ids(argument)? } else { Selector::tag(argument) };
                    // A removed rule is not evaluated, but keeps its position in the phase so that skip targets stay
                    // valid.
                    for rule in self.program.rules.iter_mut().filter(|rule| selector.covers(rule.id, &rule.tags)) {
                        rule.links.clear();
                    }
                }
            }
            "secruleupdatetargetbyid" | "secruleupdatetargetbytag" => {
                let ids = name.ends_with("id");
                let selector = if ids { Selector::ids(argument(0))? } else { Selector::tag(argument(0)) };
                for target in argument(1).split(',').flat_map(seclang::variables) {
                    let Some(target) = target.strip_prefix('!') else {
                        return Err(format!("`{target}` cannot be added to a rule: write a rule of your own for it"));
                    };
                    let target = RuleTarget::read(target)?;
                    for rule in self.program.rules.iter_mut().filter(|rule| selector.covers(rule.id, &rule.tags)) {
                        rule.excluded.push(target.clone());
                    }
                }
            }
            // These are either configured on the route or concern other parts of ModSecurity.
            "seccomponentsignature"
            | "seccollectiontimeout"
            | "secruleengine"
            | "secrequestbodyaccess"
            | "secresponsebodyaccess"
            | "secauditengine"
            | "secauditlog"
            | "secdebuglog"
            | "secdebugloglevel" => {}
            _ => {
                let reason = format!("the directive `{}` is not supported", name_shown(&name));
                self.unsupported.push(UnsupportedRule { rule: 0, place, reason });
            }
        }
        Ok(())
    }

    fn rule(&mut self, place: RulePlace, condition: Option<(&str, &str)>, actions: &str) -> Result<(), String> {
        let actions = seclang::actions(actions);
        let value =
            |name: &str| actions.iter().rev().find(|action| action.name == name).map(|action| action.value.as_str());
        let mut open = match self.open.take() {
            Some(open) => open,
            None => {
                let id = value("id").ok_or("the rule has no id")?;
                let id = id.parse().map_err(|_| format!("invalid rule id `{id}`"))?;
                let phase = phase(self.side, &actions)?;
                let rule = CompiledRule {
                    id,
                    tags: actions.iter().filter(|action| action.name == "tag").map(|tag| tag.value.clone()).collect(),
                    message: value("msg").unwrap_or_default().into(),
                    logs: !actions.iter().any(|action| action.name == "nolog"),
                    verdict: self.verdict(phase, &actions),
                    skip_to: None,
                    excluded: Vec::new(),
                    links: Vec::new(),
                };
                let is_of_core = value("ver").is_some_and(|version| version.starts_with(CORE_RULE_SET));
                OpenChain {
                    rule: Ok(rule),
                    id,
                    is_of_core,
                    place,
                    phase,
                    skip_after: value("skipafter").map(str::to_owned),
                }
            }
        };
        // Phase 1 rules also run for responses, but only configuration rules, which inspect nothing but `TX` variables.
        if self.side == Side::Responses
            && open.phase == Some(0)
            && condition.is_some_and(|(variables, _)| !reads_only_tx(variables))
        {
            open.phase = None;
        }
        if open.phase.is_some()
            && let Ok(rule) = &mut open.rule
        {
            match self.link(condition, &actions) {
                Ok(link) => rule.links.push(link),
                Err(reason) => open.rule = Err(reason),
            }
        }
        if actions.iter().any(|action| action.name == "chain") {
            self.open = Some(open);
            return Ok(());
        }
        let Some(phase) = open.phase else { return Ok(()) };
        match open.rule {
            // The request side has already reported this rule.
            Err(_) if self.side == Side::Responses && phase == 0 => {}
            Err(reason) if !open.is_of_core => {
                return Err(format!("the rule {} cannot be evaluated: {reason}: correct or remove it", open.id));
            }
            Err(reason) => self.unsupported.push(UnsupportedRule { rule: open.id, place: open.place, reason }),
            Ok(rule) => {
                let number = self.program.rules.len();
                self.program.rules.push(rule);
                self.program.phases.get_mut(phase).into_iter().for_each(|rules| rules.push(number as u32));
                self.skips.extend(open.skip_after.map(|marker| (number, phase, marker, open.place)));
            }
        }
        Ok(())
    }

    /// The decision of the rule's last disruptive action. `block` uses the phase's default action.
    fn verdict(&self, phase: Option<usize>, actions: &[ActionText]) -> RuleDecision {
        let verdict = actions.iter().rev().find_map(|action| match action.name.as_str() {
            "deny" | "drop" | "redirect" => Some(RuleDecision::Deny),
            "pass" => Some(RuleDecision::None),
            "allow" => Some(RuleDecision::Allow),
            _ => None,
        });
        let denies = phase.and_then(|phase| self.denies.get(phase)).is_some_and(|denies| *denies);
        verdict.unwrap_or(if denies { RuleDecision::Deny } else { RuleDecision::None })
    }

    fn link(&mut self, condition: Option<(&str, &str)>, actions: &[ActionText]) -> Result<RuleCondition, String> {
        let mut chain = ChainId::default();
        let mut done = Vec::new();
        for ActionText { name, value } in actions {
            match name.as_str() {
                "t" if value.eq_ignore_ascii_case("none") => chain = ChainId::default(),
                "t" => {
                    let next = Transformation::named(value);
                    let next = next.ok_or_else(|| format!("the transformation `{value}` is not supported"))?;
                    chain = self.program.chains.then(chain, next);
                }
                // Persistent collections are not stored. Rules that read them are unsupported.
                "setvar" if is_persistent_variable(value) => {}
                "expirevar" | "deprecatevar" => {}
                "setvar" => done.push(self.set_variable(value)?),
                "ctl" => done.extend(control(value)?),
                "id" | "phase" | "msg" | "tag" | "severity" | "ver" | "rev" | "maturity" | "accuracy" | "logdata"
                | "log" | "nolog" | "auditlog" | "noauditlog" | "capture" | "multimatch" | "chain" | "skipafter"
                | "pass" | "block" | "deny" | "drop" | "redirect" | "allow" | "status" => {}
                _ => return Err(format!("the action `{name}` is not supported")),
            }
        }
        let has = |name: &str| actions.iter().any(|action| action.name == name);
        let (lookup, (operator, negated)) = match condition {
            None => (ValueLookup::None, (RuleOperator::Always, false)),
            Some((variables, operator)) => {
                let lookup = self.lookup(variables, Steps { chain, each: has("multimatch") })?;
                let files = self.files;
                let file = |name: &str| files.data(name);
                let (slots, required) = (&mut self.program.slots, &mut self.required);
                (lookup, RuleOperator::read(operator, &mut OperatorInputs { slots, required, file: &file })?)
            }
        };
        Ok(RuleCondition { lookup, operator, negated, captures: has("capture"), actions: done })
    }

    fn lookup(&mut self, variables: &str, steps: Steps) -> Result<ValueLookup, String> {
        let (mut targets, mut excluded) = (Vec::new(), Vec::new());
        for variable in seclang::variables(variables) {
            match variable.strip_prefix('!') {
                Some(variable) => excluded.push((variable, RuleTarget::read(variable)?)),
                None => targets.push((variable, RuleTarget::read(variable)?)),
            }
        }
        if let ([(_, target)], []) = (targets.as_slice(), excluded.as_slice())
            && let Some(slot) = slot_of(target, &mut self.program.slots)
        {
            return Ok(if target.counts { ValueLookup::SlotCount(slot) } else { ValueLookup::Slot(slot, steps.chain) });
        }
        if targets.iter().any(|(_, target)| target.collection.changes()) {
            let unnamed = |named: Vec<(&str, RuleTarget)>| named.into_iter().map(|(_, target)| target).collect();
            return Ok(ValueLookup::Own(
                CompiledSelection { targets: unnamed(targets), excluded: unnamed(excluded) },
                steps,
            ));
        }
        let views = targets.into_iter().map(|(name, target)| {
            let excluded = excluded.iter().filter(|(_, excluded)| excluded.concerns(target.collection));
            let (names, excluded): (Vec<&str>, Vec<RuleTarget>) = excluded.cloned().unzip();
            let name = [&[name], names.as_slice()].concat().join("|!");
            self.program.view(ValueSource { name, target, excluded }, steps)
        });
        Ok(ValueLookup::Views(views.collect()))
    }

    /// Parses `tx.score=+5`.
    fn set_variable(&mut self, text: &str) -> Result<RuleAction, String> {
        let slots = &mut self.program.slots;
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let (unset, name) = name.strip_prefix('!').map_or((false, name), |name| (true, name));
        let name = name.get(..3).filter(|start| start.eq_ignore_ascii_case("tx.")).and_then(|_| name.get(3..));
        let name = Template::read(name.ok_or_else(|| format!("only `tx` can be set, not `{text}`"))?, slots)?;
        let name = match name.pieces.as_slice() {
            [crate::template::TemplatePiece::Text(text)] => {
                VariableName::Slot(slots.of(&String::from_utf8_lossy(text)))
            }
            _ => VariableName::Composed(name),
        };
        let change = match (unset, value.unwrap_or("1")) {
            (true, _) => VariableChange::Unset,
            (_, value) => match (value.strip_prefix('+'), value.strip_prefix('-')) {
                (Some(value), _) => VariableChange::By(Template::read(value, slots)?, 1),
                (_, Some(value)) => VariableChange::By(Template::read(value, slots)?, -1),
                _ => VariableChange::To(Template::read(value, slots)?),
            },
        };
        Ok(RuleAction::Set { name, change })
    }
}

fn name_shown(name: &str) -> String {
    name.chars().take(40).collect()
}

/// Whether a variable belongs to one of ModSecurity's persistent collections, such as per address, session or user.
fn is_persistent_variable(variable: &str) -> bool {
    let collection = variable.trim_start_matches('!').split('.').next().unwrap_or_default().to_ascii_lowercase();
    ["ip", "global", "session", "user", "resource"].contains(&collection.as_str())
}

/// Whether all the variables are `TX` variables, which rules set.
fn reads_only_tx(variables: &str) -> bool {
    seclang::variables(variables).into_iter().all(|variable| {
        let name = variable.trim_start_matches(['!', '&']);
        name.get(..2).is_some_and(|start| start.eq_ignore_ascii_case("tx"))
    })
}

/// A rule's phase index. `None` for phases of the other side and for the logging phase.
fn phase(side: Side, actions: &[ActionText]) -> Result<Option<usize>, String> {
    let phase = actions.iter().rev().find(|action| action.name == "phase").map_or("2", |phase| phase.value.as_str());
    Ok(match (side, phase) {
        (_, "1") => Some(0),
        (Side::Requests, "2" | "request") => Some(1),
        (Side::Responses, "3") => Some(1),
        (Side::Responses, "4" | "response") => Some(2),
        (_, "2" | "3" | "4" | "5" | "request" | "response" | "logging") => None,
        (_, other) => return Err(format!("invalid phase `{other}`")),
    })
}

/// Parses a `ctl` action such as `ruleRemoveById=1`. `None` for controls that concern other parts of ModSecurity.
fn control(text: &str) -> Result<Option<RuleAction>, String> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let targets = || {
        let (selector, target) = value.split_once(';').ok_or_else(|| format!("`{text}` names no variable"))?;
        Ok::<_, String>((selector, RuleTarget::read(target)?))
    };
    Ok(Some(match name.to_ascii_lowercase().as_str() {
        "ruleremovebyid" => RuleAction::Remove(Selector::ids(value)?),
        "ruleremovebytag" => RuleAction::Remove(Selector::tag(value)),
        "ruleremovetargetbyid" => {
            let (ids, target) = targets()?;
            RuleAction::Exclude(RuleExclusion::of(Selector::ids(ids)?, target))
        }
        "ruleremovetargetbytag" => {
            let (tag, target) = targets()?;
            RuleAction::Exclude(RuleExclusion::of(Selector::tag(tag), target))
        }
        "requestbodyprocessor" => {
            let processor = BodyProcessor::named(value);
            RuleAction::Processor(processor.ok_or_else(|| format!("the body processor `{value}` is not supported"))?)
        }
        "forcerequestbodyvariable" => RuleAction::ForceBody,
        "ruleengine" if value.eq_ignore_ascii_case("detectiononly") => RuleAction::Report,
        "ruleengine" if value.eq_ignore_ascii_case("off") => RuleAction::Remove(Selector::All),
        "auditengine" | "auditlogparts" | "ruleengine" => return Ok(None),
        _ => return Err(format!("the control `{name}` is not supported")),
    }))
}
