//! A revocation ends the requests that are running with its credential.
//!
//! On a node that the fence lists as `applied`, they have ended when the revocation is acknowledged. On any other node
//! they end within that node's grace, and on a paused one when it resumes. Nodes listed as `pending` are exempt.

use super::{Invariant, Verdict, faults};
use crate::history::{AdminOutcome, Event, Fenced, History, Stream, Text, What};
use std::collections::HashMap;

/// Checks that the streams of revoked credentials end in time.
#[derive(Clone, Copy, Debug)]
pub struct RevokedStreamsEnd;

/// How long a process may take to notice, after a pause, that its lease has ended.
const RESUME_US: u64 = 1_000_000;

impl Invariant for RevokedStreamsEnd {
    fn name(&self) -> &'static str {
        "revoked_streams_end"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut streams: HashMap<&Text, Vec<(u64, &Stream)>> = HashMap::new();
        for Event { at_us, what } in &history.events {
            if let What::Stream(stream) = what {
                streams.entry(&stream.credential).or_default().push((*at_us, stream));
            }
        }
        let mut pauses = faults::lives(history);
        pauses.retain(|life| life.kind.starts_with("pause"));
        let mut checked = 0;
        for Event { at_us, what } in &history.events {
            let What::Admin(admin) = what else { continue };
            let AdminOutcome::Done { fence, .. } = &admin.outcome else { continue };
            let revoked = admin.ends.iter().filter(|_| !fence.is_empty());
            for (ended_us, stream) in revoked.filter_map(|credential| streams.get(credential)).flatten() {
                let said = fence.iter().find(|(node, _)| *node == stream.node).map(|(_, said)| *said);
                let due_us = match said {
                    Some(Fenced::Pending) => continue,
                    Some(Fenced::Applied) => *at_us,
                    Some(Fenced::Expired | Fenced::ServingIsolated) | None => {
                        after_pauses(&pauses, stream.node, at_us.saturating_add(stream.grace_us))
                    }
                };
                checked += u64::from(*ended_us >= admin.began_us);
                if stream.relayed_us > due_us {
                    let why = format!(
                        "a stream of {} ran on node {} for {} us after the acknowledgement of the write {} that ended \
                         the credential, whose fence says {said:?} of the node; {} us are allowed",
                        stream.credential,
                        stream.node,
                        stream.relayed_us - at_us,
                        admin.request,
                        due_us - at_us,
                    );
                    return Verdict::Violated { at_us: due_us, why };
                }
            }
        }
        match checked {
            0 => Verdict::Vacuous { why: "no credential was revoked while it had a stream".to_owned() },
            checked => Verdict::Held { checked },
        }
    }
}

/// Postpones a deadline past the pauses of `node` in which it falls. `pauses` are sorted by their start.
fn after_pauses(pauses: &[faults::Life], node: u64, due_us: u64) -> u64 {
    pauses.iter().filter(|pause| pause.nodes.contains(&node)).fold(due_us, |due_us, pause| {
        if pause.from_us <= due_us { due_us.max(pause.until_us.saturating_add(RESUME_US)) } else { due_us }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::REVOKED,
        invariant::script::{S, Script, change},
    };

    /// A key whose revocation is acknowledged at 2 s, with this state of node 1.
    fn revoked(said: Fenced) -> Script {
        let mut script = Script::new();
        let outcome = AdminOutcome::Done { revision: 9, fence: vec![(1, said), (2, Fenced::Applied)] };
        script.admin((S, 2 * S), change("key/k1", REVOKED, None), outcome).ends = vec!["k1#1".into()];
        script
    }

    #[test]
    fn a_node_that_applied_a_revocation_has_ended_its_streams() {
        let mut script = revoked(Fenced::Applied);
        script.stream(1, "k1#1", (0, S / 2), true).stream(1, "k2#1", (0, 9 * S), false).is_vacuous(&RevokedStreamsEnd);
        assert_eq!(script.stream(1, "k1#1", (0, 2 * S), true).holds(&RevokedStreamsEnd), 1);
        assert!(script.stream(1, "k1#1", (0, 2 * S + 1), true).is_violated(&RevokedStreamsEnd).contains("node 1"));
    }

    #[test]
    fn an_expired_or_unlisted_node_ends_its_streams_within_its_grace() {
        for (node, said) in [(1, Fenced::Expired), (1, Fenced::ServingIsolated), (3, Fenced::Pending)] {
            let mut script = revoked(said);
            script.stream(node, "k1#1", (0, 5 * S), true).holds(&RevokedStreamsEnd);
            script.stream(node, "k1#1", (0, 5 * S + 1), false).is_violated(&RevokedStreamsEnd);
        }
        revoked(Fenced::Pending).stream(1, "k1#1", (0, 60 * S), false).is_vacuous(&RevokedStreamsEnd);
    }

    #[test]
    fn only_a_pause_of_the_same_node_postpones_the_end() {
        let run = |kind, node, from_us, relayed_us| {
            let mut script = revoked(Fenced::Expired);
            script.fault_of(kind, 1, node, (from_us, Some(20 * S))).stream(1, "k1#1", (0, relayed_us), true);
            matches!(script.check(&RevokedStreamsEnd), Verdict::Held { .. })
        };
        assert!(run("pause-long", 1, S, 21 * S));
        assert!(!run("pause-long", 1, S, 21 * S + 1));
        assert!(!run("pause-long", 1, 6 * S, 21 * S), "it was due before the pause");
        assert!(!run("pause-long", 2, S, 21 * S));
        assert!(!run("cut-leader", 1, S, 21 * S));
    }
}
