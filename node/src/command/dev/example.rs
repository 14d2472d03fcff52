//! The resource file that `quorate dev` writes if it is given none: enough to see a key accepted, rejected and revoked.
//! With `--upstream`, it has only one route, which puts the key before all paths of that upstream.

use super::{DevError, home::Layout};
use crate::command_line;
use resources::{document::UpstreamTarget, suggestion::limit_field};
use serde::{Deserialize, Serialize};
use std::{fmt::Write, net::IpAddr};

/// The example's consumer.
pub(super) const CONSUMER: &str = "demo";
/// A path that requires the key.
pub(super) const GUARDED_PATH: &str = "/echo/hello";
/// A path that requires no credentials.
pub(super) const OPEN_PATH: &str = "/open";
/// A path that sends a fifth of its requests to the new release, if there is one.
pub(super) const SPLIT_PATH: &str = "/shop";

/// The end of a route that passes every path.
const ALL_PATHS: &str =
    ",\n    allow_in_path: [encoded-slash, semicolon, empty-segment, encoded-backslash, encoded-percent]";

/// The options that shape the example.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExampleOptions {
    /// The URL of the user's API.
    pub upstream: Option<String>,
    /// The limit's field, such as `quota: 100/min`.
    pub limit: Option<String>,
    /// Whether the route to the user's API allows every path. The cluster of an earlier release may not support that.
    #[serde(default)]
    pub allows_all_paths: bool,
}

impl ExampleOptions {
    /// Validates `--upstream` and `--limit`.
    pub(super) fn read(options: &command_line::Dev) -> Result<Self, DevError> {
        let upstream = options.upstream.as_deref().map(|url| {
            let wrong =
                |why: String| DevError::Options(format!("--upstream: {}", units::text::without_url_secrets(&why)));
            UpstreamTarget::read(url).map(|target| target.to_string()).map_err(wrong)
        });
        let limit = options.limit.as_deref().map(|amount| {
            let expected = "expected a whole number from 1 and /s, /min, /hour, /day, /week or /month, such as 100/min";
            // A quota of 0 admits only credit, and the example has none.
            let field = limit_field(amount).ok().filter(|_| !amount.trim_start_matches('0').starts_with('/'));
            field.ok_or_else(|| DevError::Options(format!("--limit {amount}: {expected}")))
        });
        Ok(Self { upstream: upstream.transpose()?, limit: limit.transpose()?, allows_all_paths: false })
    }

    /// These options, with the earlier value of each that is omitted.
    pub(super) fn or(self, earlier: &Self) -> Self {
        Self {
            upstream: self.upstream.or(earlier.upstream.clone()),
            limit: self.limit.or(earlier.limit.clone()),
            allows_all_paths: earlier.allows_all_paths,
        }
    }

    /// The resource file, for the user's API or else for the echo servers of `layout`.
    pub(super) fn resources(&self, layout: &Layout) -> Result<String, DevError> {
        let url = |address| format!("http://{address}");
        match (&self.upstream, layout.echo.map(url)) {
            (Some(upstream), _) => Ok(self.text(upstream, None)),
            (None, Some(echo)) => Ok(self.text(&echo, layout.echo_next.map(url).as_deref())),
            (None, None) => {
                Err(DevError::Options("this cluster has no echo server: give --upstream URL or --config FILE".into()))
            }
        }
    }

    /// `next` is the new release of the upstream.
    fn text(&self, upstream: &str, next: Option<&str>) -> String {
        let mut text = String::from("upstreams:\n");
        if self.upstream.is_some() {
            // A hosted API responds only under its own name. A local one builds its links from the client's `Host`.
            let host = if is_named(upstream) { ", host: target" } else { "" };
            let _ = writeln!(text, "  api: {{ targets: [\"{upstream}\"]{host} }}");
        } else {
            let _ = writeln!(text, "  echo: {{ targets: [\"{upstream}\"] }}");
        }
        if let Some(next) = next {
            // The old release takes over if the new one goes down.
            let _ = writeln!(text, "  echo-next: {{ targets: [{{ url: \"{next}\", weight: 100 }}, \"{upstream}\"] }}");
        }
        if let Some(field) = &self.limit {
            let _ = writeln!(text, "limits:\n  plan: {{ {field}, per: consumer }}");
        }
        let paths = if self.allows_all_paths { ALL_PATHS } else { "" };
        let limits = if self.limit.is_some() { ", limits: [plan]" } else { "" };
        let _ = writeln!(text, "consumers:\n  {CONSUMER}: {{ roles: [reader] }}\nroutes:");
        if self.upstream.is_some() {
            let _ = writeln!(
                text,
                "  api: {{ paths: [\"/{{*rest}}\"], upstream: api, authenticate: [api_key]{limits}, policies: off{paths} }}"
            );
            return text;
        }
        let open = "authenticate: [none], policies: off";
        let _ = writeln!(
            text,
            "  echo: {{ paths: [\"/echo\", \"/echo/{{*rest}}\"], upstream: echo, authenticate: [api_key]{limits} }}\n  \
             open: {{ paths: [\"{OPEN_PATH}\"], upstream: echo, {open} }}"
        );
        if next.is_some() {
            let _ =
                writeln!(text, "  shop: {{ paths: [\"{SPLIT_PATH}\"], split: {{ echo: 80, echo-next: 20 }}, {open} }}");
        }
        text + "policies:\n  readers: |\n    permit(principal in Role::\"reader\", action, resource == Route::\"echo\");\n"
    }
}

/// Whether a target is the DNS name of another machine.
fn is_named(url: &str) -> bool {
    UpstreamTarget::read(url).is_ok_and(|UpstreamTarget { target, .. }| {
        target.host != "localhost" && target.host.trim_matches(['[', ']']).parse::<IpAddr>().is_err()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_is_valid_and_has_no_warnings() {
        let own = "http://127.0.0.1:1";
        for (upstream, next, count) in [(None, None, 5), (None, Some("http://127.0.0.1:2"), 7), (Some(own), None, 3)] {
            for amount in [None, Some("100/min"), Some("100/s")] {
                let limit = amount.map(|amount| limit_field(amount).unwrap());
                let text = ExampleOptions {
                    upstream: upstream.map(str::to_owned),
                    limit,
                    allows_all_paths: upstream.is_some(),
                }
                .text(own, next);
                let file = resources::parse("example.yaml", &text).unwrap();
                let plan = resources::plan(&machine::Registry::default(), &file, false).unwrap();
                assert_eq!((plan.listing.len(), plan.warnings), (count + usize::from(amount.is_some()), Vec::new()));
            }
        }
    }

    #[test]
    fn only_a_named_upstream_gets_its_own_host() {
        for (url, is_own) in [("https://api.example.com", true), ("http://localhost:1", false), ("http://[::1]", false)]
        {
            let text = ExampleOptions { upstream: Some(url.to_owned()), ..ExampleOptions::default() }.text(url, None);
            assert_eq!(text.contains("host: target"), is_own, "{text}");
        }
    }
}
