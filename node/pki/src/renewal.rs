//! Renews the node's certificate, and keeps CA keys on the nodes that may sign.
//!
//! A certificate is renewed after two thirds of its lifetime, or immediately when another CA becomes active or the
//! certificate does not name the node's advertised address. A voter fetches the keys of the active and the incoming CA.
//! A node that is no longer a voter deletes its copy once a voter that stays in the cluster confirms that it holds the
//! key.
//!
//! With an external CA, no node can renew certificates and there is no CA key to keep. This task then only logs a
//! reminder when the certificate is due.

use super::{
    BACKDATE, NODE_LIFE, address_name, authority, authority::IssueDate, certificate::Validity, outside::time,
    trust::ActiveCertificate,
};
use crate::enrol::{Registrar, SignError, active_sha256};
use machine::{View, authority::Phase, member::MemberStanding};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinHandle, time::Instant};

/// Check interval while nothing relevant changes. It also bounds the wait after a wrong system date is corrected.
const EVERY: Duration = Duration::from_secs(10);
/// Check interval while this node may become a voter at any moment. Short, so that the CA key does not stay on a single
/// node.
const WITHOUT_VOTE: Duration = Duration::from_secs(1);
/// Retry delay after a failure. A voter may come back at any moment.
const AFTER_FAILURE: Duration = Duration::from_secs(5);
/// Minimum interval between checks when the registry changes quickly.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a node that may vote again keeps the CA key without a vote. `members remove` relies on a voter's
/// confirmation that it holds the key, and `settings set --voters` can take that vote before the removal is committed.
/// A voter that has just restarted may also not know of its vote yet. Far longer than either takes.
const KEPT_WITHOUT_VOTE: Duration = Duration::from_secs(60);

/// Interval between reminders.
const REMIND_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The fingerprint of a CA, and its phase.
type FingerprintAndPhase = ([u8; 32], Phase);

/// Starts the task. It runs until aborted.
pub fn start(registrar: Registrar) -> JoinHandle<()> {
    let views = registrar.raft().watch();
    tokio::spawn(run(registrar, views))
}

async fn run(registrar: Registrar, mut views: watch::Receiver<Arc<View>>) {
    let mut known = BTreeSet::new();
    let mut reminded_ms = None;
    let mut without_vote_since = None;
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        // Read before the check, so that a vote gained during the check causes another.
        let seen = concerns(&registrar, &view);
        let checked = if registrar.signed_outside {
            remind(&registrar, &mut reminded_ms)
        } else {
            let is_voter = registrar.raft().local().voter;
            without_vote_since = (!is_voter).then(|| without_vote_since.unwrap_or_else(Instant::now));
            check(&registrar, &view, &mut known, without_vote_since.map(|since| since.elapsed())).await
        };
        let wait = match checked {
            Ok(()) if is_candidate(&registrar, &view) => WITHOUT_VOTE,
            Ok(()) => EVERY,
            Err(error) if has_expired(&registrar) => {
                tracing::error!(
                    %error,
                    "the node's certificate has expired, so no other node accepts it. If this machine's date is right, \
                     remove the member with `quoratectl members remove`, and join it again with an empty data directory"
                );
                AFTER_FAILURE
            }
            Err(error) => {
                tracing::warn!(%error, "the node's certificate or the CA key could not be renewed: retrying");
                AFTER_FAILURE
            }
        };
        if next_check(&mut views, wait, |view| concerns(&registrar, view) != seen).await.is_err() {
            return;
        }
    }
}

fn has_expired(registrar: &Registrar) -> bool {
    let date = registrar.own_issue_date();
    registrar.trust().shown().is_ok_and(|shown| shown.not_after_ms <= date.now_ms.saturating_add(date.step_ms))
}

/// Waits for `wait`, or until a new value `matters`. Fails if the sender is gone.
async fn next_check<T>(
    values: &mut watch::Receiver<T>,
    wait: Duration,
    matters: impl Fn(&T) -> bool,
) -> Result<(), watch::error::RecvError> {
    let relevant_change = async {
        loop {
            tokio::time::sleep(PAUSE).await;
            values.changed().await?;
            if matters(&values.borrow_and_update()) {
                return Ok(());
            }
        }
    };
    // The timeout covers the whole loop. Around `changed` alone it would never fire on a busy cluster, where a new
    // value is always ready.
    tokio::time::timeout(wait, relevant_change).await.unwrap_or(Ok(()))
}

/// Whether this node is eligible to vote but not yet a voter. Always false with an external CA.
fn is_candidate(registrar: &Registrar, view: &View) -> bool {
    let member = view.registry.members.get(&registrar.node);
    let may_vote = member.is_some_and(|member| member.standing == MemberStanding::Eligible);
    may_vote && !registrar.signed_outside && !registrar.raft().local().voter
}

/// What this task depends on: whether the node votes, its standing, the CAs, and the day.
fn concerns(registrar: &Registrar, view: &View) -> (bool, Option<MemberStanding>, Vec<FingerprintAndPhase>, u64) {
    let standing = view.registry.members.get(&registrar.node).map(|member| member.standing);
    let authorities = view.registry.authorities.values().map(|authority| (authority.sha256, authority.phase)).collect();
    let day = registrar.raft().date().presumed().0 / DAY_MS;
    (registrar.raft().voters().contains(&registrar.node), standing, authorities, day)
}

/// `without_vote` is how long this node has had no vote, or `None` for a voter.
async fn check(
    registrar: &Registrar,
    view: &View,
    known: &mut BTreeSet<[u8; 32]>,
    without_vote: Option<Duration>,
) -> Result<(), SignError> {
    let Some(member) = view.registry.members.get(&registrar.node) else { return Ok(()) };
    // A CA that is no longer registered has been retired. Only an attacker could still use its key.
    let registered: BTreeSet<[u8; 32]> = view.registry.authorities.keys().copied().collect();
    for gone in known.difference(&registered) {
        registrar.give_up(gone)?;
    }
    *known = registered;

    let wanted: Vec<[u8; 32]> = view
        .registry
        .authorities
        .values()
        .filter(|authority| authority.phase != Phase::Retiring)
        .map(|authority| authority.sha256)
        .collect();
    let mut outcome = Ok(());
    for sha256 in wanted {
        match without_vote {
            None => outcome = registrar.fetch(&sha256).await.map(drop).and(outcome),
            Some(time) if member.standing == MemberStanding::Eligible && time < KEPT_WITHOUT_VOTE => {}
            Some(_) => give_up_if_others_hold(registrar, view, &sha256).await?,
        }
    }

    let shown = registrar.trust().shown()?;
    let date = registrar.own_issue_date();
    let is_due = is_due(&shown, active_sha256(view), date.now_ms)
        || ends_out_of_step(&shown, date)
        || lacks_address(registrar, view, &member.address);
    if member.standing != MemberStanding::Leaving && is_due {
        let key_pem = registrar.trust().store().node_key_pem()?;
        let certificate_pem = registrar.renew(&authority::csr_for_key(&key_pem)?).await?;
        registrar.trust().show(&key_pem, &certificate_pem)?;
        tracing::info!("the node's certificate has been renewed");
    }
    outcome
}

/// Whether a renewal would add the host of the node's address to its certificate.
fn lacks_address(registrar: &Registrar, view: &View, address: &str) -> bool {
    let authority = view.registry.active_authority();
    let name = authority.and_then(|authority| address_name::of(address, &authority.certificate_pem));
    name.is_some_and(|name| !registrar.trust().shows_name(&name))
}

/// Periodically logs a warning while the certificate is due for renewal by the external CA.
fn remind(registrar: &Registrar, reminded_ms: &mut Option<u64>) -> Result<(), SignError> {
    let (shown, now_ms) = (registrar.trust().shown()?, registrar.now_ms());
    let lately = reminded_ms.is_some_and(|at| now_ms.saturating_sub(at) < REMIND_MS);
    if is_due(&shown, None, now_ms) && !lately {
        *reminded_ms = Some(now_ms);
        tracing::warn!(
            ends = %time(shown.not_after_ms),
            "the node's certificate must be renewed by the external CA: run `quorate certificate request`, then \
             `quorate certificate install`"
        );
    }
    Ok(())
}

async fn give_up_if_others_hold(registrar: &Registrar, view: &View, sha256: &[u8; 32]) -> Result<(), SignError> {
    // A damaged file is deleted too: the key in it may be intact.
    if matches!(registrar.held(sha256), Ok(None)) {
        return Ok(());
    }
    // The removal of a leaving voter may have relied on this copy.
    let staying = registrar.voters(view).into_iter().filter(|voter| !voter.is_leaving()).collect();
    if registrar.ask_to_hold(sha256, staying).await.iter().any(|(_, holds)| *holds) {
        registrar.give_up(sha256)?;
        tracing::info!("this node is no longer a voter and has deleted the CA key");
    }
    Ok(())
}

/// Whether a certificate must be renewed now. This includes one that is not yet valid: it was signed with a wrong date
/// (at startup, when no other time was known), and without a new one the node would stay isolated until that date.
fn is_due(shown: &ActiveCertificate, active: Option<[u8; 32]>, now_ms: u64) -> bool {
    let validity = Validity { not_before_ms: shown.not_before_ms, not_after_ms: shown.not_after_ms };
    let life = validity.not_after_ms.saturating_sub(validity.not_before_ms);
    let due_ms = validity.not_before_ms.saturating_add(life / 3 * 2);
    now_ms < validity.not_before_ms || now_ms >= due_ms || active.is_some_and(|active| active != shown.authority_sha256)
}

/// Whether a certificate ends too soon for a pending step of the date, or was extended for a step that was withdrawn.
fn ends_out_of_step(shown: &ActiveCertificate, date: IssueDate) -> bool {
    let left = Duration::from_millis(shown.not_after_ms.saturating_sub(date.now_ms.saturating_add(date.step_ms)));
    left > NODE_LIFE + BACKDATE || (date.step_ms > 0 && left < NODE_LIFE / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn constant_irrelevant_changes_do_not_postpone_a_check() {
        let (sender, mut values) = watch::channel(());
        let changes = std::cell::Cell::new(0);
        let matters = |(): &()| {
            changes.set(changes.get() + 1);
            assert!(changes.get() < 10, "the check is overdue");
            false
        };
        let busy = async {
            loop {
                sender.send_replace(());
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = busy => {}
            waited = next_check(&mut values, 2 * PAUSE, matters) => waited.unwrap(),
        }
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_or_when_the_authority_changes() {
        let shown =
            ActiveCertificate { authority_sha256: [1; 32], not_before_ms: 1_000, not_after_ms: 4_000, endorsed_at: 0 };
        assert!(!is_due(&shown, Some([1; 32]), 2_999));
        assert!(is_due(&shown, Some([1; 32]), 3_000));
        assert!(is_due(&shown, Some([2; 32]), 1_000));
        assert!(!is_due(&shown, None, 1_000));
        assert!(is_due(&shown, None, 999), "signed by a date that has not come yet");
    }
}
