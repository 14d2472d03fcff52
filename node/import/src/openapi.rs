//! Imports OpenAPI 3.0 and 3.1 documents. Each path becomes one route for its methods, or one route per distinct
//! security requirement. Requests are validated against the document itself, which stays a separate file.

use crate::{
    budget::BYTES_PER_OUTPUT_BYTE,
    draft::{Draft, Guard, RouteDraft, Section},
    lookup::Lookup,
    mistake, path,
    remark::RemarkKind,
    yaml,
};
use resources::{AttachedFile, Diagnostic, tree};
use serde_json::json;
use std::collections::BTreeMap;
use url::Url;

/// The members of a path item that are operations.
const METHODS: [&str; 8] = ["get", "head", "post", "put", "patch", "delete", "options", "trace"];
/// Maximum length of a chain of references.
const HOPS_MAX: usize = 8;
/// Maximum errors reported per document.
const MISTAKES_MAX: usize = 5;

/// Operations with the same path and access rules, which become one route.
struct OperationGroup {
    pattern: String,
    line: u32,
    methods: Vec<String>,
    guard: Guard,
    said: Vec<(RemarkKind, String)>,
}

/// Reads a document.
///
/// # Errors
/// If the text is not an OpenAPI document.
pub fn read(draft: &mut Draft, text: &str) -> Result<(), Vec<Diagnostic>> {
    let tree = tree::read(&draft.file, text).map_err(|place| vec![place])?;
    let budget = std::rc::Rc::clone(&draft.budget);
    let root = Lookup::root(&tree, &budget);
    let version = root.get("openapi").text().unwrap_or_default();
    if !version.starts_with("3.0.") && !version.starts_with("3.1.") {
        let message = "is no OpenAPI document of version 3.0 or 3.1: convert those of other versions";
        return Err(vec![mistake(&draft.file, 1, message)]);
    }
    let title = root.get("info").get("title").text().unwrap_or_default().to_ascii_lowercase();
    let title = if title.is_empty() { "api".to_owned() } else { title };
    let (upstream, base) = server(draft, root, &title);
    let api = api(draft, text, &title);
    for group in groups(root, &base) {
        let mut route = RouteDraft {
            name: route_name(&group.pattern),
            line: group.line,
            methods: group.methods,
            paths: vec![path::exact(&group.pattern, None)],
            upstream: upstream.clone(),
            guard: group.guard,
            validate: api.as_ref().map(|api| json!({ "api": api })),
            ..RouteDraft::default()
        };
        for (kind, message) in group.said {
            route.remarks.push(draft.remark(kind, group.line, message));
        }
        draft.put_route(route);
    }
    Ok(())
}

/// Creates the upstream. Returns its name and the base path of the document's paths.
fn server(draft: &mut Draft, root: Lookup<'_>, title: &str) -> (String, String) {
    let servers = root.get("servers").maps();
    let first = servers.first().copied().unwrap_or_default();
    let mut url = first.get("url").text().unwrap_or_default();
    for (name, variable) in first.get("variables").entries() {
        let (name, value) = (format!("{{{name}}}"), variable.get("default").text().unwrap_or_default());
        if draft.budget.spend(url.len(), BYTES_PER_OUTPUT_BYTE)
            && draft.budget.spend(url.matches(&name).count(), value.len() * BYTES_PER_OUTPUT_BYTE)
        {
            url = url.replace(&name, &value);
        }
    }
    let mut remarks = Vec::new();
    let parsed = Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let target = parsed.as_ref().and_then(|url| {
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        Some(format!("{}://{}{port}", url.scheme(), url.host_str()?))
    });
    let base = parsed.map_or(url, |url| url.path().to_owned());
    let message = match &target {
        Some(target) => format!(
            "{target} is where the document says that the API is: if clients are to reach the gateway there, name the address behind it"
        ),
        None => "the document does not say where the API is: write its address into targets".to_owned(),
    };
    remarks.push(draft.remark(RemarkKind::Changed, first.line(), message));
    if let Some(second) = servers.get(1) {
        let message =
            "of several servers the first is the upstream: write others into its targets, or routes of their own";
        remarks.push(draft.remark(RemarkKind::Missing, second.line(), message));
    }
    // A placeholder address on which nothing listens.
    let target = target.unwrap_or_else(|| "http://127.0.0.1:9".to_owned());
    let name = draft.shared(Section::Upstreams, title, json!({ "targets": [target] }), remarks);
    let base = base.trim_end_matches('/').to_owned();
    (name, if base.starts_with('/') { base } else { String::new() })
}

/// Adds the document as an API resource for request validation. `None` if it cannot be used for that.
fn api(draft: &mut Draft, text: &str, title: &str) -> Option<String> {
    const UNCHECKED: &str = "requests are not held against the document";
    let path = std::path::Path::new(&*draft.file);
    let Some(file) = path.file_name().and_then(|name| name.to_str()).filter(|_| path.is_file()) else {
        let message = format!("{UNCHECKED}: it has to be a file beside the resource file");
        draft.remarks.push(draft.remark(RemarkKind::Missing, 0, message));
        return None;
    };
    let fields = json!({ "file": file });
    let attached = AttachedFile { name: draft.file.to_string(), text: text.to_owned() };
    let probe = format!("apis: {}", yaml::flow(&json!({ "it": fields })));
    if let Err(places) = resources::parse_all([("resources", probe.as_str())], |_, _| Ok(attached.clone())) {
        for place in places.into_iter().take(MISTAKES_MAX) {
            let field = place.field.trim_start_matches("apis.it").trim_start_matches('.').to_owned();
            let message = format!("{UNCHECKED}: {field}: {}", place.message);
            draft.remarks.push(draft.remark(RemarkKind::Missing, place.line, message));
        }
        return None;
    }
    let message = format!("the resource file refers to {file}: keep them in one folder");
    let remark = draft.remark(RemarkKind::Changed, 0, message);
    let name = draft.name(Section::Apis, title);
    draft.put(Section::Apis, name.clone(), fields, vec![remark]);
    draft.attached = Some(attached);
    Some(name)
}

/// Groups the document's operations into routes.
fn groups(root: Lookup<'_>, base: &str) -> Vec<OperationGroup> {
    let mut groups: Vec<OperationGroup> = Vec::new();
    let mut by_shape: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (text, item) in root.get("paths").entries().filter(|(text, _)| text.starts_with('/')) {
        let pattern = pattern(&format!("{base}{text}"));
        root.spend(METHODS.len(), pattern.len());
        let item = resolved(root, item);
        for (method, operation) in item.entries().filter(|(name, _)| METHODS.contains(name)) {
            let own = operation.get("security");
            let (mut guard, mut said) = guard(root, if own.is_set() { own } else { root.get("security") });
            let first_url = |owner: Lookup<'_>| owner.get("servers").maps().first()?.get("url").text();
            if first_url(operation).or_else(|| first_url(item)).is_some_and(|url| Some(url) != first_url(root)) {
                said.push((RemarkKind::Missing, format!("{text}: its own servers are not imported")));
                said.push((RemarkKind::Closed, format!("{text}: it would go to the wrong server: name its upstream")));
                guard.is_closed = true;
            }
            let method = method.to_ascii_uppercase();
            // `/a/{id}:cancel` and `/a/{id}:close` are the same path for routing.
            let alike = by_shape.entry(path::shape(&pattern)).or_default();
            root.spend(alike.len(), 1);
            let known = alike.iter().find(|at| groups.get(**at).is_some_and(|group| group.guard == guard));
            match known.and_then(|at| groups.get_mut(*at)) {
                Some(group) if group.methods.contains(&method) => {}
                Some(group) => group.methods.push(method),
                None => {
                    alike.push(groups.len());
                    let line = operation.line();
                    groups.push(OperationGroup { pattern: pattern.clone(), line, methods: vec![method], guard, said });
                }
            }
        }
    }
    groups
}

/// Derives access rules from the document's security requirements.
fn guard(root: Lookup<'_>, security: Lookup<'_>) -> (Guard, Vec<(RemarkKind, String)>) {
    let mut guard = Guard::default();
    let mut said = Vec::new();
    let mut close = |guard: &mut Guard, message: &str| {
        guard.is_closed = true;
        said.push((RemarkKind::Closed, message.to_owned()));
    };
    if !security.is_set() {
        close(&mut guard, "the document does not say who may call (security): say it, or write authenticate: [none]");
        return (guard, said);
    }
    let alternatives = security.maps();
    if !security.is_there() || security.is_map() || alternatives.len() < security.items().len() {
        close(&mut guard, "security is not a list of requirements: write authenticate");
        return (guard, said);
    }
    if alternatives.iter().any(|alternative| alternative.all_entries().next().is_none()) {
        return (guard, said);
    }
    let mut changed = Vec::new();
    for alternative in alternatives {
        let names: Vec<&str> = alternative.all_entries().map(|(name, _)| name).collect();
        let [name] = names.as_slice() else {
            close(
                &mut guard,
                &format!("{} are wanted together: write authenticate: [{{ all: [...] }}]", names.join(" and ")),
            );
            continue;
        };
        let scheme = resolved(root, root.get("components").get("securitySchemes").get(name));
        let kind = scheme.get("type").text().unwrap_or_default();
        let word = scheme.get("scheme").text().unwrap_or_default().to_ascii_lowercase();
        let method = match (kind.as_str(), word.as_str()) {
            ("apiKey", _) => {
                match (scheme.get("in").text().as_deref(), scheme.get("name").text()) {
                    (Some("header"), Some(header)) => guard.key_headers.push(header),
                    _ => changed
                        .push(format!("{name}: keys in the query or in cookies are not taken: clients send X-Api-Key")),
                }
                "api_key"
            }
            ("http", "basic") => {
                changed.push(format!("{name}: create user names with `quoratectl keys create --basic-user`"));
                "basic"
            }
            ("http", "bearer") | ("oauth2" | "openIdConnect", _) => {
                close(&mut guard, &format!("{name}: name who issues the tokens under issuers (docs/tokens.md)"));
                "token"
            }
            ("mutualTLS", _) => {
                close(
                    &mut guard,
                    &format!("{name}: write into certificates of each consumer what its certificate carries"),
                );
                "client_certificate"
            }
            _ => {
                close(&mut guard, &format!("{name}: this way to identify callers has no counterpart"));
                continue;
            }
        };
        if !guard.methods.iter().any(|known| known == method) {
            guard.methods.push(method.to_owned());
        }
    }
    said.extend(changed.into_iter().map(|message| (RemarkKind::Changed, message)));
    (guard, said)
}

/// Follows references within the document.
fn resolved<'a>(root: Lookup<'a>, node: Lookup<'a>) -> Lookup<'a> {
    let mut node = node;
    for _ in 0..HOPS_MAX {
        let Some(reference) = node.get("$ref").text() else { break };
        let Some(pointer) = reference.strip_prefix("#/") else { break };
        let names = pointer.split('/').map(|name| name.replace("~1", "/").replace("~0", "~"));
        node = names.fold(root, |node, name| node.get(&name));
    }
    node
}

/// Converts a document path to a route pattern, whose parameters are whole segments with plain names.
fn pattern(text: &str) -> String {
    let mut count = 0;
    let segments = text.split('/').map(|segment| {
        if !segment.contains('{') {
            return segment.to_owned();
        }
        count += 1;
        match segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
            Some(name) if !name.contains('{') => {
                let plain = name.chars().map(|one| if one.is_ascii_alphanumeric() { one } else { '_' });
                format!("{{{}}}", plain.collect::<String>())
            }
            _ => format!("{{part{count}}}"),
        }
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Derives a route name: `/orders/{id}/lines` becomes `orders-id-lines`.
fn route_name(pattern: &str) -> String {
    let words = pattern.split(['/', '{', '}']).filter(|word| !word.is_empty());
    let name = words.collect::<Vec<_>>().join("-");
    if name.is_empty() { "root".to_owned() } else { name }
}
