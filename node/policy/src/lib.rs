//! Cedar policies: parsing, static analysis and evaluation. This is the only crate that knows Cedar. `resources`
//! decides which policies a route has, and `access` identifies the caller.
//!
//! The vocabulary: the principal is `Consumer::"name"`, or `Subject::"issuer/subject"` for a token that names no
//! consumer. A caller without a credential has the type `Anonymous`. The principal is in its `Role::"name"`s and has string attributes. The action is the method, such as `Action::"GET"`.
//! The resource is `Route::"name"`, with string attributes. [`ContextUse`] describes the context. [`PolicyChecker`]
//! checks new policies against this vocabulary.

mod compliance;
mod denied_paths;
mod evaluate;
mod group;
mod named;
mod nearest;
mod nesting;
mod outlook;
mod parameters;
mod reach;
mod reads;
mod schema;

pub use compliance::{AuditedResource, ComplianceResult, ComplianceRule, ComplianceRules};
pub use evaluate::{
    ENVIRONMENT, FROM_ENVIRONMENTS, PolicyDecision, Principal, PrincipalId, RequestAttributes, RoutePolicies,
    STACK_BYTES,
};
pub use group::StatementGroup;
pub use named::{NamedCaller, StatementCallers};
pub use nearest::nearest;
pub use nesting::copied_bytes;
pub use outlook::{Outlook, PolicyOutlook, document_of};
pub use parameters::ParameterUse;
pub use reach::{ForbidReach, RouteOutline};
pub use reads::StatementReads;
pub use schema::{CONTEXT_ATTRIBUTES, ENTITY_TYPES, PolicyChecker, SchemaReport, Vocabulary};

use cedar_policy::{
    ActionConstraint, Effect, EntityId, EntityTypeName, EntityUid, PolicyId, PolicySet, PrincipalConstraint,
    ResourceConstraint, ffi::DetailedError,
};
use machine::Name;
use std::{
    str::FromStr,
    sync::{Arc, LazyLock},
};

/// The entity type of a caller without a credential.
pub const ANONYMOUS: &str = "Anonymous";

/// Maximum statements in one document. Each costs about a microsecond per evaluation.
const STATEMENTS_MAX: usize = 1_000;

/// Stack size for Cedar's parser, which needs several kilobytes for each of [`nesting::LEVELS_MAX`] levels, and five
/// times as much in a debug build.
const READING_STACK_BYTES: usize = 16 << 20;

/// Number of documents that are parsed as one text. Cedar's parser builds its lexer automaton for each text, which
/// takes a hundred times as long as parsing a short policy. Larger batches gain little, and each policy retains the
/// whole text that it was parsed from.
const BATCH: usize = 32;
/// Maximum length of such a text, because parsing takes some hundred times as much memory.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The annotation of the dummy policy that follows each document in a batch.
const SEPARATOR: &str = "quorate_end_of_document";

/// A parsed policy document.
#[derive(Debug)]
pub struct Policy {
    /// In the order of the text.
    pub statements: Vec<Statement>,
    /// Offset of this document in the text that Cedar parsed, which can hold several documents.
    pub(crate) start: usize,
}

/// One `permit` or `forbid`.
#[derive(Clone, Debug)]
pub struct Statement {
    /// Its id is the document's name, with `#n` if there are several.
    pub(crate) cedar: cedar_policy::Policy,
    /// The routes that it can apply to.
    pub scope: RouteScope,
    /// How much of a request the statement reads.
    pub context: ContextUse,
    /// The requests that it can match, if it is a `forbid`.
    pub reach: Option<Arc<ForbidReach>>,
    /// The names and values that it reads.
    pub reads: Arc<StatementReads>,
    /// Whether it is a `forbid` that names a `Subject`, or reads the `issuer` or `subject` of one.
    singles_out_subjects: bool,
    /// The name and value of an attribute without which a caller neither matches it nor makes it fail.
    needed_attribute: Option<(String, String)>,
    denied_paths: Vec<denied_paths::DeniedPath>,
}

impl Statement {
    /// Whether it is a `permit`.
    #[must_use]
    pub fn permits(&self) -> bool {
        self.cedar.effect() == Effect::Permit
    }

    /// Whether its scope says `principal is Anonymous`.
    #[must_use]
    pub fn names_anonymous(&self) -> bool {
        names_anonymous(&self.cedar)
    }

    /// The actions that its scope names. `None` if it applies to every action.
    #[must_use]
    pub fn actions(&self) -> Option<Vec<String>> {
        let actions = match self.cedar.action_constraint() {
            ActionConstraint::Any => return None,
            ActionConstraint::Eq(action) => vec![action],
            ActionConstraint::In(actions) => actions,
        };
        Some(actions.iter().map(|action| action.id().unescaped().to_owned()).collect())
    }

    /// Whether it applies to every caller, without a condition.
    #[must_use]
    pub fn is_unconditional(&self) -> bool {
        self.cedar.principal_constraint() == PrincipalConstraint::Any && !self.cedar.has_non_scope_constraint()
    }
}

/// Which routes a statement can apply to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteScope {
    /// Every route.
    Any,
    /// The route of this name.
    One(String),
    /// No route: the statement names a resource of another type.
    Never,
}

/// How much of the request a decision reads, besides the caller, the method and the route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContextUse {
    /// Nothing, so the decision can be cached.
    #[default]
    Nothing,
    /// Only `context.scopes` and `context.claims`, so the decision can be cached per credential.
    Credential,
    /// Also `context.client`, so the decision can be cached per credential and address.
    Client,
    /// Something else that differs between requests.
    Request,
    /// Also `context.params`.
    Parameters,
}

/// An error in the text of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyTextError {
    /// Bytes from the beginning of the text.
    pub offset: Option<usize>,
    /// What is wrong, for the author of the policy.
    pub message: String,
}

/// An entity that a policy names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyReference {
    /// `Consumer::"…"`
    Consumer(String),
    /// `Subject::"…"`
    Subject(String),
    /// `Role::"…"`
    Role(String),
    /// `Route::"…"`
    Route(String),
    /// `Action::"…"`
    Action(String),
    /// An entity of an unknown type.
    Unknown(String),
}

impl Policy {
    /// # Errors
    /// Every error that the parser could distinguish.
    pub fn read(name: &Name, text: &str) -> Result<Self, Vec<PolicyTextError>> {
        if let Some(offset) = nesting::too_deep(text) {
            let message = format!(
                "expressions are nested more than {} deep (every `&&` and `||` of a chain counts): split the \
                 statement, or test set membership with `[…].contains(…)` or `in`",
                nesting::LEVELS_MAX
            );
            return Err(vec![PolicyTextError { offset: Some(offset), message }]);
        }
        stacker::grow(READING_STACK_BYTES, || Self::parse(name, text))
    }

    /// Parses documents lazily and in order.
    pub fn read_all<'a>(
        documents: &'a [(&'a Name, &'a str)],
    ) -> impl Iterator<Item = Result<Self, Vec<PolicyTextError>>> + 'a {
        documents.chunks(BATCH).flat_map(Self::read_batch)
    }

    /// Parses all documents as one text. If one of them has an error, parses each half separately.
    fn read_batch(documents: &[(&Name, &str)]) -> Vec<Result<Self, Vec<PolicyTextError>>> {
        match documents {
            [] => Vec::new(),
            [(name, text)] => vec![Self::read(name, text)],
            _ => match stacker::grow(READING_STACK_BYTES, || Self::parse_batch(documents)) {
                Some(policies) => policies.into_iter().map(Ok).collect(),
                None => {
                    let (first, second) = documents.split_at(documents.len() / 2);
                    let mut policies = Self::read_batch(first);
                    policies.extend(Self::read_batch(second));
                    policies
                }
            },
        }
    }

    /// Parses several documents at once. Returns `None` if one must be parsed alone, usually to report its errors.
    fn parse_batch(documents: &[(&Name, &str)]) -> Option<Vec<Self>> {
        let mut text = String::new();
        let mut starts = Vec::with_capacity(documents.len());
        for (_, document) in documents {
            let is_full = text.len() + document.len() > BATCH_BYTES_MAX;
            if is_full || nesting::too_deep(document).is_some() || document.contains(SEPARATOR) {
                return None;
            }
            starts.push(text.len());
            // The separator gets its own line, so that a trailing comment cannot swallow it.
            text.push_str(&format!("{document}\n@{SEPARATOR}(\"\") permit(principal, action, resource);\n"));
        }
        let set = PolicySet::from_str(&text).ok().filter(|set| set.templates().next().is_none())?;
        let statements = in_order(&set);
        let mut parts = statements.split_inclusive(|policy| policy.annotation(SEPARATOR).is_some());
        let mut read = Vec::with_capacity(documents.len());
        for ((name, _), start) in documents.iter().zip(starts) {
            let (end, statements) = parts.next()?.split_last()?;
            // INVARIANT: each document is complete. If a document ends in an annotation, the separator gains a second
            // one. If it ends inside a string, it swallows a separator, so there are too few.
            if end.annotations().count() != 1 {
                return None;
            }
            read.push(Self { start, ..Self::of(name, statements).ok()? });
        }
        parts.next().is_none().then_some(read)
    }

    fn parse(name: &Name, text: &str) -> Result<Self, Vec<PolicyTextError>> {
        let set = PolicySet::from_str(text).map_err(|errors| {
            let mut faults = Vec::new();
            gather(&DetailedError::from(&errors), &mut faults);
            faults
        })?;
        if set.templates().next().is_some() {
            return Err(fault(
                "templates (?principal, ?resource) are not supported: name the principal and the resource",
            ));
        }
        Self::of(name, &in_order(&set))
    }

    fn of(name: &Name, policies: &[&cedar_policy::Policy]) -> Result<Self, Vec<PolicyTextError>> {
        if policies.is_empty() {
            return Err(fault("the policy contains no permit or forbid statement"));
        }
        if policies.len() > STATEMENTS_MAX {
            return Err(fault("too many statements (maximum 1000)"));
        }
        let alone = policies.len() == 1;
        let mut statements = Vec::with_capacity(policies.len());
        for (index, policy) in policies.iter().enumerate() {
            let id = if alone { name.to_string() } else { format!("{name}#{}", index + 1) };
            let json = policy.to_json().map_err(|error| fault(&error.to_string()))?;
            let forbids = policy.effect() == Effect::Forbid;
            let reach = || {
                let routes = policy.entity_literals().into_iter().filter(|uid| *uid.type_name() == TYPES.route);
                Arc::new(ForbidReach::of(&json, routes.map(|uid| uid.id().unescaped().to_owned()).collect()))
            };
            let reach = forbids.then(reach);
            let context = context_use(&json);
            statements.push(Statement {
                scope: scope(&policy.resource_constraint()),
                context,
                reads: Arc::new(StatementReads::of(&json, reach.clone(), context)),
                reach,
                singles_out_subjects: forbids && named::singles_out_subjects(&json),
                needed_attribute: group::needed_attribute(&json),
                denied_paths: denied_paths::of(&json),
                cedar: policy.new_id(PolicyId::new(id)),
            });
        }
        Ok(Self { statements, start: 0 })
    }

    /// The entities that the policy names, without duplicates.
    pub fn references(&self) -> Vec<PolicyReference> {
        let mut references: Vec<PolicyReference> = self
            .statements
            .iter()
            .flat_map(|statement| statement.cedar.entity_literals())
            .map(|uid| mention(&uid))
            .collect();
        references.sort();
        references.dedup();
        references
    }
}

impl RouteScope {
    /// Whether the statement can apply to this route.
    pub fn includes(&self, route: &Name) -> bool {
        match self {
            Self::Any => true,
            Self::One(name) => name == route.as_str(),
            Self::Never => false,
        }
    }
}

impl PolicyReference {
    /// The reference as it is written in the policy text.
    pub fn literal(&self) -> String {
        match self {
            Self::Consumer(id) => format!("Consumer::{id:?}"),
            Self::Subject(id) => format!("Subject::{id:?}"),
            Self::Role(id) => format!("Role::{id:?}"),
            Self::Route(id) => format!("Route::{id:?}"),
            Self::Action(id) => format!("Action::{id:?}"),
            Self::Unknown(whole) => whole.clone(),
        }
    }
}

fn names_anonymous(policy: &cedar_policy::Policy) -> bool {
    matches!(policy.principal_constraint(), PrincipalConstraint::Is(name) if name == TYPES.anonymous)
}

fn fault(message: &str) -> Vec<PolicyTextError> {
    vec![PolicyTextError { offset: None, message: message.to_owned() }]
}

/// The policies in the order of their text: the parser numbers them policy0, policy1, …
fn in_order(set: &PolicySet) -> Vec<&cedar_policy::Policy> {
    let mut policies: Vec<&cedar_policy::Policy> = set.policies().collect();
    policies.sort_by_key(|policy| {
        let id: &str = policy.id().as_ref();
        id.trim_start_matches("policy").parse::<usize>().unwrap_or(usize::MAX)
    });
    policies
}

fn gather(error: &DetailedError, faults: &mut Vec<PolicyTextError>) {
    let message = match &error.help {
        Some(help) => format!("{} ({help})", error.message),
        None => error.message.clone(),
    };
    faults.push(PolicyTextError { offset: error.source_locations.first().map(|label| label.loc.start), message });
    for related in &error.related {
        gather(related, faults);
    }
}

fn scope(constraint: &ResourceConstraint) -> RouteScope {
    let is_route = |type_name: &EntityTypeName| *type_name == TYPES.route;
    let one = |uid: &EntityUid| {
        if is_route(uid.type_name()) { RouteScope::One(uid.id().unescaped().to_owned()) } else { RouteScope::Never }
    };
    match constraint {
        ResourceConstraint::Any => RouteScope::Any,
        // Routes have no parents, so `in` matches only the route itself.
        ResourceConstraint::In(uid) | ResourceConstraint::Eq(uid) => one(uid),
        ResourceConstraint::Is(type_name) if is_route(type_name) => RouteScope::Any,
        ResourceConstraint::IsIn(type_name, uid) if is_route(type_name) => one(uid),
        ResourceConstraint::Is(_) | ResourceConstraint::IsIn(..) => RouteScope::Never,
    }
}

/// Walks the policy's JSON form: `context.scopes`, `context has scopes` and the same of `claims` read the credential, any
/// other use of `context` reads the request.
fn context_use(json: &serde_json::Value) -> ContextUse {
    match json {
        serde_json::Value::Object(fields) => {
            for operator in [".", "has"] {
                let Some(access) = fields.get(operator) else { continue };
                let of_context = access.pointer("/left/Var").and_then(serde_json::Value::as_str) == Some("context");
                let attribute = reach::text(access, "/attr").or_else(|| reach::text(access, "/attr/0"));
                match attribute.filter(|_| of_context) {
                    Some("scopes" | "claims") => return ContextUse::Credential,
                    Some("client") => return ContextUse::Client,
                    Some("params") => return ContextUse::Parameters,
                    _ => {}
                }
            }
            if fields.get("Var").and_then(serde_json::Value::as_str) == Some("context") {
                return ContextUse::Request;
            }
            fields.values().map(context_use).max().unwrap_or_default()
        }
        serde_json::Value::Array(items) => items.iter().map(context_use).max().unwrap_or_default(),
        _ => ContextUse::Nothing,
    }
}

fn mention(uid: &EntityUid) -> PolicyReference {
    let id = uid.id().unescaped().to_owned();
    let types = &*TYPES;
    match uid.type_name() {
        name if *name == types.consumer => PolicyReference::Consumer(id),
        name if *name == types.subject => PolicyReference::Subject(id),
        name if *name == types.role => PolicyReference::Role(id),
        name if *name == types.route => PolicyReference::Route(id),
        name if *name == types.action => PolicyReference::Action(id),
        name => PolicyReference::Unknown(format!("{name}::{id:?}")),
    }
}

struct EntityTypes {
    anonymous: EntityTypeName,
    consumer: EntityTypeName,
    subject: EntityTypeName,
    role: EntityTypeName,
    route: EntityTypeName,
    action: EntityTypeName,
}

#[expect(clippy::expect_used, reason = "six fixed words, which a test reads")]
static TYPES: LazyLock<EntityTypes> = LazyLock::new(|| {
    let name = |text: &str| EntityTypeName::from_str(text).expect("an identifier");
    EntityTypes {
        anonymous: name(ANONYMOUS),
        consumer: name("Consumer"),
        subject: name("Subject"),
        role: name("Role"),
        route: name("Route"),
        action: name("Action"),
    }
});

/// The one entity of the type `Anonymous`. Policies cannot name it.
fn anonymous_uid() -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.anonymous.clone(), EntityId::new(""))
}

/// `Consumer::"name"`.
fn consumer_uid(name: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.consumer.clone(), EntityId::new(name))
}

/// `Subject::"issuer/subject"`.
fn subject_uid(subject: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.subject.clone(), EntityId::new(subject))
}

/// `Role::"name"`.
fn role_uid(name: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.role.clone(), EntityId::new(name))
}

/// `Route::"name"`.
fn route_uid(name: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.route.clone(), EntityId::new(name))
}

/// `Action::"GET"`.
fn action_uid(method: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(TYPES.action.clone(), EntityId::new(method))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cedar_policy::{Authorizer, Context, Entities, Request};

    fn read(text: &str) -> Result<Policy, Vec<PolicyTextError>> {
        Policy::read(&Name::new("p").unwrap(), text)
    }

    #[test]
    fn statements_are_named_in_the_order_of_the_text() {
        let many = (0..12)
            .map(|n| format!("permit(principal == Consumer::\"c{n}\", action, resource);\n"))
            .collect::<String>();
        let ids: Vec<String> = read(&many).unwrap().statements.iter().map(|one| one.cedar.id().to_string()).collect();
        assert_eq!(ids, (1..=12).map(|n| format!("p#{n}")).collect::<Vec<_>>());
        assert_eq!(read("permit(principal, action, resource);").unwrap().statements[0].cedar.id().to_string(), "p");
    }

    #[test]
    fn the_routes_of_a_statement_are_known() {
        for (resource, scope) in [
            ("resource", RouteScope::Any),
            ("resource is Route", RouteScope::Any),
            ("resource == Route::\"a\"", RouteScope::One("a".to_owned())),
            ("resource in Route::\"a\"", RouteScope::One("a".to_owned())),
            ("resource is Route in Route::\"a\"", RouteScope::One("a".to_owned())),
            ("resource == Consumer::\"a\"", RouteScope::Never),
            ("resource is Consumer", RouteScope::Never),
        ] {
            assert_eq!(read(&format!("permit(principal, action, {resource});")).unwrap().statements[0].scope, scope);
        }
    }

    #[test]
    fn the_context_use_of_a_statement_is_detected() {
        for (condition, used) in [
            ("principal.env == \"context\"", ContextUse::Nothing),
            ("context.scopes.contains(\"a\")", ContextUse::Credential),
            ("context has scopes && context.scopes.containsAll([\"a\", \"b\"])", ContextUse::Credential),
            ("context.claims has tenant && context.claims.tenant == \"a\"", ContextUse::Credential),
            ("context.client.isLoopback() && context.scopes.contains(\"a\")", ContextUse::Client),
            ("context.client.isLoopback() && context.host == \"x\"", ContextUse::Request),
            ("context.path like \"/a/*\"", ContextUse::Request),
            ("context.scopes.contains(\"a\") || context.host == \"x\"", ContextUse::Request),
            ("context == {}", ContextUse::Request),
            ("[1, if context has path then 1 else 2].contains(2)", ContextUse::Request),
        ] {
            let text = format!("forbid(principal, action, resource) unless {{ {condition} }};");
            assert_eq!(read(&text).unwrap().statements[0].context, used, "{condition}");
        }
    }

    #[test]
    fn the_deepest_accepted_policy_can_be_evaluated() {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn(evaluate_the_deepest).unwrap().join().unwrap();
    }

    fn evaluate_the_deepest() {
        let times = nesting::LEVELS_MAX - 5;
        for (open, middle, close) in [
            ("(", "true", ")"),
            ("[", "true", "].contains(true)"),
            ("{\"a\": ", "true", "}[\"a\"]"),
            ("if true then true else ", "true", ""),
            ("if ", "true", " then true else true"),
            ("", "true", " || context.b"),
            ("", "true", " && context.b"),
            ("", "true", " } when { true"),
            ("", "context", ".a"),
            ("!(", "true", ")"),
        ] {
            // These constructs add up to three levels per repetition, so the fewest repetitions are always accepted.
            let fewest = times / 3;
            for times in [times, times / 2, fewest] {
                let condition = format!("{}{middle}{}", open.repeat(times), close.repeat(times));
                let text = format!("permit(principal, action, resource) when {{ {condition} }};");
                let Ok(policy) = read(&text) else {
                    assert!(times > fewest, "never evaluated: {open}{middle}{close}");
                    continue;
                };
                drop((policy.references(), policy.statements.clone()));
                let set = PolicySet::from_policies(policy.statements.into_iter().map(|one| one.cedar)).unwrap();
                let request =
                    Request::new(consumer_uid("c"), action_uid("GET"), route_uid("r"), Context::empty(), None);
                let response = Authorizer::new().is_authorized(&request.unwrap(), &set, &Entities::empty());
                let errors: Vec<String> = response.diagnostics().errors().map(ToString::to_string).collect();
                let is_bounded = errors.iter().any(|error| error.contains("recursion"));
                assert!(!is_bounded, "{open}{middle}{close} {times}: {errors:?}");
            }
            let condition = format!("{}{middle}{}", open.repeat(100_000), close.repeat(100_000));
            let faults = read(&format!("permit(principal, action, resource) when {{ {condition} }};")).unwrap_err();
            assert!(faults[0].message.contains("deep"), "{faults:?}");
        }
    }

    #[test]
    fn batch_parsing_equals_parsing_each_document_alone() {
        let good = "permit(principal, action, resource) when { context.path like \"/*\" };";
        let two = "// first\npermit(principal, action, resource);\nforbid(principal, action, resource); // last";
        let swallows = "permit(principal, action, resource) when { \"";
        let swallowed = "\" == context.host };";
        let lends = "permit(principal, action, resource); @lent(\"x\")";
        let mut texts = vec![good, two, swallows, swallowed, lends, "", "permit(", "@quorate_end_of_document(\"\")"];
        texts.extend([good; 70]);
        texts.extend(["forbid(principal == ?principal, action, resource);", two, good]);
        let name = Name::new("p").unwrap();
        let documents: Vec<(&Name, &str)> = texts.iter().map(|text| (&name, *text)).collect();
        let shown = |read: Result<Policy, Vec<PolicyTextError>>| {
            read.map(|policy| {
                let statements = policy.statements.iter();
                statements
                    .map(|one| (one.cedar.id().to_string(), one.cedar.to_string(), one.context))
                    .collect::<Vec<_>>()
            })
        };
        let together: Vec<_> = Policy::read_all(&documents).map(shown).collect();
        let alone: Vec<_> = texts.iter().map(|text| shown(read(text))).collect();
        assert_eq!(together, alone);
    }

    #[test]
    fn parse_errors_have_offsets() {
        let text = "permit(principal, action, resource);\npermit(principal, action resource);\n";
        let faults = read(text).unwrap_err();
        assert_eq!(faults[0].offset, Some(text.rfind("resource").unwrap()), "{faults:?}");
        assert_eq!(read("").unwrap_err().len(), 1);
        assert_eq!(read("// nothing").unwrap_err().len(), 1);
        assert!(
            read("permit(principal == ?principal, action, resource);").unwrap_err()[0].message.contains("template")
        );
    }

    #[test]
    fn references_are_found_in_scopes_and_conditions() {
        let text = "permit(principal in Role::\"r\", action in [Action::\"GET\", Action::\"PUT\"], resource == Route::\"a\")\
                    when { principal == Consumer::\"c\" || resource == Group::\"x\" };";
        let references = read(text).unwrap().references();
        let literals: Vec<String> = references.iter().map(PolicyReference::literal).collect();
        assert_eq!(
            literals,
            ["Consumer::\"c\"", "Role::\"r\"", "Route::\"a\"", "Action::\"GET\"", "Action::\"PUT\"", "Group::\"x\""]
        );
    }

    #[test]
    fn a_divided_set_decides_as_its_statements_do() {
        let scopes = [
            "principal",
            "principal is Consumer",
            "principal == Consumer::\"a\"",
            "principal in Consumer::\"b\"",
            "principal in Role::\"x\"",
            "principal == Role::\"x\"",
            "principal is Subject in Role::\"y\"",
        ];
        let rules = [
            ("permit", "true"),
            ("forbid", "context.path == \"/no\""),
            ("forbid", "context.path == \"/fails\" && principal.absent"),
            ("permit", "principal has t && principal.t == \"1\" && principal.absent"),
            ("permit", "principal has t && principal.t == \"2\""),
            ("permit", "principal has t && principal.t == \"2\" || true"),
            ("permit", "principal has t && principal.u == \"2\""),
            ("permit", "principal.t == \"2\""),
        ];
        let statement =
            |scope| rules.map(|(effect, when)| format!("{effect}({scope}, action, resource) when {{ {when} }};"));
        let statements = read(&scopes.map(statement).concat().concat()).unwrap().statements;
        let whole = StatementGroup::new(statements.iter());
        let each = Vec::from_iter(statements.iter().map(|one| StatementGroup::new([one].into_iter())));
        let [a, b, route] = ["a", "b", "r"].map(|name| Name::new(name).unwrap());
        let [divided, apart] = [vec![&whole], each.iter().collect()]
            .map(|groups| RoutePolicies::new(&route, &std::collections::BTreeMap::new(), &groups).unwrap());
        for id in
            [PrincipalId::Consumer(&a), PrincipalId::Consumer(&b), PrincipalId::Subject("i/s"), PrincipalId::Anonymous]
        {
            for (roles, path) in [vec![], vec!["x", "x"], vec!["x", "y"]]
                .iter()
                .flat_map(|roles| ["/", "/no", "/fails"].map(|path| (roles, path)))
            {
                let (caller, client) = (
                    Principal {
                        id,
                        roles: roles.clone(),
                        attributes: roles
                            .last()
                            .map(|role| ("t", if *role == "x" { "1" } else { "2" }))
                            .into_iter()
                            .collect(),
                    },
                    [127, 0, 0, 1].into(),
                );
                let request = RequestAttributes {
                    scopes: &[],
                    claims: None,
                    key_id: &"",
                    host: "h",
                    path,
                    params: &[],
                    scheme: "http",
                    client,
                };
                let [one, other] = [&divided, &apart].map(|policies| {
                    let mut decision = policies.evaluate(&caller, "GET", &request);
                    decision.errors.sort();
                    decision
                });
                assert_eq!(one, other, "{caller:?} {path}");
            }
        }
        let parts = divided.sets[0].parts_for(|| [group::CallerMark::Entity(consumer_uid("a"))].into_iter());
        assert_eq!(parts.iter().map(|part| part.num_of_policies()).sum::<usize>(), 3 * rules.len() - 4);
    }
}
