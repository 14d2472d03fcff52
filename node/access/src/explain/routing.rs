//! The part of an explanation that concerns the conditions of routes.

use crate::lookup::{CallerTrials, RouteLookup};
use http::{HeaderMap, HeaderName, HeaderValue};
use resources::route::conditions::ConditionOutcome;

/// Maximum headers of an explained request.
const HEADERS_MAX: usize = 100;
/// Maximum bytes of those headers.
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// Maximum skipped routes that are listed.
const SKIPPED_MAX: usize = 16;

/// Parses headers that are written as `Name: value`. An error does not repeat the header, which may hold a secret.
pub(super) fn header_map(lines: &[String]) -> Result<HeaderMap, String> {
    if lines.len() > HEADERS_MAX || lines.iter().map(String::len).sum::<usize>() > HEADER_BYTES_MAX {
        return Err(format!("too many headers (maximum {HEADERS_MAX}, with {HEADER_BYTES_MAX} bytes in total)"));
    }
    let header = |line: &str| {
        let (name, value) = line.split_once(':')?;
        Some((name.parse::<HeaderName>().ok()?, HeaderValue::from_bytes(value.trim_ascii().as_bytes()).ok()?))
    };
    let numbered = lines.iter().zip(1..);
    numbered
        .map(|(line, number)| header(line).ok_or_else(|| format!("header {number} is invalid: write NAME: VALUE")))
        .collect()
}

/// The routes that the lookup tries in order, each with a condition that the request fails.
pub(super) fn skipped_routes(lookup: RouteLookup<'_, '_>) -> Vec<String> {
    let (compiled, request, mut trials) = (lookup.rules.compiled, lookup.request, CallerTrials::default());
    let (target, inputs, mut skipped) = (request.target, request.inputs(), Vec::new());
    compiled.table.find_by(target.route_host(), &target.path, request.method, |tried| {
        let outcome = trials.check(lookup, tried, &target.path, &inputs);
        if let ConditionOutcome::Unmet(condition) = outcome {
            skipped.extend(compiled.routes.get(tried.route).map(|route| (&route.name, condition)));
        }
        outcome
    });
    let more = (skipped.len() > SKIPPED_MAX).then(|| format!("and {} more", skipped.len() - SKIPPED_MAX));
    skipped.iter().take(SKIPPED_MAX).map(|(name, condition)| format!("{name}: {condition}")).chain(more).collect()
}
