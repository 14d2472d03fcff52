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
use policy::{Policy, RouteScope};
use std::collections::BTreeSet;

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
    /// Warns about the routes that reject every request unless the cluster has a policy that the file lacks.
    #[must_use]
    pub fn unpermitted_routes(&self) -> Vec<Diagnostic> {
        let documents = self.policy_texts();
        let statements = Policy::read_all(&documents).flatten().flat_map(|policy| policy.statements);
        let mut permitted = BTreeSet::new();
        for statement in statements.filter(|statement| statement.permits()) {
            match statement.scope {
                RouteScope::Any => return Vec::new(),
                RouteScope::One(route) => permitted.extend(Name::new(&route)),
                RouteScope::Never => {}
            }
        }
        let routes = self.resources.iter().filter_map(|((_, name), resource)| match resource {
            Resource::Route(route) if route.needs_permit() => Some(name),
            _ => None,
        });
        let warning = |name: &Name| {
            let message = format!(
                "no policy in this file permits requests to this route: unless another does, every request will be \
                 rejected (403); {}",
                policy_remedy(name)
            );
            self.place(ResourceKind::Document(Kind::Route), name, "", None, message)
        };
        routes.filter(|name| !permitted.contains(*name)).map(warning).collect()
    }
}

impl DocumentReader<'_> {
    /// Reads a reference to an upstream.
    pub(crate) fn upstream_name(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Name> {
        let Some(url) = server_in(node) else { return self.name(node, path) };
        let message = format!(
            "must be the name of an upstream, not its address: write `upstream: api` here, and add \
             `upstreams: {{ api: {{ targets: [\"{url}\"] }} }}` to the file"
        );
        self.wrong(node.position, path, message);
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

/// The server that a URL or `host:port` names. The rest of a URL is dropped, because it may hold a credential.
fn server_in(node: &YamlNode) -> Option<String> {
    let Value::Text(text) = &node.value else { return None };
    // No name has a colon.
    let url = match (text.contains("://"), text.contains(':')) {
        (true, _) => text.clone(),
        (false, true) => format!("http://{text}"),
        (false, false) => return None,
    };
    let whole = UpstreamTarget::read(&url).map(|target| target.to_string());
    whole.ok().or_else(|| Target::of(&url.parse().ok()?).ok().map(|target| target.to_string()))
}

/// The field of a limit for `100/min`, `{ rate: 100/s }` or `{ quota: 100/day }`.
fn limit_in(node: &YamlNode) -> Option<String> {
    match &node.value {
        Value::Text(text) => limit_field(text).ok(),
        Value::Map(entries) => entries.iter().find_map(|entry| match (entry.key.as_str(), &entry.value.value) {
            ("rate", Value::Text(text)) => rule::read_rate(text).ok().map(|_| format!("rate: {text}")),
            ("quota", Value::Text(text)) => rule::read_quota(text).ok().map(|_| format!("quota: {text}")),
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
        assert!(!only_error(&route("upstream: \"http://user:hidden@a:1\"")).contains("hidden"));
    }

    #[test]
    fn the_lines_shown_for_an_amount_in_place_of_a_limit_are_valid() {
        let route = |limits: &str| format!("routes: {{ r: {{ paths: [/], policies: off, upstream: u, {limits} }} }}\n");
        for (written, field) in [
            ("[100/min]", "quota: 100/min"),
            ("100/s", "rate: 100/s"),
            ("[{ rate: 5/min, per: key }]", "rate: 5/min"),
            ("{ quota: 9/month }", "quota: 9/month"),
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
