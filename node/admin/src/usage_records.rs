//! The usage ledger for billing jobs: pages of records after a cursor, and operators' corrections. The report that
//! sums them by window is in `limits.rs`.

use super::{
    Admin, CallingOperator, caller,
    limits::{bound, check_id, check_no_revision, reported_quota},
    name,
};
use machine::{
    Command, Name, State,
    allowance::BucketId,
    usage_ledger::{CursorError, REASON_BYTES_MAX, UsageCorrection, UsageCursor, UsageRecord},
};
use pki::problem::Problem;
use proto::admin::{
    CorrectUsageRequest, UsageRecordInfo, UsageRecordsReply, UsageRecordsRequest, WriteResult, usage_server::Usage,
};
use resources::subject;
use tonic::{Code, Request, Response, Status};

/// Records in a page by default, and at most. The largest page stays below 4 MiB with the longest names and reasons.
const PAGE_RECORDS: u32 = 1_000;
const PAGE_RECORDS_MAX: u32 = 2_000;

#[tonic::async_trait]
impl Usage for Admin {
    async fn records(&self, request: Request<UsageRecordsRequest>) -> Result<Response<UsageRecordsReply>, Status> {
        let caller = caller(&request)?;
        self.read().await?;
        let state = self.raft().state();
        let reading = tokio::task::spawn_blocking(move || page(&caller, &state, &request.into_inner()));
        Ok(Response::new(reading.await.map_err(|error| Status::internal(error.to_string()))??))
    }

    async fn correct(&self, request: Request<CorrectUsageRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = bound(request.write.take(), "correct", &request)?;
        check_no_revision(&write)?;
        self.read().await?;
        let command = correct_command(&caller, &self.raft().state(), request)?;
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }
}

fn page(caller: &CallingOperator, state: &State, request: &UsageRecordsRequest) -> Result<UsageRecordsReply, Problem> {
    if request.page_size > PAGE_RECORDS_MAX {
        return Err(Problem::invalid(format!("page_size: must be at most {PAGE_RECORDS_MAX}")));
    }
    let most = if request.page_size == 0 { PAGE_RECORDS } else { request.page_size };
    let after = (!request.after.is_empty()).then(|| read_cursor(&request.after)).transpose()?;
    let limit = (!request.limit.is_empty()).then(|| read_limit(caller, state, &request.limit)).transpose()?;
    let is_seen = |limit: &Name| caller.team.is_none() || caller.sees(state.registry.team_of_limit(limit));
    let page = state.usage_records_among(is_seen, after, limit.as_ref(), most as usize);
    let page = page.map_err(|error| cursor_problem(&error))?;
    Ok(UsageRecordsReply {
        records: page.records.iter().map(|(bucket, record)| info(state, bucket, record)).collect(),
        cursor: page.cursor.to_string(),
        has_more: page.has_more,
        expired_minutes: page.expired_minutes.iter().map(Name::to_string).collect(),
    })
}

fn read_cursor(text: &str) -> Result<UsageCursor, Problem> {
    text.parse().map_err(|_| {
        Problem::invalid("after: is not a cursor of usage records")
            .hint("pass the cursor that the last run returned, or none to start at the oldest record")
    })
}

/// A mistyped name is an error, because an empty result would look like a month without use.
fn read_limit(caller: &CallingOperator, state: &State, text: &str) -> Result<Name, Problem> {
    let limit = name(text).map_err(|problem| problem.prefix("limit"))?;
    caller.check_limit(&state.registry, &limit)?;
    if !state.buckets.ledger.has_expired_records(&limit) {
        reported_quota(state, &limit)?;
    }
    Ok(limit)
}

/// The cursor with which to continue is the last word of the hint, where a script finds it.
fn cursor_problem(error: &CursorError) -> Problem {
    let (kind, hint) = match error {
        CursorError::Expired { resume, .. } => (
            "cursor_expired",
            format!("a backup may still have them; to skip them, continue after the cursor {resume}"),
        ),
        CursorError::Restored { resume } => (
            "cursor_restored",
            format!(
                "new records may repeat use that you have billed, so compare their subjects and periods with your \
                 invoices; continue after the cursor {resume}"
            ),
        ),
        CursorError::OtherLimit => {
            ("cursor_of_other_limit", "pass the same limit as in the run that returned this cursor".to_owned())
        }
        CursorError::Foreign => (
            "cursor_foreign",
            "check that this is the right cluster; if it is, read without a cursor and skip the ids that you have billed"
                .to_owned(),
        ),
    };
    Problem::refused(kind, format!("after: {error}")).hint(hint)
}

pub(super) fn info(state: &State, bucket: &BucketId, record: &UsageRecord) -> UsageRecordInfo {
    let text = |name: Option<&Name>| name.map(Name::to_string).unwrap_or_default();
    let (labels, figures) = (&record.labels, &record.figures);
    UsageRecordInfo {
        id: state.record_id(record.number),
        limit: bucket.limit.to_string(),
        unit: text(labels.unit.as_ref()),
        subject: subject::text(&bucket.subject),
        consumer: text(labels.consumer.as_ref()),
        plan: text(labels.plan.as_ref()),
        amount: record.amount,
        window_start_ms: record.window_start.0,
        window_end_ms: record.window_end.0,
        from_ms: record.from.0,
        until_ms: record.until.0,
        used: figures.used,
        overage: figures.overage,
        credit_used: figures.credit_used,
        estimated: figures.estimated,
        unconfirmed: figures.unconfirmed,
        corrects: record.corrects.map(|number| state.record_id(number)),
        granted: record.granted,
        credit_estimated: figures.credit_estimated,
        forgiven: figures.forgiven,
        incomplete: record.restored_at.is_some(),
        reason: record.note.as_ref().map(|note| note.reason.clone()).unwrap_or_default(),
    }
}

fn correct_command(caller: &CallingOperator, state: &State, request: CorrectUsageRequest) -> Result<Command, Problem> {
    let CorrectUsageRequest { record, by, id, reason, .. } = request;
    if by == 0 {
        return Err(Problem::invalid("by: must not be 0"));
    }
    if id.is_empty() {
        return Err(Problem::invalid("id: is required, so that a repeated correction counts once"));
    }
    check_id(&id)?;
    if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX || reason.chars().any(char::is_control) {
        return Err(Problem::invalid(format!(
            "reason: must have from 1 to {REASON_BYTES_MAX} bytes, and no control characters"
        )));
    }
    // A team is not told which ids the records of others have.
    let is_seen = |number: &u64| {
        let limit = state.buckets.ledger.limit_of_record(*number);
        caller.sees(limit.and_then(|limit| state.registry.team_of_limit(&limit)))
    };
    let record = state.record_number(&record).filter(is_seen).ok_or_else(|| {
        Problem::new(Code::NotFound, "not_found", "record: there is no usage record with this id, or it has expired")
            .hint("`quoratectl usage records` lists the ids; a period has none until it ends")
    })?;
    Ok(Command::CorrectUsage(Box::new(UsageCorrection { record, by, id, reason })))
}
