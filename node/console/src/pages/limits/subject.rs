//! One subject of a limit: how the services and the URLs name it, and how its amount, use and history are shown.

use super::{CallerLimits, UNLIMITED};
use crate::{
    api::{ApiFailure, ReadAt, read},
    graph::bar,
    html::{Html, html},
    pages::{Visit, adjust, resource},
    parts::{ago, badge, link, moment, notice, table_with_caption},
};
use proto::admin::{LimitReportRequest, LimitUsageReply, LimitUsageRequest, ResourceInfo, SubjectUsage};
use units::subject::{OVERFLOW, WrittenSubject};

/// Closed windows shown for one subject.
const WINDOWS_MAX: usize = 13;

/// The closed windows of a subject, or why they could not be read.
pub(super) type ClosedWindows = Result<Vec<SubjectUsage>, ApiFailure>;

/// A subject of a limit.
pub(in crate::pages) struct LimitSubject {
    pub limit: String,
    /// The subject as an operator writes it. Empty if it cannot be written.
    pub written: String,
    /// Its parts in the order of `per`.
    pub parts: Vec<String>,
    pub overflow: bool,
    /// Whether each node counts the limit by itself.
    is_local: bool,
}

impl LimitSubject {
    /// The subject that an operator wrote.
    pub(in crate::pages) fn of(limit: &ResourceInfo, written: &str) -> Self {
        Self::new(&limit.name, limit.items("per").len(), &resource::field(limit, "scope"), written.to_owned())
    }

    /// Like [`Self::of`], but the name of an organisation's member stands for its organisation, unless it is a subject.
    pub(in crate::pages) async fn searched(visit: &Visit, limit: &ResourceInfo, written: &str) -> Self {
        let own = Self::of(limit, written);
        let is_shared = matches!(limit.items("per"), [only] if only.starts_with("attribute:"));
        if !is_shared || own.usage(visit, ReadAt::Here).await.is_ok() {
            return own;
        }
        let member = written.strip_prefix("consumer:").unwrap_or(written);
        CallerLimits::read(visit, member, "").await.subject_in(&limit.name).unwrap_or(own)
    }

    /// A subject in the canonical form that the services return. `per` has commas between its parts.
    pub(in crate::pages) fn listed(limit: &str, per: &str, scope: &str, canonical: &str) -> Self {
        let written = WrittenSubject::listed(per, canonical).map(|subject| subject.to_string());
        let written = written.or_else(|| (canonical == OVERFLOW).then(|| OVERFLOW.to_owned())).unwrap_or_default();
        Self::new(limit, per.split(',').count(), scope, written)
    }

    fn new(limit: &str, count: usize, scope: &str, written: String) -> Self {
        let overflow = written == OVERFLOW;
        let typed = WrittenSubject::typed(count, vec![written.clone()]).parts;
        let parts = typed.iter().filter(|_| !overflow).map(|part| part.trim().to_owned()).collect();
        Self { limit: limit.to_owned(), written, parts, overflow, is_local: scope == "node" }
    }

    /// A link to the subject's page, or else to that of its limit.
    pub(in crate::pages) fn link(&self, text: &str) -> Html {
        link("/limits", &[("name", &self.limit), ("subject", &self.written)], text)
    }

    /// Reads the subject's amount, and its counts if the cluster has them.
    pub(in crate::pages) async fn usage(&self, visit: &Visit, at: ReadAt) -> Result<LimitUsageReply, ApiFailure> {
        let (name, subject) = (self.limit.clone(), self.parts.clone());
        let request = LimitUsageRequest { name, subject, overflow: self.overflow, rule_only: self.is_local };
        read(visit.admin.resources(at).limit_usage(request)).await
    }

    /// Reads the subject's closed windows, newest first. Fails unless the limit is a quota that the cluster counts.
    pub(super) async fn closed_windows(&self, visit: &Visit) -> ClosedWindows {
        let request = LimitReportRequest {
            name: self.limit.clone(),
            window: "all".to_owned(),
            subject: self.parts.clone(),
            overflow: self.overflow,
            ..LimitReportRequest::default()
        };
        let rows = read(visit.admin.limits(ReadAt::Here).report(request)).await?.rows;
        Ok(rows.into_iter().rev().filter(|row| row.window_end_ms <= visit.here.now_ms).collect())
    }
}

/// Renders a notice if the subject has used up a quota.
pub(super) fn alert(visit: &Visit, subject: &LimitSubject, usage: &LimitUsageReply) -> Html {
    if usage.left() == 0 && usage.unspendable.is_empty() { shortage(visit, subject, usage) } else { Html::default() }
}

/// Renders a notice that says until when a quota rejects requests. Empty for a rate, which refills by itself.
pub(in crate::pages) fn shortage(visit: &Visit, subject: &LimitSubject, usage: &LimitUsageReply) -> Html {
    if usage.window_end_ms.is_none() {
        return Html::default();
    }
    let (kind, effect) = match usage.mode.as_str() {
        "shadow" => ("warn", "It is a shadow limit. Otherwise it would reject requests"),
        _ => ("bad", "It rejects requests with 429"),
    };
    let links = adjust::links(visit, &subject.written, usage);
    let links = (!links.is_empty()).then(|| html!("<p class=\"actions\">{}</p>", links));
    let end = usage.refills_ms().map_or_else(|| html!(" until credit is granted"), |end| until(visit, end));
    notice(kind, &usage.shortage(), &html!("{}{}.{}", effect, end, links))
}

/// The end of a sentence that says how long something lasts.
pub(super) fn until(visit: &Visit, end_ms: u64) -> Html {
    html!(" until {} ({})", moment(end_ms), ago(end_ms, visit.here.now_ms))
}

/// Renders the usage bar and its caption.
pub(super) fn gauge(usage: &LimitUsageReply) -> Html {
    if !usage.unspendable.is_empty() {
        return html!("<p class=\"about\">No request can spend what is left, because {}.</p>", usage.unspendable);
    }
    if usage.rule == UNLIMITED || usage.overage_allowed == UNLIMITED {
        return Html::default();
    }
    if usage.limit_value == 0 && usage.window_end_ms.is_none() {
        return html!("<p class=\"about\">Each node counts this limit by itself, so its use is not shown.</p>");
    }
    if let Some(in_use) = usage.in_use {
        let is_full = in_use >= usage.limit_value;
        let state = is_full.then(|| badge("warn", "No free place"));
        let bar = bar(&[(if is_full { "low" } else { "held" }, in_use.min(usage.limit_value))], usage.limit_value);
        return html!(
            "<p class=\"level\"><span><b>{}</b> of {} places in use</span>{}</p>{}",
            in_use,
            usage.limit_value,
            state,
            bar
        );
    }
    let left = usage.left();
    let (state, bar) = level(left, usage.limit_value);
    html!("<p class=\"level\"><span><b>{}</b> of {} left</span>{}</p>{}", left, usage.limit_value, state, bar)
}

/// The badge of a subject that is running out, and a bar that fills as the amount is used.
pub(super) fn level(left: u64, whole: u64) -> (Html, Html) {
    let (fill, state) = match left {
        0 => ("spent", badge("bad", "Used up")),
        _ if left <= whole / 5 => ("low", badge("warn", "Low")),
        _ => ("held", Html::default()),
    };
    (state, bar(&[(fill, whole.saturating_sub(left))], whole))
}

/// The amount that applies, where it comes from, and the use of a quota.
pub(super) fn amounts(visit: &Visit, usage: &LimitUsageReply) -> Vec<(&'static str, Html)> {
    let source = match usage.source.as_str() {
        "" => "default".to_owned(),
        "plan" => format!("plan {}", usage.plan),
        other => other.to_owned(),
    };
    let some =
        |name, tokens: Option<u64>| tokens.filter(|tokens| *tokens > 0).map(|tokens| (name, html!("{}", tokens)));
    let mut shown = vec![("Amount", html!("{} ({})", usage.rule, source))];
    shown.extend((usage.mode == "shadow").then(|| ("Mode", badge("idle", "Shadow: rejects nothing"))));
    shown.extend(usage.override_until_ms.map(|end| ("Override ends", moment(end))));
    shown.extend(some("Of which granted", Some(usage.granted)));
    shown.extend(usage.credit_left.map(|tokens| ("Credit left", html!("{}", tokens))));
    let allowed = &usage.overage_allowed;
    let allowed = allowed.parse::<u64>().map_or_else(|_| html!("{}", allowed), |tokens| html!("{}", tokens));
    shown.extend((usage.rule != UNLIMITED).then_some(("Overage allowed", allowed)));
    shown.extend(usage.used.map(|tokens| ("Used", html!("{}", tokens))));
    shown.extend(some("Of which overage", usage.overage));
    shown.extend(usage.in_use.filter(|_| usage.rule == UNLIMITED).map(|places| ("In flight", html!("{}", places))));
    shown.extend(some("Unconfirmed", usage.unconfirmed));
    shown.extend(some("Carried over", usage.carried));
    shown.extend(usage.window_end_ms.map(|end| ("New window", ago(end, visit.here.now_ms))));
    shown
}

/// Renders closed windows. Empty if there are none.
pub(super) fn history(windows: &ClosedWindows, caption: &str) -> Html {
    let windows = match windows {
        Ok(windows) => windows,
        Err(trouble) => return html!("<p class=\"about\">{}: not available. {}.</p>", caption, trouble.title),
    };
    let row = |window: &SubjectUsage| {
        vec![
            moment(window.window_start_ms),
            html!("{}", if window.plan.is_empty() { "–" } else { &window.plan }),
            html!("{}{}", window.used, (!window.r#final).then_some(" so far")),
            html!("{}", window.granted),
            html!("{}", window.unconfirmed),
        ]
    };
    let rows: Vec<Vec<Html>> = windows.iter().take(WINDOWS_MAX).map(row).collect();
    let caption = match windows.len() {
        count if count > WINDOWS_MAX => format!("{caption}: {WINDOWS_MAX} of {count}"),
        _ => caption.to_owned(),
    };
    table_with_caption(&caption, &["Window from", "Plan", "Used", "Granted", "Unconfirmed"], &rows, &Html::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gauge_of_places_shows_their_use_and_not_what_nodes_hold() {
        let shown = |in_use| {
            gauge(&LimitUsageReply { limit_value: 4, in_use: Some(in_use), ..Default::default() }).into_string()
        };
        assert!(shown(1).contains("<b>1</b> of 4 places in use") && !shown(1).contains("No free place"));
        assert!(shown(5).contains("No free place"));
    }

    #[test]
    fn listed_subjects_are_written_as_the_services_read_them() {
        let listed = |per, canonical: &str| LimitSubject::listed("l", per, "cluster", canonical);
        let hash = "0f".repeat(16);
        assert_eq!(
            listed("consumer,header:x-team", &format!("{hash},{hash}")).parts,
            [hash.clone(), format!("hash:{hash}")]
        );
        let overflow = listed("route,ip", OVERFLOW);
        assert!(overflow.overflow && overflow.parts.is_empty() && overflow.written == OVERFLOW);
        assert_eq!(listed("consumer,ip", "acme,<ip>").written, "");
    }
}
