//! What health says during a fault.

use crate::cluster::health::health;
use std::time::Duration;
use tests::{
    Cluster, eventually_within,
    json::{list, text},
};

/// Waits until health has a problem with each code and these words in its message, and none with another code.
/// ` | ` separates wordings of which any will do.
pub(super) fn health_says(cluster: &Cluster, expected: &[(&str, &str)]) {
    eventually_within(Duration::from_secs(120), &format!("health says {expected:?}"), || {
        let health = health(&cluster.ctl());
        let problems = list(&health, "problems");
        let is_found = |(code, words): &(&str, &str)| {
            let says = |message: &str| words.split(" | ").any(|wording| message.contains(wording));
            problems.iter().any(|problem| problem["code"] == *code && says(text(problem, "message")))
        };
        let is_expected = |code: &str| expected.iter().any(|(expected, _)| *expected == code);
        let is_right = expected.iter().all(is_found) && problems.iter().all(|one| is_expected(text(one, "code")));
        if is_right { Ok(()) } else { Err(health.to_string()) }
    });
}
