//! The scripts' words for plans.
//!
//! A limit's rule may be followed by `,PLAN=RULE`, `,PLAN=unlimited`, `,by-token`, `,billing-day`, `,keep=N` and
//! `,notify=PERCENT`. Its subjects are consumers, with the attributes `plan` and `day`. The commands are
//! `limit.override BUCKET RULE|remove [for=1h]`, `limit.grant BUCKET AMOUNT [id=ID]`, `limit.reset BUCKET` and
//! `limit.report LIMIT current|previous|all`. The report `BUCKET:plan:PLAN:ISSUED` names the plan of a token.

use super::language::{Result, bucket_id, duration, name, parse, rule};
use machine::{
    Command, Name, State, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    bucket::BucketReport,
    plan::{ConsumerPart, LimitPlans, TokenPlan, WINDOWS_KEPT},
    resource::Change,
    usage::{ReportedWindow, WindowUsage},
};
use std::{collections::BTreeMap, fmt::Write};

pub(super) fn planned_limit(limit: Name, text: &str) -> Result<Change> {
    let mut parts = text.split(',');
    let own = rule(parts.next().unwrap_or_default())?;
    let mut plans = LimitPlans {
        rules: BTreeMap::new(),
        plan_attribute: Some(name("plan")?),
        day_attribute: None,
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 0,
        windows_kept: WINDOWS_KEPT,
    };
    for part in parts {
        match part.split_once('=').unwrap_or((part, "")) {
            ("by-token", _) => plans.plan_attribute = None,
            ("billing-day", _) => plans.day_attribute = Some(name("day")?),
            ("keep", count) => plans.windows_kept = parse(count)?,
            ("notify", percent) => plans.thresholds |= 1 << parse::<u8>(percent)?,
            (plan, amount) => {
                plans.rules.insert(name(plan)?, if amount == "unlimited" { own.unlimited() } else { rule(amount)? });
            }
        }
    }
    Ok(Change::PutPlannedLimit { name: limit, bytes: text.as_bytes().into(), rule: own, plans: plans.into() })
}

pub(super) fn token_plan(plan: &str, issued: &str) -> Result<BucketReport> {
    Ok(TokenPlan { id: TokenPlan::id_of(&name(plan)?), issued: Wall(parse(issued)?) }.report())
}

pub(super) fn adjust(verb: &str, words: &[&str], options: &BTreeMap<&str, &str>) -> Result<Command> {
    let (bucket, rest) = words.split_first().ok_or("the bucket is missing")?;
    let action = match (verb, rest) {
        ("limit.override", ["remove"]) => AdjustmentAction::RemoveOverride,
        ("limit.override", [text]) => {
            let lasts_ms = options.get("for").map(|text| duration(text)).transpose()?;
            AdjustmentAction::Override { rule: rule(text)?, text: (*text).to_owned(), lasts_ms }
        }
        ("limit.grant", [amount]) => {
            AdjustmentAction::Grant { amount: parse(amount)?, id: options.get("id").map(|id| (*id).to_owned()) }
        }
        ("limit.reset", []) => AdjustmentAction::Reset,
        _ => return Err(format!("{verb} does not take these words")),
    };
    let bucket = bucket_id(bucket)?;
    let subject = String::from_utf8_lossy(&bucket.subject).into_owned();
    Ok(Command::AdjustLimit(Box::new(LimitAdjustment { bucket, consumer: Some(name(&subject)?), subject, action })))
}

/// Prints a report, read in pages of one subject.
pub(super) fn report(state: &State, words: &[&str], out: &mut String) -> Result<()> {
    let (limit, wanted) = match words {
        [limit, "current"] => (name(limit)?, ReportedWindow::Containing(state.at.wall)),
        [limit, "previous"] => (name(limit)?, ReportedWindow::Before(state.at.wall)),
        [limit, "all"] => (name(limit)?, ReportedWindow::All),
        _ => return Err("a report needs a limit and a window".to_owned()),
    };
    let (mut after, before) = (None, out.len());
    loop {
        let page = state.usage_report(&limit, wanted, after.as_deref(), 1, state.at);
        for (subject, usage) in page.rows {
            let WindowUsage { start, end, used, held, unconfirmed, granted, .. } = usage;
            let (subject, plan) = (String::from_utf8_lossy(&subject), usage.plan.as_ref().map_or("-", Name::as_str));
            let (start, end, last) =
                (time(start), time(end), if usage.is_final(state.at.wall) { ", final" } else { "" });
            let counts = format!("{used} used, {held} held, {unconfirmed} unconfirmed, {granted} granted");
            writeln!(out, "{subject} {plan} {start} to {end}: {counts}{last}").unwrap();
        }
        after = page.next;
        if after.is_none() {
            out.push_str(if out.len() == before { "no use\n" } else { "" });
            return Ok(());
        }
    }
}

/// `11-14 22:13`, for the twelve months from November 2023.
fn time(wall: Wall) -> String {
    const NOVEMBER_2023_MS: u64 = 1_698_796_800_000;
    let minutes = (wall.0 + 31 * 86_400_000 - NOVEMBER_2023_MS) / 60_000;
    let (mut day, mut month) = (minutes / 1_440, 10);
    for length in [31, 30, 31, 31, 29, 31, 30, 31, 30, 31, 31, 30] {
        if day < length {
            break;
        }
        (day, month) = (day - length, month % 12 + 1);
    }
    format!("{month:02}-{:02} {:02}:{:02}", day + 1, minutes / 60 % 24, minutes % 60)
}
