//! Warns about options of a route that are valid but do not do what they appear to: a later stage undoes them, or they are
//! in another product's notation. `wildcards.rs` covers the `*`.

use super::Findings;
use crate::{
    document::{HeaderAction, RequestVariable, Route},
    header_pattern::{covers, removes},
};
use http::{HeaderName, header};
use machine::{Name, resource::Kind};

/// The request headers that the gateway has always set when the rules run.
const ALWAYS_SET: [&str; 4] = ["via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];

pub(super) fn check(name: &Name, route: &Route, findings: &mut Findings) {
    let mut warn = |field: &str, message: String| findings.warning(Kind::Route, name, field, message);
    check_notation(route, &mut warn);
    check_request_rules(route, &mut warn);
    check_response_rules(route, &mut warn);
}

fn check_notation(route: &Route, warn: &mut impl FnMut(&str, String)) {
    let is_parameter =
        |segment: &&str| segment.strip_prefix(':').is_some_and(|name| name.starts_with(char::is_alphabetic));
    for (index, path) in route.paths.iter().enumerate() {
        let text = path.to_string();
        if let Some(segment) = text.split('/').find(|segment| is_parameter(segment) || segment.contains(".+")) {
            let message =
                format!("{segment:?} matches only itself: write {{name}} for one segment, {{*name}} for the rest");
            warn(&format!("paths[{index}]"), message);
        }
    }
    if let Some(method) = route.methods.iter().find(|method| matches!(method.as_str(), "ALL" | "ANY")) {
        warn("methods", format!("{method} matches only a method of this name: leave out `methods` to match all"));
    }
}

fn check_request_rules(route: &Route, warn: &mut impl FnMut(&str, String)) {
    let rules = &route.headers.request;
    let of_service = route.forward_auth.iter().map(|service| ("forward_auth.headers", &service.headers));
    for (field, rules) in of_service.chain([("headers.request", rules)]) {
        for (header, action) in &rules.0 {
            if matches!(action, HeaderAction::SetIfAbsent(_)) && ALWAYS_SET.contains(&header.as_str()) {
                let message =
                    format!("the gateway sets {header} before the rules run, so it is never absent: use `set`");
                warn(&format!("{field}.set_if_absent"), message);
            }
        }
    }
    for copied in route.forward_auth.iter().flat_map(|service| &service.copy_headers) {
        // A pattern spares a header that is copied by its full name.
        let is_pattern = copied.as_str().ends_with('*');
        let is_removed = rules.0.iter().any(|(listed, action)| {
            *action == HeaderAction::Remove && (listed == copied || (is_pattern && removes(listed.as_str(), copied)))
        });
        let is_copy =
            |one: &RequestVariable| matches!(one, RequestVariable::Header(read) if covers(copied.as_str(), read));
        if is_removed && !rules.0.iter().flat_map(|(_, action)| action.variables()).any(is_copy) {
            let message = format!(
                "this removes the {copied} that `copy_headers` supplies: leave it out, because `copy_headers` already \
                 removes the client's copy"
            );
            warn("headers.request.remove", message);
        }
    }
}

fn check_response_rules(route: &Route, warn: &mut impl FnMut(&str, String)) {
    let rules = &route.headers.response;
    let written_later = [
        (!route.limits.is_empty(), HeaderName::from_static("ratelimit"), "limits"),
        (!route.limits.is_empty(), HeaderName::from_static("ratelimit-policy"), "limits"),
        (route.cors.is_some(), header::ACCESS_CONTROL_ALLOW_ORIGIN, "cors"),
        (route.cors.is_some(), header::ACCESS_CONTROL_EXPOSE_HEADERS, "cors"),
        (route.deprecated.is_some(), HeaderName::from_static("deprecation"), "deprecated"),
    ];
    for (_, header, option) in written_later.iter().filter(|(is_written, ..)| *is_written) {
        let message = || {
            format!(
                "the gateway writes {header} for `{option}` after rules and masks have run: leave out one of the two"
            )
        };
        if rules.0.iter().any(|(listed, _)| listed == header) || rules.removes(header) {
            warn("headers.response", message());
        }
        if route.mask.iter().flat_map(|mask| &mask.rule.headers).any(|listed| covers(listed, header)) {
            warn("mask", message());
        }
    }
    if rules.0.iter().any(|(listed, action)| *action == HeaderAction::Remove && covers(listed.as_str(), &header::DATE))
    {
        warn("headers.response.remove", "the gateway adds date to a response that has none: leave it out".to_owned());
    }
}
