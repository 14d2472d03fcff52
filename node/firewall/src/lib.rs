//! A web application firewall: looks for attacks in requests by the rules of the OWASP Core Rule Set, which come as a folder of
//! files in the language of ModSecurity, and for what must not leave in answers.
//!
//! [`FirewallRules::compile`] reads them once. [`FirewallRules::inspect`] then looks at one request as a whole: the line, the headers and the
//! body, and [`FirewallRules::inspect_response`] at its answer. Neither has a clock nor a thread; who calls gives it a [`SearchBudget`], and a request that takes more is not passed.
//!
//! What makes it fast: each transformation of each value is computed once (`texts`), each value is searched once for the strings
//! without which the patterns of all rules cannot match (`literals`), and a rule asks a view of values, not each value
//! (`compile`, `evaluate`).

mod body;
mod compile;
mod evaluate;
mod exclusion;
mod files;
mod literals;
mod operator;
mod portable;
mod request;
mod seclang;
mod template;
mod texts;
mod transform;
mod variable;

#[cfg(test)]
mod tests;

pub use exclusion::RuleExclusion;
pub use files::RuleFiles;

use compile::{Compiler, Program, Side};
use std::{fmt, net::IpAddr, sync::Arc};

/// Says to the rules what the route's paranoia level is.
const PARANOIA_VARIABLE: &str = "quorate_paranoia";
/// The paranoia levels of the Core Rule Set.
pub const PARANOIA_MAX: u8 = 4;

/// A place in the rules.
#[derive(Clone, Debug)]
pub struct RulePlace {
    file: Arc<str>,
    line: u32,
}

impl RulePlace {
    fn error(&self, told: impl Into<String>) -> RulesError {
        RulesError::File { file: self.to_string(), told: told.into() }
    }
}

impl fmt::Display for RulePlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// Why there are no rules.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// A file cannot be read or understood. It names the line if there is one.
    #[error("{file}: {told}")]
    File {
        /// Its name, and the line.
        file: String,
        /// What is wrong.
        told: String,
    },
    /// The folder is not one of the Core Rule Set.
    #[error("{folder} has no rules: name the folder of the OWASP Core Rule Set, which has a folder `rules`")]
    NoRules {
        /// Its path.
        folder: String,
    },
    /// There is more than a rule set has.
    #[error("the rules are too large")]
    TooLarge,
}

/// A rule that is not evaluated, since something in it has no equivalent here.
#[derive(Clone, Debug)]
pub struct UnsupportedRule {
    /// Its id. 0 for directives that are no rules.
    pub rule: u32,
    /// Where it stands.
    pub place: RulePlace,
    /// What is not supported.
    pub reason: String,
}

/// Rules, ready to look at requests.
#[derive(Debug)]
pub struct FirewallRules {
    program: Program,
    responses: Program,
    unsupported: Vec<UnsupportedRule>,
    digest: String,
}

impl FirewallRules {
    /// Compiles the rules. It takes some hundred milliseconds.
    ///
    /// # Errors
    /// If a file has something else than directives, or a rule cannot stand where it does.
    pub fn compile(files: &RuleFiles) -> Result<Self, RulesError> {
        let (program, mut unsupported) = Self::program(files, Side::Requests)?;
        let (responses, more) = Self::program(files, Side::Responses)?;
        // Directives that are no rules are told once.
        unsupported.extend(more.into_iter().filter(|one| one.rule != 0));
        Ok(Self { program, responses, unsupported, digest: files.digest() })
    }

    fn program(files: &RuleFiles, side: Side) -> Result<(Program, Vec<UnsupportedRule>), RulesError> {
        let mut compiler = Compiler::new(files, side)?;
        compiler.add("base.conf", include_str!("base.conf"))?;
        if let Some((name, text)) = files.setup() {
            compiler.add(name, text)?;
        }
        compiler.add("route.conf", include_str!("route.conf"))?;
        for (name, text) in files.rules() {
            compiler.add(name, text)?;
        }
        compiler.finish()
    }

    /// Rules that look at requests.
    pub fn len(&self) -> usize {
        self.program.rules.len()
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.program.rules.is_empty()
    }

    /// Rules that look at responses.
    pub fn response_rules(&self) -> usize {
        let [_, phases @ ..] = &self.responses.phases;
        phases.iter().map(Vec::len).sum()
    }

    /// Rules that are not evaluated.
    pub fn unsupported(&self) -> &[UnsupportedRule] {
        &self.unsupported
    }

    /// Equal on two nodes if their rules are.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Looks at a request.
    pub fn inspect<'a>(
        &'a self,
        profile: &'a FirewallProfile,
        request: &SearchedRequest<'a>,
        budget: &SearchBudget<'_>,
    ) -> SearchResult {
        evaluate::inspect(&self.program, profile, request, budget)
    }

    /// Looks at the answer to a request.
    pub fn inspect_response<'a>(
        &'a self,
        profile: &'a FirewallProfile,
        response: &SearchedResponse<'a>,
        budget: &SearchBudget<'_>,
    ) -> SearchResult {
        evaluate::inspect_response(&self.responses, profile, response, budget)
    }
}

/// What happens to a request that the rules deny.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirewallMode {
    /// It is refused, and no more rules are evaluated.
    Block,
    /// It is told, with all rules that it hits.
    Report,
}

/// How the rules are applied on a route.
#[derive(Debug)]
pub struct FirewallProfile {
    paranoia: u8,
    mode: FirewallMode,
    exclusions: Vec<RuleExclusion>,
    /// For each rule whether it is left out.
    removed: Vec<bool>,
    /// The same for the rules for responses.
    removed_responses: Vec<bool>,
}

impl FirewallProfile {
    /// `paranoia` is 1 to 4: higher levels find more, and more that is none.
    pub fn new(rules: &FirewallRules, paranoia: u8, mode: FirewallMode, exclusions: &[RuleExclusion]) -> Self {
        let (whole, partly): (Vec<RuleExclusion>, Vec<_>) =
            exclusions.iter().cloned().partition(|one| one.targets.is_empty());
        let is_removed =
            |rule: &compile::CompiledRule| whole.iter().any(|exclusion| exclusion.covers_rule(rule.id, &rule.tags));
        let removed = |program: &Program| program.rules.iter().map(is_removed).collect();
        let (removed, removed_responses) = (removed(&rules.program), removed(&rules.responses));
        Self { paranoia: paranoia.clamp(1, PARANOIA_MAX), mode, exclusions: partly, removed, removed_responses }
    }
}

/// A request as it came.
#[derive(Clone, Copy, Debug)]
pub struct SearchedRequest<'a> {
    /// `GET`
    pub method: &'a [u8],
    /// The path and the query, not decoded.
    pub target: &'a [u8],
    /// `HTTP/1.1`
    pub protocol: &'a [u8],
    /// Names and values; HTTP/2 needs a `host` here too.
    pub headers: &'a [(&'a [u8], &'a [u8])],
    /// All of it.
    pub body: &'a [u8],
    /// The client.
    pub address: IpAddr,
}

/// An answer as it came.
#[derive(Clone, Copy, Debug)]
pub struct SearchedResponse<'a> {
    /// `200`
    pub status: u16,
    /// Names and values.
    pub headers: &'a [(&'a [u8], &'a [u8])],
    /// All of it, or its beginning. Not compressed.
    pub body: &'a [u8],
}

/// What a request may take.
pub struct SearchBudget<'b> {
    /// In the unit of [`SearchResult::cost`].
    pub cost_max: u64,
    /// Asked before each rule: whether the time is over.
    pub is_over: &'b dyn Fn() -> bool,
}

/// What the rules say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchOutcome {
    /// It may pass.
    Passed,
    /// A rule denies it.
    Denied,
    /// It took more than its budget. What it is is not known, so it must not pass.
    OverBudget,
}

/// What was found in a request.
#[derive(Debug)]
pub struct SearchResult {
    /// Whether it may pass.
    pub outcome: SearchOutcome,
    /// Whether a rule or the route says that it is only told.
    pub reports: bool,
    /// The sum of what the rules that matched count.
    pub score: u32,
    /// The rules that matched, in their order. Some dozens at most.
    pub hits: Vec<RuleHit>,
    /// What was done, in bytes that were read: the same for the same request.
    pub cost: u64,
}

/// A rule that matched.
#[derive(Clone, Debug)]
pub struct RuleHit {
    /// Its id.
    pub rule: u32,
    /// The variable that matched, `ARGS:comment`, without its value.
    pub variable: String,
    /// What the rule says it found.
    pub message: Arc<str>,
}
