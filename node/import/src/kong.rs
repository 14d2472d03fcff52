//! Imports Kong's declarative configuration, formats 1.1 to 3.0, either nested (hand-written) or flat (exported by
//! Kong). A service becomes an upstream, a route becomes one or more routes, and plugins are translated per route.

mod config;
mod consumer;
mod expression;
mod options;
mod paths;
mod plans;
mod plugin;
mod upstream;

use crate::{
    draft::{Draft, LostRoute, Reach, RouteDraft, Section, TestDraft},
    header,
    lookup::Lookup,
    matcher::{self, MatchDraft, PathTest},
    mistake,
    remark::RemarkKind,
    secret,
};
use config::{Config, KongRoute, KongService};
use resources::{Diagnostic, tree};

#[cfg(test)]
pub use options::PLUGINS;

/// Reads a configuration.
///
/// # Errors
/// If the text is not a Kong configuration.
pub fn read(draft: &mut Draft, text: &str) -> Result<(), Vec<Diagnostic>> {
    let root = tree::read(&draft.file, text).map_err(|place| vec![place])?;
    let budget = std::rc::Rc::clone(&draft.budget);
    let root = Lookup::root(&root, &budget);
    crate::options::report_repeated_keys(draft, root);
    let known = ["_format_version", "services", "routes", "upstreams", "consumers", "plugins"];
    if !known.iter().any(|key| root.get(key).is_there()) {
        let message = "not a Kong declarative configuration (no `services` or `routes`): export one with `deck gateway \
                       dump` or `kong config db_export`";
        return Err(vec![mistake(&draft.file, 1, message)]);
    }
    let mut config = Config::new(draft, root);
    config.plans = consumer::read(draft, &config);
    options::report(draft, &config);
    draft.report_unreadable();
    let mut routes = Vec::new();
    for route in &config.routes {
        let inherited = route.service.and_then(|service| config.services.get(service)).into_iter();
        let mut plugins = inherited.flat_map(|service| &service.plugins).chain(&config.plugins);
        if !plugins.all(|plugin| budget.spend(1, plugin.cost())) {
            break;
        }
        routes.extend(draft.confining(&Reach::Origin(route.node.origin()), |draft| read_route(draft, &config, route)));
    }
    crate::ordered::write_ranked(draft, routes);
    Ok(())
}

/// Returns a route for each alternative of the route's conditions.
fn read_route(draft: &mut Draft, config: &Config<'_>, route: &KongRoute<'_>) -> Vec<RouteDraft> {
    let node = route.node;
    let service = route.service.and_then(|service| config.services.get(service));
    let name = node.get("name").text().or_else(|| service.and_then(|service| service.node.get("name").text()));
    let name = name.or_else(|| node.get("id").text()).unwrap_or_else(|| "route".to_owned());
    let mut new = RouteDraft { name, line: node.line(), keeps_locations: true, ..RouteDraft::default() };
    new.origins.extend([node].into_iter().chain(service.map(|service| service.node)).map(Lookup::origin));
    let alternatives = match alternatives(config, node) {
        Ok(alternatives) => alternatives,
        Err(reason) => {
            leave_out(draft, config, route, new, reason);
            return Vec::new();
        }
    };
    let keeps_host = node.get("preserve_host").truth() == Some(true);
    let address = service.and_then(|service| upstream::read(draft, config, service, keeps_host, &mut new));
    // A route whose plugin responds directly needs no service.
    let answers = service.is_none() && config.plugins_for(route).iter().any(|plugin| plugin::answers(&plugin.name));
    if service.is_none() && !answers {
        let message = format!("route {}: no service found: set `upstream`, `respond` or `redirect`", new.name);
        new.remarks.push(draft.remark(RemarkKind::Closed, new.line, message));
    }
    new.guard.is_closed = address.is_none() && !answers;
    let address = address.unwrap_or_default();
    new.upstream = address.upstream;
    header::send_real_ip(&mut new);
    let protocols = node.get("protocols").texts();
    let needs_tls =
        !protocols.is_empty() && !protocols.iter().any(|one| ["http", "grpc", "ws"].contains(&one.as_str()));
    let redirect = node.get("https_redirect_status_code").number().and_then(|status| u16::try_from(status).ok());
    draft.close_if_unreadable(&mut new);
    let mut routes = Vec::new();
    for MatchDraft { hosts, methods, paths: tests, conditions, .. } in alternatives {
        let mut one = RouteDraft { methods, conditions, ..new.clone() };
        new.remarks.clear();
        read_hosts(draft, &hosts, &mut one);
        one.paths = paths::read(draft, config, node, &tests, &address.path, &mut one);
        plugin::apply_all(draft, config, route, &mut one);
        draft.close_if_unreadable(&mut one);
        if hosts.iter().any(|host| host.contains(".*")) {
            let patterns = one.paths.iter().map(|path| path.pattern.clone()).collect();
            let (name, guard) = (one.name.clone(), one.protection());
            let limits = draft.limits_of(&one);
            draft.lose(LostRoute { name, line: one.line, hosts: Vec::new(), patterns, guard, limits });
        }
        let patterns = tests.iter().flat_map(|test| paths::matched_by_dots(draft, test)).collect();
        let (name, hosts, guard) = (one.name.clone(), one.hosts.clone(), one.protection());
        draft.lose_dotted(LostRoute { name, line: one.line, hosts, patterns, guard, limits: Vec::new() });
        let plain = needs_tls.then(|| one.require_https(draft, redirect.filter(|status| *status != 426)));
        routes.extend([one].into_iter().chain(plain.flatten()));
    }
    routes
}

/// What selects a route.
///
/// # Errors
/// The reason why that has no equivalent.
fn alternatives(config: &Config<'_>, node: Lookup<'_>) -> Result<Vec<MatchDraft>, &'static str> {
    if config::is_stream(&node.get("protocols").texts()) {
        return Err("TCP, TLS and UDP proxying are not supported");
    }
    if node.get("expression").is_there() {
        let all = node.get("expression").literal().as_deref().and_then(expression::parse).ok_or(
            "the expression has no equivalent: add a route with `hosts`, `paths`, `methods` and `match` \
             (docs/import-kong.md)",
        )?;
        return matcher::without_secrets(all);
    }
    if ["snis", "sources", "destinations"].iter().any(|field| node.get(field).has_content()) {
        return Err("matching by SNI or address is not supported: match by host, or restrict addresses in a policy");
    }
    let mut one = plain_match(config, node);
    let headers = node.get("headers");
    let unreadable = "a header condition has no equivalent: add a route with `match.headers`";
    if headers.has_content() && !headers.is_map() {
        return Err(unreadable);
    }
    for (name, values) in headers.all_entries() {
        if values.texts().iter().any(|value| secret::is_compared(name, value.trim_start_matches("~*"))) {
            return Err(matcher::COMPARES_SECRET);
        }
        let values = values.texts();
        let alternative = |value: &String| match value.strip_prefix("~*") {
            Some(expression) => format!("(?:{expression})"),
            None => format!("(?:^{}$)", regex::escape(value)),
        };
        let test = match values.as_slice() {
            [] => None,
            [only] if only.starts_with("~*") => only.get(2..).and_then(|text| TestDraft::search(text, true)),
            _ if values.iter().any(|value| value.starts_with("~*")) => {
                TestDraft::search(&values.iter().map(alternative).collect::<Vec<_>>().join("|"), true)
            }
            _ => Some(TestDraft::any_case(values)),
        };
        one.conditions.headers.insert(name.to_ascii_lowercase(), test.ok_or(unreadable)?);
    }
    Ok(vec![one])
}

/// A route's hosts, methods and paths.
fn plain_match(config: &Config<'_>, node: Lookup<'_>) -> MatchDraft {
    let test = |text: String| match config.expression(&text) {
        Some(expression) => PathTest::Regex(expression.to_owned()),
        None => PathTest::Prefix(text),
    };
    MatchDraft {
        hosts: node.get("hosts").texts(),
        methods: node.get("methods").texts(),
        paths: node.get("paths").texts().into_iter().map(test).collect(),
        ..MatchDraft::default()
    }
}

/// Omits a route. Its requests then go to whichever route matches without its conditions.
fn leave_out(draft: &mut Draft, config: &Config<'_>, route: &KongRoute<'_>, mut new: RouteDraft, reason: &str) {
    let remark = draft.remark(RemarkKind::Missing, new.line, format!("route {}: not imported: {reason}", new.name));
    draft.leave_out(Section::Routes, &new.name, vec![remark]);
    let (guard, limits) = draft.scratch_route(|draft, scratch| {
        scratch.origins.clone_from(&new.origins);
        plugin::apply_all(draft, config, route, scratch);
    });
    let known = plain_match(config, route.node);
    let paths = paths::read(draft, config, route.node, &known.paths, "", &mut new);
    let is_known = !route.node.get("expression").is_there() && !new.has_lost_paths;
    let patterns = paths.into_iter().filter(|_| is_known).map(|path| path.pattern).collect();
    read_hosts(draft, &known.hosts, &mut new);
    draft.lose(LostRoute { name: new.name, line: new.line, hosts: new.hosts, patterns, guard, limits });
    draft.report_unreadable();
}

fn read_hosts(draft: &Draft, hosts: &[String], route: &mut RouteDraft) {
    for text in hosts {
        draft.budget.spend(route.hosts.len(), 1);
        let name =
            text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(&**text, |(name, _)| name);
        if name != text {
            let message = format!("host {text}: hosts are compared without their port, so the route serves every port");
            route.remarks.push(draft.remark(RemarkKind::Changed, route.line, message));
        }
        if name.ends_with(".*") {
            let message = format!(
                "host {name} is not imported, because only leading wildcards (*.example.com) are supported: \
                         list the hosts"
            );
            route.remarks.push(draft.remark(RemarkKind::Missing, route.line, message));
            // A route without hosts would match every host.
            route.hosts.push("left-out.invalid".to_owned());
        } else if !route.hosts.iter().any(|other| other == name) {
            route.hosts.push(name.to_owned());
        }
    }
    if route.hosts.iter().any(|host| host != "left-out.invalid") {
        route.hosts.retain(|host| host != "left-out.invalid");
    }
    route.hosts.dedup();
}

/// The name of a service, for remarks and for its upstream.
fn service_name(service: &KongService<'_>) -> String {
    let node = service.node;
    let name = node.get("name").text().or_else(|| node.get("host").text()).or_else(|| node.get("id").text());
    name.unwrap_or_else(|| "service".to_owned())
}
