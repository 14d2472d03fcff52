//! G6: a caller is charged what it used. The leader reads the accounts of each quota throughout a run, and they are
//! compared with the requests that reached the upstream.

use super::{admin, check::admits_under, clock::now_us, record::Known, seat::Seat};
use machine::{allowance::BucketId, bucket::QuotaUse};
use raft::Handle;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const QUOTAS: [&str; 3] = ["plan", "both-plan", "billed"];
const READ_INTERVAL: Duration = Duration::from_millis(170);

/// A linearizable read of a quota's accounts.
#[derive(Clone, Debug)]
pub struct AccountsRead {
    limit: &'static str,
    began_us: u64,
    ended_us: u64,
    counts: QuotaUse,
}

/// Reads the quotas in turn while the node leads.
pub(super) async fn watch(seat: Arc<Seat>, handle: Handle) {
    for limit in QUOTAS.into_iter().cycle() {
        tokio::time::sleep(READ_INTERVAL).await;
        let (id, began_us) = (BucketId { limit: admin::name(limit), subject: b"all".as_slice().into() }, now_us());
        if seat.leads.load(Ordering::Relaxed)
            && let Some(counts) = handle.usage(&id).await.ok().and_then(|usage| usage.quota)
        {
            let read = AccountsRead { limit, began_us, ended_us: now_us(), counts };
            seat.cluster.record.note(|known| known.accounts.push(read));
        }
    }
}

/// At all times, `used <= admitted <= used + held + unconfirmed`.
pub(super) fn accounts_bracket_the_use(known: &Known) -> Result<(), String> {
    for AccountsRead { limit, began_us, ended_us, counts } in &known.accounts {
        let least = admits_under(known, limit).filter(|admit| admit.real_us < *began_us).count() as u64;
        let most = admits_under(known, limit).filter(|admit| admit.started_us <= *ended_us).count() as u64;
        if counts.used > most || counts.used + counts.held + counts.unconfirmed < least {
            return Err(format!("G6: {limit} has {counts:?} at {ended_us} µs, after {least} to {most} requests"));
        }
    }
    Ok(())
}

/// Whether the last reads show all use, except what ended processes could not report.
pub(super) fn use_is_reported(known: &Known) -> Result<(), String> {
    for limit in QUOTAS {
        let Some(AccountsRead { counts, .. }) = known.accounts.iter().rfind(|read| read.limit == limit) else {
            continue;
        };
        let admitted = admits_under(known, limit).count() as u64;
        if counts.used + counts.unconfirmed < admitted {
            return Err(format!("G6: {limit} still has {counts:?}, long after the last of {admitted} requests"));
        }
    }
    Ok(())
}
