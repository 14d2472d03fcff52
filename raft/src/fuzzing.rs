//! Entry points for fuzzing: they pass bytes from a log, a snapshot or a peer through every decoder in this crate, and
//! encode the result again. Only built with the feature `fuzzing`. The targets and their checks are in `chaos/fuzz`.

use crate::{
    codec::{
        self,
        form::{
            AppendEntriesRequest, AppendForm, AppendResult, AppendedForm, EntryForm, LogPositionForm, PayloadForm,
            SnapshotHeadForm, TransferForm, TransferLeaderRequest, TransferLeaderResponse, TransferredForm, VoteForm,
            VoteReplyForm, VoteRequestForm, VoteResponse,
        },
    },
    forward,
    session::table::{MemberReport, MemberTable},
    state_store,
    status::Observed,
    types::{LogEntry, SnapshotMeta, TypeConfig, Vote},
};
use machine::{Entry, State};
use proto::peer::{self, ProposeReply, Report};
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt::Debug, sync::Arc, time::Duration};
use storage::snapshot::Reader;

/// Wraps content in a valid record. Otherwise mutated bytes would nearly always fail at the checksum.
#[must_use]
pub fn record(content: &[u8]) -> Vec<u8> {
    codec::record_of(content)
}

/// Decodes a record's content, if possible, and checks that the value survives a round trip.
///
/// # Panics
/// If the round trip changes the value.
pub fn value<T: DeserializeOwned + Serialize + PartialEq + Debug>(content: &[u8]) -> Option<T> {
    let value: T = codec::decode(&record(content)).ok()?;
    match codec::encode(&value) {
        Ok(written) => assert_eq!(codec::decode::<T>(&written).as_ref(), Ok(&value), "it is read as something else"),
        // A value that was decoded from a record cannot be too large to encode.
        Err(error) => assert_eq!(error.to_string(), "", "what was read cannot be written"),
    }
    Some(value)
}

/// The proposals in a log entry, if the bytes decode to one.
///
/// # Panics
/// If converting the entry to openraft's type and back changes it.
#[must_use]
pub fn log_entry(content: &[u8]) -> Option<Arc<Entry>> {
    let form: EntryForm = value(content)?;
    let entry = LogEntry::try_from(form).ok()?;
    let form = EntryForm::from(&entry);
    let again = LogEntry::try_from(form.clone()).ok();
    assert_eq!(again.as_ref().map(EntryForm::from).as_ref(), Some(&form), "an entry changes on its way");
    match form.payload {
        PayloadForm::Proposals(entry) => Some(entry),
        PayloadForm::Blank | PayloadForm::Membership(_) => None,
    }
}

/// The number of message kinds that [`raft_message`] knows.
pub const RAFT_MESSAGES: u8 = 8;

/// Decodes a Raft message of the given kind.
///
/// # Panics
/// If converting the message to openraft's type and back changes it.
pub fn raft_message(kind: u8, content: &[u8]) {
    match kind % RAFT_MESSAGES {
        0 => {
            let Some(form) = value::<AppendForm>(content) else { return };
            let Ok(request) = AppendEntriesRequest::<TypeConfig>::try_from(form) else { return };
            let form = AppendForm::from(&request);
            let again = AppendEntriesRequest::<TypeConfig>::try_from(form.clone()).ok();
            assert_eq!(again.as_ref().map(AppendForm::from), Some(form), "an append changes on its way");
        }
        1 => same(content, |form: &AppendedForm| AppendedForm::from(&AppendResult::<TypeConfig>::from(form.clone()))),
        2 => same(content, |form: &VoteRequestForm| {
            VoteRequestForm::new(&form.clone().into_request(1), form.preliminary)
        }),
        3 => same(content, |form: &VoteReplyForm| VoteReplyForm::from(&VoteResponse::<TypeConfig>::from(form.clone()))),
        4 => same(content, |form: &TransferForm| {
            TransferForm::from(&TransferLeaderRequest::<TypeConfig>::from(form.clone()))
        }),
        5 => same(content, |form: &TransferredForm| {
            TransferredForm::from(&TransferLeaderResponse::<TypeConfig>::from(form.clone()))
        }),
        6 => same(content, |form: &VoteForm| VoteForm::from(&Vote::from(*form))),
        _ => {
            let Some(head) = value::<SnapshotHeadForm>(content) else { return };
            // A membership that Raft does not accept is rejected before the snapshot is installed.
            let _: Result<SnapshotMeta, _> = head.place.try_into();
        }
    }
}

fn same<F: DeserializeOwned + Serialize + PartialEq + Debug>(content: &[u8], there_and_back: impl Fn(&F) -> F) {
    if let Some(form) = value::<F>(content) {
        assert_eq!(there_and_back(&form), form, "a message changes on its way");
    }
}

/// Decodes a leader's response to a proposal.
pub fn proposed(reply: &ProposeReply) {
    drop(forward::proposed(reply));
}

/// Converts the leader's status of a member.
///
/// # Panics
/// If a round trip changes it.
pub fn observed(message: peer::Observed) {
    let observed = Observed::from(message);
    assert_eq!(Observed::from(peer::Observed::from(observed.clone())), observed);
}

/// Feeds a sequence of member reports into the leader's member table.
pub fn reports(reports: Vec<Report>) {
    let mut table = MemberTable::open(1, Duration::from_secs(1));
    for report in reports {
        let (node, now_us) = (report.node, report.sequence);
        let said = MemberReport {
            enforced: report.enforced,
            utc_ms: report.utc_ms,
            wall_ms: report.wall_ms,
            authority_sha256: report.certificate_authority_sha256.into(),
            not_after_ms: report.certificate_not_after_ms,
            endorsed_at: report.endorsed_at,
            disk_low: report.disk_low,
            disk_full: report.disk_full,
            has_just_restarted: report.has_just_restarted,
            leaving: report.leaving,
            delays: crate::Delays::from_micros(report.round_trip_us, report.sync_us),
        };
        table.report(node, now_us, said);
        table.utc_ms([node, 1, 2].into_iter(), u64::MAX);
        table.silent_us(node, 0);
        table.reachable(node, now_us.wrapping_add(1));
    }
}

/// The state in a snapshot file, if a node would accept the file.
#[must_use]
pub fn snapshot(reader: Reader) -> Option<State> {
    let place: LogPositionForm = codec::decode(reader.head()).ok()?;
    let _: SnapshotMeta = place.try_into().ok()?;
    state_store::state_of_backup(reader).ok()
}

/// The key and the value of a record of the state, as checkpoints and snapshots hold it.
#[must_use]
pub fn stored(key: &machine::RecordKey, record: &machine::Record) -> Option<(Vec<u8>, Vec<u8>)> {
    Some((codec::encode_plain(key).ok()?, codec::encode(record).ok()?.into()))
}
