//! The `curl` commands that dev prints for a resource file. The cluster is asked about each request first, so a command
//! is printed only if the gateway would admit it.

use super::{DevError, operator::DevOperator};
use proto::admin::ExplainRequest;
use resources::{
    ResourceFile,
    document::{Method, Resource, Route},
    key_header::KeyHeader,
};
use std::{borrow::Cow, fmt::Write, net::SocketAddr};

/// Routes that the cluster is asked about, which bounds the delay for a large file.
const ASKED_MAX: usize = 32;
/// Commands, and routes without one, that are printed. More would push the rest of the output off the screen.
const PRINTED_MAX: usize = 5;

/// A request that a route's hosts, paths and methods match.
struct SuggestedRequest {
    method: String,
    host: Option<String>,
    path: String,
    /// Where the key goes; `None` on an open route.
    key_header: Option<KeyHeader>,
}

/// Indented lines with a command for each route that admits the key or needs none, and the reason for the others.
pub(super) async fn commands(
    operator: &DevOperator,
    file: &ResourceFile,
    gateway: SocketAddr,
    key: &str,
) -> Result<String, DevError> {
    let default_header = file.resources.values().find_map(|resource| match resource {
        Resource::Defaults(defaults) => defaults.key_headers.first(),
        _ => None,
    });
    let routes = file.resources.iter().filter_map(|((_, name), resource)| match resource {
        Resource::Route(route) => Some((name, route)),
        _ => None,
    });
    let (mut admitted, mut others) = (Vec::new(), Vec::new());
    for (name, route) in routes.take(ASKED_MAX) {
        let methods = route.authenticate.methods();
        if !route.authenticate.may_lack_caller() && !methods.contains(&Method::ApiKey) {
            let methods: Vec<String> = methods.iter().map(ToString::to_string).collect();
            others.push(format!("# The route {name} needs another credential: {}", methods.join(" or ")));
            continue;
        }
        if !route.listeners.has(resources::document::ListenerName::of_settings()) {
            let listeners: Vec<String> = route.listeners.all().iter().map(ToString::to_string).collect();
            others.push(format!("# The route {name} is served only on the listener {}", listeners.join(" and ")));
            continue;
        }
        let request = SuggestedRequest::of(route, default_header);
        let reply = match operator.explain(request.question(gateway, key)).await {
            Err(DevError::Cluster(why)) => {
                others.push(format!("# The route {name} could not be checked: {why}"));
                continue;
            }
            reply => reply?,
        };
        if reply.route != name.as_str() {
            others.push(format!("# The route {name} does not match {} {}", request.method, request.path));
        } else if reply.allowed {
            admitted.push(request.curl(gateway, key));
        } else {
            others.push(format!("# The route {name} responds with {}", reply.reason));
        }
        if admitted.len() == PRINTED_MAX {
            break;
        }
    }
    let mut text = String::new();
    for line in admitted.iter().chain(others.iter().take(PRINTED_MAX)) {
        let _ = writeln!(text, "  {line}");
    }
    Ok(text)
}

impl SuggestedRequest {
    fn of(route: &Route, default_header: Option<&KeyHeader>) -> Self {
        let [built_in, _] = KeyHeader::defaults();
        let key_header = route.key_headers.first().or(default_header).cloned().unwrap_or(built_in);
        let method = route.methods.first().filter(|_| !route.methods.contains(&http::Method::GET));
        Self {
            method: method.unwrap_or(&http::Method::GET).to_string(),
            host: route.hosts.first().map(|host| host.to_string().replace('*', "www")),
            path: route.paths.first().map(|pattern| path_for(&pattern.to_string())).unwrap_or_default(),
            key_header: route.authenticate.methods().contains(&Method::ApiKey).then_some(key_header),
        }
    }

    fn question(&self, gateway: SocketAddr, key: &str) -> ExplainRequest {
        ExplainRequest {
            key: if self.key_header.is_some() { key.to_owned() } else { String::new() },
            method: self.method.clone(),
            url: format!("http://{}{}", self.host.clone().unwrap_or_else(|| gateway.to_string()), self.path),
            ..ExplainRequest::default()
        }
    }

    fn curl(&self, gateway: SocketAddr, key: &str) -> String {
        let mut words = vec!["curl".to_owned()];
        let mut option = |name: &str, value: String| words.extend([name.to_owned(), value]);
        if !["GET", "HEAD"].contains(&self.method.as_str()) {
            option("-X", self.method.clone());
        }
        if let Some(host) = &self.host {
            option("-H", format!("Host: {host}"));
        }
        match self.key_header.as_ref().map(|header| (header.name.as_str(), header.scheme.as_deref())) {
            None => {}
            Some(("x-api-key", None)) => option("-H", format!("X-Api-Key: {key}")),
            Some((name, None)) => option("-H", format!("{name}: {key}")),
            Some(("authorization", Some("basic"))) => option("-u", format!("{key}:")),
            Some((name, Some("basic"))) => {
                let pair = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, format!("{key}:"));
                option("-H", format!("{name}: basic {pair}"));
            }
            Some((name, Some(scheme))) => option("-H", format!("{name}: {scheme} {key}")),
        }
        words.extend((self.method == "HEAD").then(|| "--head".to_owned()));
        words.push(format!("http://{gateway}{}", self.path));
        words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
    }
}

/// A path that a pattern matches: `1` for each segment, and nothing for the rest.
fn path_for(pattern: &str) -> String {
    let segments = pattern.split('/').map(|segment| match segment.split_once('{') {
        Some((prefix, parameter)) if parameter.starts_with('*') => prefix,
        Some(_) => "1",
        None => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// A word as a shell must be given it. Paths may contain `$`, `&` and quotes.
pub(super) fn quoted(word: &str) -> Cow<'_, str> {
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:@%+".contains(&byte)) {
        Cow::Borrowed(word)
    } else {
        Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
    }
}
