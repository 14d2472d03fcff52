//! The likely mistakes of a first resource file, such as a URL in place of an upstream's name. Their messages show what
//! to write instead. Nothing here changes which files are valid.

use crate::{
    Diagnostic, ResourceFile, ResourceKind,
    document::{PolicyMode, Resource, Route, Target, UpstreamTarget},
    read::{DocumentReader, Path},
    rule,
    tree::{Value, YamlNode},
};
use machine::{Name, resource::Kind};
use policy::{Policy, RouteScope, Statement};
use std::collections::{BTreeMap, BTreeSet};

/// The field of a limit that admits an amount such as `100/min`. It is a quota unless the unit is too short for one: a
/// rate of 100/min has a burst of 1, and would reject the second of two requests in a row.
///
/// # Errors
/// Why the text is not an amount.
pub fn limit_field(amount: &str) -> Result<String, String> {
    if amount.ends_with("/s") {
        rule::read_rate(amount).map(|_| format!("rate: {amount}"))
    } else {
        rule::read_quota(amount).map(|_| format!("quota: {amount}"))
    }
}

/// The two ways to admit callers to a route that no policy permits.
pub(crate) fn policy_remedy(route: &Name) -> String {
    format!(
        "set `policies: off` on the route to admit every identified caller, or add \
         `policies: {{ callers: 'permit(principal, action, resource == Route::\"{route}\");' }}` to the file"
    )
}

impl Route {
    /// Whether the route rejects every request that no policy permits.
    pub(crate) fn needs_permit(&self) -> bool {
        self.policies == PolicyMode::On && !self.authenticate.is_open()
    }
}

impl ResourceFile {
    /// Warns about the routes that reject every request: for lack of a `permit`, unless the cluster has one that the file
    /// lacks, or because of a `forbid` without conditions.
    #[must_use]
    pub fn unpermitted_routes(&self) -> Vec<Diagnostic> {
        let documents = self.policy_texts();
        let (mut permitted, mut forbidden) = (CoveredActions::default(), CoveredActions::default());
        let mut for_anonymous = CoveredActions::default();
        for statement in Policy::read_all(&documents).flatten().flat_map(|policy| policy.statements) {
            if statement.permits() && statement.names_anonymous() {
                for_anonymous.add(&statement);
            } else if statement.permits() {
                permitted.add(&statement);
            } else if statement.is_unconditional() {
                forbidden.add(&statement);
            }
        }
        let warning = |((_, name), resource): (&(ResourceKind, Name), &Resource)| {
            let Resource::Route(route) = resource else { return None };
            // HEAD may be permitted where GET is not.
            let head = route.methods.contains(&http::Method::GET).then_some("HEAD");
            let methods: Vec<&str> = route.methods.iter().map(http::Method::as_str).chain(head).collect();
            let message = if !route.needs_permit() {
                return None;
            } else if route.authenticate.admits_anonymous() && !for_anonymous.has_any(name, &methods) {
                format!(
                    "no policy in this file permits anonymous requests to this route: unless another does, they will be \
                     rejected; add `permit(principal is Anonymous, action, resource == Route::\"{name}\");`"
                )
            } else if route.authenticate.identifies() && !permitted.has_any(name, &methods) {
                format!(
                    "no policy in this file permits requests to this route: unless another does, every request will be \
                     rejected (403); {}",
                    policy_remedy(name)
                )
            } else if forbidden.has_all(name, &methods) {
                "a `forbid` without conditions covers this route, so every request will be rejected (403): narrow or \
                 remove it"
                    .to_owned()
            } else {
                return None;
            };
            Some(self.place(ResourceKind::Document(Kind::Route), name, "", None, message))
        };
        self.resources.iter().filter_map(warning).collect()
    }
}

/// The actions that statements name, by route. `None` stands for every route, and for every action.
#[derive(Default)]
struct CoveredActions(BTreeMap<Option<String>, BTreeSet<Option<String>>>);

impl CoveredActions {
    fn add(&mut self, statement: &Statement) {
        let route = match &statement.scope {
            RouteScope::Any => None,
            RouteScope::One(route) => Some(route.clone()),
            RouteScope::Never => return,
        };
        let actions = statement.actions().map_or_else(|| vec![None], |named| named.into_iter().map(Some).collect());
        self.0.entry(route).or_default().extend(actions);
    }

    fn of(&self, route: &Name) -> impl Iterator<Item = &BTreeSet<Option<String>>> {
        [None, Some(route.to_string())].into_iter().filter_map(|route| self.0.get(&route))
    }

    fn has(&self, route: &Name, method: Option<&str>) -> bool {
        self.of(route).any(|actions| actions.contains(&None) || actions.contains(&method.map(str::to_owned)))
    }

    /// Whether any of a route's methods is covered. A route without `methods` has all.
    fn has_any(&self, route: &Name, methods: &[&str]) -> bool {
        match methods {
            [] => self.of(route).next().is_some(),
            _ => methods.iter().any(|method| self.has(route, Some(method))),
        }
    }

    fn has_all(&self, route: &Name, methods: &[&str]) -> bool {
        match methods {
            [] => self.has(route, None),
            _ => methods.iter().all(|method| self.has(route, Some(method))),
        }
    }
}

impl DocumentReader<'_> {
    /// Reads a reference to an upstream.
    pub(crate) fn upstream_name(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Name> {
        let Some(url) = server_in(node) else { return self.name(node, path) };
        self.wrong(node.position, path, address_remedy("upstream: api", &url));
        None
    }

    /// Reads the references of a route to its limits.
    pub(crate) fn limit_names(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Name>> {
        self.reject_inline_limit(node, path)?;
        self.list(node, path, |reader, node, path| {
            reader.reject_inline_limit(node, path)?;
            reader.name(node, path)
        })
    }

    /// Rejects an upstream that is only an address, and a limit that is only an amount.
    pub(crate) fn reject_bare_value(&mut self, kind: ResourceKind, node: &YamlNode, path: &Path<'_>) -> Option<()> {
        let fields = match (kind, &node.value) {
            (ResourceKind::Document(Kind::Upstream), _) => server_in(node).map(|url| format!("targets: [\"{url}\"]")),
            (ResourceKind::Document(Kind::Limit), Value::Text(_)) => {
                limit_in(node).map(|field| format!("{field}, per: consumer"))
            }
            _ => None,
        };
        let Some(fields) = fields else { return Some(()) };
        self.wrong(node.position, path, format!("must be a map, not text: write `{{ {fields} }}`"));
        None
    }

    fn reject_inline_limit(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<()> {
        let Some(field) = limit_in(node) else { return Some(()) };
        let message = format!(
            "must name a limit, not its amount: write `limits: [plan]` here, and add \
             `limits: {{ plan: {{ {field}, per: consumer }} }}` to the file"
        );
        self.wrong(node.position, path, message);
        None
    }
}

/// The error for a URL in place of an upstream's name. `here` is what to write in its place.
pub(crate) fn address_remedy(here: &str, url: &str) -> String {
    format!(
        "must be the name of an upstream, not its address: write `{here}` here, and add \
         `upstreams: {{ api: {{ targets: [\"{url}\"] }} }}` to the file"
    )
}

fn server_in(node: &YamlNode) -> Option<String> {
    let Value::Text(text) = &node.value else { return None };
    server_of(text)
}

/// The server that a URL or `host:port` names. The rest of a URL is dropped, because it may hold a credential.
pub(crate) fn server_of(text: &str) -> Option<String> {
    // No name has a colon.
    let url = match (text.contains("://"), text.contains(':')) {
        (true, _) => text.to_owned(),
        (false, true) => format!("http://{text}"),
        (false, false) => return None,
    };
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let url = format!("{scheme}://{}", authority.rsplit('@').next()?);
    let whole = UpstreamTarget::read(&url).map(|target| target.to_string());
    whole.ok().or_else(|| Target::of(&url.parse().ok()?).ok().map(|target| target.to_string()))
}

/// The field of a limit for `100/min`, `{ rate: 100/s }`, `{ quota: 100/day }` or `{ in_flight: 4 }`.
fn limit_in(node: &YamlNode) -> Option<String> {
    match &node.value {
        Value::Text(text) => limit_field(text).ok(),
        Value::Map(entries) => entries.iter().find_map(|entry| match (entry.key.as_str(), &entry.value.value) {
            ("rate", Value::Text(text)) => rule::read_rate(text).ok().map(|_| format!("rate: {text}")),
            ("quota", Value::Text(text)) => rule::read_quota(text).ok().map(|_| format!("quota: {text}")),
            ("in_flight", Value::Integer(places @ 1..)) => Some(format!("in_flight: {places}")),
            _ => None,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::{Diagnostic, parse, plan};
    use machine::Registry;

    fn only_error(text: &str) -> String {
        let errors = parse("f", text).unwrap_err();
        assert_eq!(errors.len(), 1, "{errors:?}");
        errors[0].message.clone()
    }

    /// What a message has between backticks.
    fn shown(message: &str) -> Vec<&str> {
        message.split('`').skip(1).step_by(2).collect()
    }

    fn warnings(text: &str) -> Vec<Diagnostic> {
        plan(&Registry::default(), &parse("f", text).unwrap(), false).unwrap().warnings
    }

    #[test]
    fn the_lines_shown_for_an_address_in_place_of_an_upstream_are_valid() {
        let route = |upstream: &str| format!("routes: {{ r: {{ paths: [/], policies: off, {upstream} }} }}\n");
        for (address, target) in [
            ("http://localhost:8000", "http://localhost:8000"),
            ("localhost:8000", "http://localhost:8000"),
            ("https://api.example.com/v1?token=hidden", "https://api.example.com"),
            ("http://user:hidden@a:1/v1", "http://a:1"),
            ("dns://api.internal:8000", "dns://api.internal:8000"),
        ] {
            let message = only_error(&route(&format!("upstream: \"{address}\"")));
            assert!(message.contains(target) && !message.contains("hidden"), "{message}");
            let [here, section] = shown(&message)[..] else { panic!("{message}") };
            assert_eq!(warnings(&(route(here) + section)), []);
        }
        for field in ["mirror", "forward_auth"] {
            let message = only_error(&route(&format!("upstream: u, {field}: {{ upstream: \"http://a:1\" }}")));
            assert!(message.contains("targets: [\"http://a:1\"]"), "{message}");
        }
        let message = only_error(&route("split: { \"http://a:1\": 90, u: 10 }"));
        assert!(message.contains("targets: [\"http://a:1\"]"), "{message}");
    }

    #[test]
    fn the_lines_shown_for_an_amount_in_place_of_a_limit_are_valid() {
        let route = |limits: &str| format!("routes: {{ r: {{ paths: [/], policies: off, upstream: u, {limits} }} }}\n");
        for (written, field) in [
            ("[100/min]", "quota: 100/min"),
            ("100/s", "rate: 100/s"),
            ("[{ rate: 5/min, per: key }]", "rate: 5/min"),
            ("{ quota: 9/month }", "quota: 9/month"),
            ("[{ in_flight: 4 }]", "in_flight: 4"),
        ] {
            let message = only_error(&route(&format!("limits: {written}")));
            let [here, section] = shown(&message)[..] else { panic!("{message}") };
            assert!(section.contains(field), "{message}");
            let upstream = "upstreams: { u: { targets: [\"http://localhost:1\"] } }\n";
            assert_eq!(warnings(&(route(here) + upstream + section)), []);
        }
    }

    #[test]
    fn the_maps_shown_for_bare_values_are_valid() {
        for (section, value) in [("upstreams", "\"http://localhost:8000\""), ("limits", "100/min")] {
            let message = only_error(&format!("{section}: {{ a: {value} }}"));
            parse("f", &format!("{section}: {{ a: {} }}", shown(&message)[0])).unwrap();
        }
        let message = only_error("limits: { a: { quota: 100/min } }");
        parse("f", &format!("limits: {{ a: {{ quota: 100/min, {} }} }}", shown(&message)[0])).unwrap();
    }

    #[test]
    fn a_route_is_closed_by_a_permit_for_other_methods_or_a_plain_forbid() {
        let all = "permit(principal, action, resource);";
        for (methods, policy, is_closed) in [
            ("[GET]", "permit(principal, action == Action::\"POST\", resource);".to_owned(), true),
            ("[GET, POST]", "permit(principal, action in [Action::\"POST\"], resource);".to_owned(), false),
            ("[GET]", format!("{all} forbid(principal, action, resource == Route::\"r\");"), true),
            ("[PUT]", format!("{all} forbid(principal, action == Action::\"PUT\", resource);"), true),
            ("[GET, PUT]", format!("{all} forbid(principal, action == Action::\"PUT\", resource);"), false),
            ("[GET]", format!("{all} forbid(principal in Role::\"a\", action, resource);"), false),
            ("[GET]", format!("{all} forbid(principal, action, resource) unless {{ principal has a }};"), false),
        ] {
            let route = format!("{{ paths: [/], methods: {methods}, respond: {{ status: 204 }} }}");
            let file = parse("f", &format!("routes: {{ r: {route} }}\npolicies: {{ p: '{policy}' }}")).unwrap();
            assert_eq!(file.unpermitted_routes().len(), usize::from(is_closed), "{methods} {policy}");
        }
    }

    #[test]
    fn both_remedies_for_a_missing_policy_remove_the_warning() {
        let route = |more: &str| format!("routes: {{ r: {{ paths: [/], respond: {{ status: 204 }}, {more} }} }}\n");
        let offline = |text: &str| parse("f", text).unwrap().unpermitted_routes();
        let forbids = route("") + "policies: { p: 'forbid(principal, action, resource);' }";
        assert_eq!(offline(&forbids).len(), 1);
        assert_eq!(offline(&route("authenticate: [none]")), []);
        for found in [offline(&route("")), warnings(&route(""))] {
            let [field, section] = shown(&found[0].message)[..] else { panic!("{found:?}") };
            for text in [route(field), route("") + section] {
                assert_eq!((offline(&text), warnings(&text)), (Vec::new(), Vec::new()));
            }
        }
    }
}
