//! Overrides, grants and credit for one subject of a limit, and the reports on its subjects.

mod obstacles;
mod of_consumer;
mod of_team;
pub(super) mod places;
mod running_out;
mod top;

pub(super) use running_out::LowSubjectIndexes;

use super::{
    Admin, caller,
    cluster::now,
    name,
    usage::{check_counted, check_no_bare_hash, find, missing, subject_of, subject_with},
    write::Write,
};
use machine::{
    At, Command, Name, Registry, State, Wall,
    adjustment::{AdjustmentAction, GRANT_ID_BYTES_MAX, LimitAdjustment},
    allowance::BucketId,
    cap::{LIMIT_TOKENS_MAX, SUBJECT_BYTES_MAX},
    limit::Window,
    plan::{AmountSource, SUBJECT_SEPARATOR},
    resource::Kind,
    usage::{ReportPage, ReportedWindow},
};
use pki::problem::Problem;
use proto::admin::{
    ConsumerLimitsReply, ConsumerLimitsRequest, GrantLimitRequest, LimitReportReply, LimitReportRequest,
    LimitUsageRequest, OverrideLimitRequest, RunningOutReply, RunningOutRequest, SubjectUsage, TakeBackGrantRequest,
    UsageRecordInfo, WriteOptions, WriteResult, limits_server::Limits,
};
use resources::{
    document::{LimitDocument, amount_text},
    subject,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Subjects in a page by default, and at most. The largest page takes about 20 ms, and stays below 4 MiB.
const PAGE_SUBJECTS: u32 = 1_000;
const PAGE_SUBJECTS_MAX: u32 = 5_000;
/// The longest time for which an override can be set: ten years.
const OVERRIDE_MS_MAX: u64 = 3_650 * 24 * 3_600_000;

#[tonic::async_trait]
impl Limits for Admin {
    async fn r#override(&self, request: Request<OverrideLimitRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = bound(request.write.take(), "override", &request)?;
        let (name, subject) = (request.name.clone(), request.subject.clone());
        let asked = LimitUsageRequest { name, subject, overflow: request.overflow, rule_only: false };
        self.check_limit_subject(&caller, &asked.name, &asked.subject, asked.overflow).await?;
        let action = |limit: &LimitDocument| match override_action(&request, limit)? {
            AdjustmentAction::Override { rule, text, lasts_ms } => {
                Ok(AdjustmentAction::Override { rule, text, lasts_ms: lasts_ms.map(|ms| self.outlasting_step(ms)) })
            }
            removal => Ok(removal),
        };
        let command = self.adjust_command(&asked, action).await?;
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn grant(&self, request: Request<GrantLimitRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = bound(request.write.take(), "grant", &request)?;
        let GrantLimitRequest { name, subject, overflow, amount, id, credit, .. } = request;
        let asked = LimitUsageRequest { name, subject, overflow, rule_only: false };
        self.check_limit_subject(&caller, &asked.name, &asked.subject, asked.overflow).await?;
        let command = self.adjust_command(&asked, |_| grant_action(amount, id, credit)).await?;
        let (before, is_retry) = (self.raft().view().registry.revision, self.is_retry(&write));
        if let Command::AdjustLimit(adjustment) = &command
            && !is_retry
        {
            let view = self.raft().view();
            super::keys::check_grant(&view.registry, now(&view, self.raft()), adjustment)?;
            if !credit {
                self.check_window_outlasts_step(&adjustment.bucket)?;
            }
        }
        let mut result = self.write(&caller, &write, command).await?.result();
        if result.revision <= before && !is_retry {
            result.notices.push("nothing was added, because this ID was granted before".to_owned());
        }
        Ok(Response::new(result))
    }

    async fn take_back(&self, request: Request<TakeBackGrantRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = bound(request.write.take(), "take back", &request)?;
        check_no_revision(&write)?;
        let TakeBackGrantRequest { name, subject, overflow, id, .. } = request;
        let asked = LimitUsageRequest { name, subject, overflow, rule_only: false };
        self.check_limit_subject(&caller, &asked.name, &asked.subject, asked.overflow).await?;
        let command = self.adjust_command(&asked, |_| take_back_action(id)).await?;
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn report(&self, request: Request<LimitReportRequest>) -> Result<Response<LimitReportReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read().await?;
        let state = self.raft().state();
        caller.check_limit(&state.registry, &name(&request.get_ref().name)?)?;
        let at = At { wall: now(&view, self.raft()), ..self.raft().time() };
        let reading = tokio::task::spawn_blocking(move || match request.into_inner() {
            request if request.top > 0 => top::report(request, |page| report(&state, at, page)),
            request => report(&state, at, &request),
        });
        Ok(Response::new(reading.await.map_err(|error| Status::internal(error.to_string()))??))
    }

    async fn running_out(&self, request: Request<RunningOutRequest>) -> Result<Response<RunningOutReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        self.read().await?;
        let (raft, low, reader) = (self.raft().clone(), Arc::clone(&self.low), caller.clone());
        let page = move |_: &_| {
            // Read the state under the lock, so that the indexes never go back in time.
            let mut low = low.lock();
            let state = raft.state();
            reader.check_limit(&state.registry, &name(&request.name)?)?;
            let page = low.page(&state, state.at.max(raft.time()), &request, running_out::READS_MAX)?;
            // The work depends on what others have asked for.
            Ok::<_, Problem>(RunningOutReply {
                examined: if reader.team.is_some() { 0 } else { page.examined },
                ..page
            })
        };
        Ok(Response::new(self.jobs.run(&caller, page).await??))
    }

    async fn of_consumer(
        &self,
        request: Request<ConsumerLimitsRequest>,
    ) -> Result<Response<ConsumerLimitsReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.view_of_consumer(&caller, request.into_inner()).await?))
    }
}

impl Admin {
    /// Checks the limit and the subject of an adjustment, and builds its command.
    pub(super) async fn adjust_command(
        &self,
        asked: &LimitUsageRequest,
        action: impl FnOnce(&LimitDocument) -> Result<AdjustmentAction, Problem>,
    ) -> Result<Command, Problem> {
        let name = name(&asked.name)?;
        let registry = &self.read().await?.registry;
        let limit = find(registry, &name)?;
        let action = action(&limit)?;
        let is_override = matches!(action, AdjustmentAction::Override { .. } | AdjustmentAction::RemoveOverride);
        if limit.rule.is_in_flight() && !is_override {
            return Err(places::no_adjustment(&name, &action));
        }
        if !is_override || asked.overflow {
            check_counted(&name, &limit)?;
        }
        check_no_bare_hash(&self.raft().state(), &name, &limit, &asked.subject)?;
        let subject = subject_of(&name, &limit, asked, registry)?;
        Ok(Command::AdjustLimit(Box::new(LimitAdjustment {
            // An organisation's adjustments must outlast each of its consumers.
            consumer: registry.sole_consumer(&name, &subject.bytes).cloned(),
            bucket: BucketId { limit: name, subject: subject.bytes.into() },
            subject: subject.text,
            action,
        })))
    }
}

/// Checks the amount of an override without setting it.
///
/// # Errors
/// Those of `Limits.Override`.
pub fn check_override(registry: &Registry, request: &OverrideLimitRequest) -> Result<(), Problem> {
    override_action(request, &find(registry, &name(&request.name)?)?).map(drop)
}

/// The amount that the subject was granted with the request's id, if that id counts already.
#[must_use]
pub fn earlier_grant(registry: &Registry, now: Wall, request: &GrantLimitRequest) -> Option<u64> {
    let limit = name(&request.name).ok()?;
    let asked = LimitUsageRequest {
        subject: request.subject.clone(),
        overflow: request.overflow,
        ..LimitUsageRequest::default()
    };
    let subject = subject_of(&limit, &find(registry, &limit).ok()?, &asked, registry).ok()?;
    registry.adjustments.get(&limit, &subject.bytes)?.receipt(&request.id, now)
}

/// The write of one request. An idempotency key that is reused for another request must not make that one a retry.
pub(super) fn bound(
    options: Option<WriteOptions>,
    verb: &str,
    request: &impl prost::Message,
) -> Result<Write, Problem> {
    Ok(Write::new(options)?.without_digest().step(&format!("{verb} {}", hex::encode(request.encode_to_vec()))))
}

/// Rejects a precondition on a write whose object has no revision.
pub(super) fn check_no_revision(write: &Write) -> Result<(), Problem> {
    if write.if_revision.is_some() {
        return Err(Problem::invalid("write.if_revision: does not apply to this call, whose id makes it count once"));
    }
    Ok(())
}

/// `plan` or `override`, and nothing for a limit's own amount.
pub(super) fn source_text(source: AmountSource) -> String {
    if source == AmountSource::Default { String::new() } else { source.as_str().to_owned() }
}

fn override_action(request: &OverrideLimitRequest, limit: &LimitDocument) -> Result<AdjustmentAction, Problem> {
    let OverrideLimitRequest { quota, rate, burst, remove, lasts_ms, in_flight, unlimited, .. } = request;
    let choices = [!quota.is_empty(), !rate.is_empty(), in_flight.is_some(), *unlimited, *remove];
    if choices.into_iter().filter(|is_set| *is_set).count() != 1 {
        return Err(Problem::invalid("set exactly one of quota, rate, in_flight, unlimited and remove"));
    }
    if *remove && (*burst > 0 || *lasts_ms > 0) {
        return Err(Problem::invalid("remove: cannot be combined with burst or lasts_ms"));
    }
    if *remove {
        return Ok(AdjustmentAction::RemoveOverride);
    }
    if *lasts_ms > OVERRIDE_MS_MAX {
        return Err(Problem::invalid("lasts_ms: must be at most ten years").hint("leave it out for a lasting override"));
    }
    let rule = match in_flight {
        Some(places) if *burst == 0 => limit.in_flight_override(*places),
        None if *unlimited && *burst == 0 => Ok(limit.rule.unlimited()),
        _ => limit.read_override(quota, rate, *burst),
    };
    let rule = rule.map_err(Problem::invalid)?;
    let text = amount_text(&rule, AmountSource::Override);
    Ok(AdjustmentAction::Override { rule, text, lasts_ms: (*lasts_ms > 0).then_some(*lasts_ms) })
}

fn grant_action(amount: u64, id: String, is_credit: bool) -> Result<AdjustmentAction, Problem> {
    if !(1..=LIMIT_TOKENS_MAX).contains(&amount) {
        return Err(Problem::invalid(format!("amount: must be from 1 to {LIMIT_TOKENS_MAX}")));
    }
    check_id(&id)?;
    let id = (!id.is_empty()).then_some(id);
    Ok(if is_credit { AdjustmentAction::Credit { amount, id } } else { AdjustmentAction::Grant { amount, id } })
}

fn take_back_action(id: String) -> Result<AdjustmentAction, Problem> {
    if id.is_empty() {
        return Err(Problem::invalid("id: is required; only a grant with an id can be taken back"));
    }
    check_id(&id)?;
    Ok(AdjustmentAction::TakeBack { id })
}

/// Checks the id of a grant or a correction.
pub(super) fn check_id(id: &str) -> Result<(), Problem> {
    if id.len() > GRANT_ID_BYTES_MAX || id.chars().any(char::is_control) {
        return Err(Problem::invalid(format!(
            "id: must have at most {GRANT_ID_BYTES_MAX} bytes, and no control characters"
        )));
    }
    Ok(())
}

fn report(state: &State, at: At, request: &LimitReportRequest) -> Result<LimitReportReply, Problem> {
    let name = name(&request.name)?;
    let window = reported_quota(state, &name)?;
    if request.page_size > PAGE_SUBJECTS_MAX {
        return Err(Problem::invalid(format!("page_size: must be at most {PAGE_SUBJECTS_MAX}")));
    }
    let most = if request.page_size == 0 { PAGE_SUBJECTS } else { request.page_size };
    // All pages mean the same windows, even if one ends while the report is read.
    let (began, after) = match request.page_token.as_str() {
        "" => (at.wall, None),
        token => read_token(token).map(|(began, after)| (began, Some(after)))?,
    };
    let wanted = match request.window.as_str() {
        "" | "current" => ReportedWindow::Containing(began),
        "previous" => ReportedWindow::Before(began),
        "all" => ReportedWindow::All,
        text => ReportedWindow::Containing(read_instant(text)?),
    };
    let page = match only_subject(state, &name, request)? {
        Some(subject) => report_on(state, &name, &subject, wanted, at),
        None => state.usage_report(&name, wanted, after.as_deref(), most as usize, at),
    };
    let records = |encoded: &[u8], window: std::ops::Range<Wall>| {
        let id = BucketId { limit: name.clone(), subject: encoded.into() };
        let own = state.usage_records_of(&id).filter(|record| window.contains(&record.from));
        own.map(|record| crate::usage_records::info(state, &id, &record)).collect()
    };
    let rows = page.rows.into_iter().map(|(encoded, usage)| SubjectUsage {
        records: if request.with_records { records(&encoded, usage.start..usage.end) } else { Vec::new() },
        subject: subject::text(&encoded),
        window_start_ms: usage.start.0,
        window_end_ms: usage.end.0,
        used: usage.used,
        unconfirmed: usage.unconfirmed,
        r#final: usage.is_final(at.wall),
        held: usage.held,
        granted: usage.granted,
        forgiven: usage.forgiven,
        plan: usage.plan.map(String::from).unwrap_or_default(),
        consumer: usage.extra.consumer.clone().map(String::from).unwrap_or_default(),
        unit: usage.extra.unit.clone().map(String::from).unwrap_or_default(),
        amount: usage.extra.amount,
        estimated: usage.extra.estimated,
        overage: usage.extra.overage,
        credit_used: usage.extra.credit_used,
        open: None,
    });
    let customer = request.customer.as_str();
    let rows = rows.filter(|row| {
        customer.is_empty() || row.consumer == customer || row.subject.split(',').any(|it| it == customer)
    });
    let rows = rows.map(|row| SubjectUsage { open: open_period(&row).filter(|_| request.with_records), ..row });
    Ok(LimitReportReply {
        per: find(&state.registry, &name).map(|limit| limit.per_text()).unwrap_or_default(),
        rows: rows.collect(),
        top: None,
        next_page_token: page.next.map(|last| format!("{}.{}", began.0, hex::encode(last))).unwrap_or_default(),
        warnings: after.is_none().then(|| dropped_warning(state, window, wanted)).flatten().into_iter().collect(),
    })
}

/// The use of a window that none of its records has yet.
fn open_period(usage: &SubjectUsage) -> Option<UsageRecordInfo> {
    let rest = |whole: u64, part: fn(&UsageRecordInfo) -> i64| {
        usage.records.iter().map(part).fold(i64::try_from(whole).unwrap_or(i64::MAX), i64::saturating_sub)
    };
    let open = UsageRecordInfo {
        subject: usage.subject.clone(),
        consumer: usage.consumer.clone(),
        plan: usage.plan.clone(),
        unit: usage.unit.clone(),
        amount: usage.amount,
        window_start_ms: usage.window_start_ms,
        window_end_ms: usage.window_end_ms,
        from_ms: usage.records.iter().map(|record| record.until_ms).fold(usage.window_start_ms, u64::max),
        until_ms: usage.window_end_ms,
        used: rest(usage.used, |record| record.used),
        credit_used: rest(usage.credit_used, |record| record.credit_used),
        overage: rest(usage.overage, |record| record.overage),
        estimated: rest(usage.estimated, |record| record.estimated),
        unconfirmed: rest(usage.unconfirmed, |record| record.unconfirmed - record.forgiven),
        ..UsageRecordInfo::default()
    };
    (usage.records.is_empty() || open.used > 0 || open.unconfirmed > 0).then_some(open)
}

/// The report on one subject.
pub(super) fn report_on(state: &State, limit: &Name, subject: &[u8], wanted: ReportedWindow, at: At) -> ReportPage {
    let mut page = state.usage_report(limit, wanted, just_before(subject).as_deref(), 1, at);
    page.rows.retain(|(of, _)| **of == *subject);
    ReportPage { next: None, ..page }
}

/// The encoded subject, if the request asks for only one. Its consumer, key or limit may have been deleted.
fn only_subject(state: &State, name: &Name, request: &LimitReportRequest) -> Result<Option<Vec<u8>>, Problem> {
    if request.subject.is_empty() && !request.overflow {
        return Ok(None);
    }
    if state.registry.document(Kind::Limit, name).is_none() {
        // Without the limit's `per`, the parts can only be taken as reports show them.
        let parts: Vec<&[u8]> = request.subject.iter().map(String::as_bytes).collect();
        return Ok(Some(if request.overflow { subject::OVERFLOW.to_vec() } else { parts.join(&SUBJECT_SEPARATOR) }));
    }
    let asked = LimitUsageRequest {
        subject: request.subject.clone(),
        overflow: request.overflow,
        ..LimitUsageRequest::default()
    };
    let limit = find(&state.registry, name)?;
    check_no_bare_hash(state, name, &limit, &asked.subject)?;
    Ok(Some(subject_with(name, &limit, &asked, |parts| subject::read_any(&limit, parts, &state.registry))?.bytes))
}

/// Bytes that sort directly before a subject: subjects are UTF-8, so none lies in between. `None` for the empty subject.
fn just_before(subject: &[u8]) -> Option<Vec<u8>> {
    let (last, rest) = subject.split_last()?;
    Some([rest, &[last.saturating_sub(1), 0xff]].concat())
}

/// Checks that the cluster can report on a limit. Returns its window, unless it is no longer a quota.
pub(super) fn reported_quota(state: &State, name: &Name) -> Result<Option<Window>, Problem> {
    let window = state.registry.limits.get(name).and_then(|limit| limit.rule.window());
    if state.has_usage(name) {
        return Ok(window);
    }
    state.registry.document(Kind::Limit, name).ok_or_else(|| missing(name))?;
    let limit = find(&state.registry, name)?;
    if limit.rule.is_in_flight() {
        return Err(places::not_a_quota(name, "only quotas have reports and records"));
    }
    check_counted(name, &limit)?;
    let is_rate = || Problem::refused("not_a_quota", format!("the limit {name:?} is a rate: only quotas have reports"));
    window.map(Some).ok_or_else(is_rate)
}

/// Warns if the history had no room for a window that may be the wanted one.
fn dropped_warning(state: &State, window: Option<Window>, wanted: ReportedWindow) -> Option<String> {
    let (counters, window) = (&state.buckets.usage.counters, window.unwrap_or(Window::Month));
    let dropped = if window == Window::Month { counters.dropped_monthly } else { counters.dropped_shorter };
    let earliest = match wanted {
        ReportedWindow::Containing(instant) => instant,
        ReportedWindow::Before(instant) => Wall(instant.0.saturating_sub(2 * window.longest_ms())),
        ReportedWindow::All => Wall(0),
    };
    let message =
        "the usage history was full, so subjects may be missing: set keep_windows: 0 on quotas that need no report";
    (earliest < dropped).then(|| message.to_owned())
}

fn read_token(token: &str) -> Result<(Wall, Vec<u8>), Problem> {
    let parts = token.split_once('.').filter(|(_, after)| after.len() <= 2 * SUBJECT_BYTES_MAX);
    let read = parts.and_then(|(began, after)| Some((Wall(began.parse().ok()?), hex::decode(after).ok()?)));
    read.ok_or_else(|| Problem::invalid("page_token: is not the next_page_token of a report"))
}

/// Parses an RFC 3339 time, or a date, which stands for its start in UTC.
fn read_instant(text: &str) -> Result<Wall, Problem> {
    let ms = units::time::exact(text).or_else(|_| units::time::exact(&format!("{text}T00:00:00Z")));
    ms.map(Wall).map_err(|_| {
        Problem::invalid("window: must be current, previous, all, a date (2026-11-17) or a time (2026-11-17T09:30:00Z)")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_named_by_a_date_or_a_time_with_an_offset() {
        assert_eq!(read_instant("1970-01-02").ok(), Some(Wall(86_400_000)));
        assert_eq!(read_instant("1970-01-01T01:01:00+01:00").ok(), Some(Wall(60_000)));
        for text in ["2026-02-30", "2026-11", "2026-11-17T09:30:00", "1969-12-31", "last"] {
            assert!(read_instant(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_override_has_the_kind_of_its_limit() {
        let text = |json: &str, request: OverrideLimitRequest| {
            let (mut registry, name) = (Registry::default(), Name::new("l").unwrap());
            let document = machine::resource::Document { bytes: json.as_bytes().into(), revision: 1 };
            registry.documents.insert((Kind::Limit, name.clone()), document);
            match override_action(&request, &find(&registry, &name).unwrap()) {
                Ok(AdjustmentAction::Override { text, .. }) => text,
                Ok(other) => format!("{other:?}"),
                Err(problem) => Status::from(problem.at(Wall(0))).message().to_owned(),
            }
        };
        let (places, rate) = (r#"{"in_flight":4,"per":"key"}"#, r#"{"rate":"5/s","per":"key"}"#);
        let in_flight = |places| OverrideLimitRequest { in_flight: Some(places), ..OverrideLimitRequest::default() };
        let unlimited = || OverrideLimitRequest { unlimited: true, ..OverrideLimitRequest::default() };
        for (limit, request, starts) in [
            (places, in_flight(8), "8 in flight"),
            (places, unlimited(), "unlimited"),
            (rate, unlimited(), "unlimited"),
            (places, in_flight(0), "in_flight: must be from 1"),
            (rate, in_flight(8), "in_flight: must be a rate"),
            (
                places,
                OverrideLimitRequest { rate: "5/s".to_owned(), ..Default::default() },
                "rate: must be an in_flight",
            ),
            (places, OverrideLimitRequest { burst: 9, ..in_flight(8) }, "burst: applies only to a rate"),
            (places, OverrideLimitRequest { burst: 9, ..unlimited() }, "burst: applies only to a rate"),
            (places, OverrideLimitRequest { unlimited: true, ..in_flight(8) }, "set exactly one of"),
        ] {
            let text = text(limit, request);
            assert!(text.starts_with(starts), "{text}");
        }
    }

    #[test]
    fn malformed_page_tokens_and_grants_are_rejected() {
        assert_eq!(read_token("5.6162").ok(), Some((Wall(5), b"ab".to_vec())));
        assert!(["5", "x.61", "5.6", "5.zz"].iter().all(|token| read_token(token).is_err()));
        for (amount, id) in [(0, ""), (LIMIT_TOKENS_MAX + 1, ""), (1, "a\nb"), (1, &"x".repeat(129))] {
            assert!(grant_action(amount, id.to_owned(), false).is_err(), "{amount} {id}");
        }
    }
}
