//! A caller is charged what it used. Once the cluster has settled, a quota's `used` is at most the requests that may
//! have been admitted, and with `unconfirmed` at least those that the upstream received. If no process ended, nothing
//! is unconfirmed.

use super::{Invariant, Verdict, faults, joined};
use crate::history::{Event, History, QuotaRead, RequestOutcome, Text, What};
use std::collections::HashMap;

/// Checks the accounts of quotas against the upstream.
#[derive(Clone, Copy, Debug)]
pub struct ChargedWhatWasUsed;

/// The families of faults that every process survives.
const SURVIVED: [&str; 5] = ["pause", "cut", "loss", "slow", "leader-storm"];

impl Invariant for ChargedWhatWasUsed {
    fn name(&self) -> &'static str {
        "charged_what_was_used"
    }

    fn check(&self, history: &History) -> Verdict {
        let requests = joined::requests(history);
        let all_survived =
            faults::lives(history).iter().all(|life| SURVIVED.iter().any(|it| life.kind.starts_with(it)));
        let consumers: HashMap<&Text, &Text> = history
            .events
            .iter()
            .filter_map(|event| match &event.what {
                What::Credential(credential) => Some((&credential.name, &credential.consumer)),
                _ => None,
            })
            .collect();
        let (mut first_window, mut checked) = (None, 0);
        for Event { at_us, what } in &history.events {
            let What::QuotaRead(QuotaRead { route, consumer, window_end_ms, used, unconfirmed }) = what else {
                continue;
            };
            if *first_window.get_or_insert(window_end_ms) != window_end_ms {
                return Verdict::Vacuous { why: "the quota's window ended during the run".to_owned() };
            }
            let its = requests.iter().filter(|it| {
                it.request.route == *route
                    && it.request.began_us < *at_us
                    && consumers.get(&it.request.credential) == Some(&consumer)
            });
            let least = its.clone().filter(|it| it.is_admitted()).count() as u64;
            let most = its.filter(|it| it.is_admitted() || !is_free(&it.request.outcome)).count() as u64;
            if *used > most || used + unconfirmed < least || (all_survived && *unconfirmed > 0) {
                let why = format!(
                    "{consumer} has {used} used and {unconfirmed} unconfirmed after {least} to {most} requests to {route}"
                );
                return Verdict::Violated { at_us: *at_us, why };
            }
            checked += least;
        }
        match checked {
            0 => Verdict::Vacuous { why: "no quota was read after it admitted a request".to_owned() },
            checked => Verdict::Held { checked },
        }
    }
}

/// Whether the request certainly did not pass its limits.
fn is_free(outcome: &RequestOutcome) -> bool {
    match outcome {
        RequestOutcome::Answered { status, problem } => {
            matches!(status, 401 | 403 | 429) || matches!(problem.as_deref(), Some("isolated" | "limit-unavailable"))
        }
        RequestOutcome::Lost { unsent, .. } => *unsent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::script::{S, Script};

    /// Two requests were served, one was rejected, and one may have been admitted.
    fn read(used: u64, unconfirmed: u64) -> Script {
        let mut script = Script::new();
        script.served(1, "k1#1", "open", S, 2 * S).served(2, "k1#1", "open", S, 2 * S);
        script.refused(1, "k1#1", S, 503, "isolated").lost(3, "k1#1", S);
        let read = QuotaRead { route: "open".into(), consumer: "acme".into(), window_end_ms: 1, used, unconfirmed };
        script.at(20 * S, What::QuotaRead(read));
        script
    }

    #[test]
    fn used_lies_between_certain_and_possible_admissions() {
        read(1, 0).is_violated(&ChargedWhatWasUsed);
        assert_eq!(read(2, 0).holds(&ChargedWhatWasUsed), 2);
        read(3, 0).holds(&ChargedWhatWasUsed);
        read(4, 0).is_violated(&ChargedWhatWasUsed);
    }

    #[test]
    fn only_an_ended_process_leaves_tokens_unconfirmed() {
        read(1, 32).is_violated(&ChargedWhatWasUsed);
        read(1, 32).fault(1, 2, (3 * S, Some(4 * S))).holds(&ChargedWhatWasUsed);
    }
}
