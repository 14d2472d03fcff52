//! Prints the cause and the remedy of failed requests, because most clients show only a status.

use super::{
    home::{DevDirectory, Layout},
    operator::DevOperator,
    say,
};
use proto::admin::FailedRequest;
use reasons::Reason;
use std::{collections::HashSet, convert::Infallible, time::Duration};

/// How often the access logs are checked. The cluster is asked only if one has grown.
const PERIOD: Duration = Duration::from_secs(1);
/// The kinds of failure that are printed in one run. More could fill a pipe that is not read.
const PRINTED_MAX: usize = 50;

/// Prints the first failure of each route and cause, for as long as dev runs. `earlier` are those of previous runs.
pub(super) async fn report(
    home: &DevDirectory,
    layout: &Layout,
    operator: &DevOperator,
    earlier: &[FailedRequest],
) -> Infallible {
    let (mut printed, mut known_bytes) = (HashSet::new(), 0);
    while printed.len() < PRINTED_MAX {
        tokio::time::sleep(PERIOD).await;
        let logs =
            layout.nodes.iter().filter_map(|node| home.log_file(node.id).with_file_name("access.log").metadata().ok());
        let bytes: u64 = logs.map(|log| log.len()).sum();
        if bytes == known_bytes {
            continue;
        }
        let Ok(mut failures) = operator.failures().await else { continue };
        failures.retain(|request| earlier.iter().all(|old| old.request_id != request.request_id));
        known_bytes = bytes;
        for request in failures.iter().rev().filter(|request| Reason::ClientLeft != request.reason.as_str()) {
            // The remedy's line can change while the cause stays.
            let line = request.remedy.split('`').nth(1).map(str::to_owned);
            if printed.len() < PRINTED_MAX && printed.insert((request.route.clone(), request.cause.clone(), line)) {
                say(&units::text::escaped(&described(request)));
            }
        }
    }
    say("Further failures are not printed: use `quoratectl requests list`.\n");
    std::future::pending().await
}

fn described(request: &FailedRequest) -> String {
    let FailedRequest { method, path, status, route, reason, cause, remedy, command, .. } = request;
    let route = if route.is_empty() { String::new() } else { format!(" on the route {route}") };
    let command = if command.is_empty() { String::new() } else { format!("  {command}\n") };
    format!("\n{method} {path} failed{route} ({status} {reason}).\n  {cause}\n  {remedy}\n{command}")
}
