//! The view of one consumer or one of its keys: whether its requests pass, why not, and its limits with their use. The
//! admin service decides all of that, and this file only renders it.

use super::{LimitSubject, subject};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    pages::{Visit, adjust, support::new_key},
    parts::{badge, button, empty, facts, link, list, notice, section},
};
use futures::future::join_all;
use proto::admin::{ConsumerLimit, ConsumerLimitsReply, ConsumerLimitsRequest, ConsumerObstacle, LimitUsageReply};
use reasons::Reason;

/// Subjects whose closed windows are read for one page.
const HISTORIES_MAX: usize = 32;

/// What a page shows of a caller.
pub(in crate::pages) struct CallerLimits {
    consumer: String,
    found: Result<ConsumerLimitsReply, ApiFailure>,
    /// The closed windows of its quotas, each with its caption.
    windows: Vec<(String, subject::ClosedWindows)>,
}

/// Renders a warning if a consumer that was just written can call no route.
pub(in crate::pages) async fn access_warning(visit: &Visit, consumer: &str) -> Html {
    let limits = CallerLimits::read(visit, consumer, "").await;
    let closed = limits.obstacles().filter(|one| Reason::NotPermitted == one.reason.as_str());
    closed.map(|one| limits.alert(visit, one)).collect()
}

impl CallerLimits {
    /// Reads the view of a consumer. Unless `key` is empty, its other keys are left out.
    pub(in crate::pages) async fn read(visit: &Visit, consumer: &str, key: &str) -> Self {
        let request = ConsumerLimitsRequest { consumer: consumer.to_owned(), key: key.to_owned() };
        let found = read(visit.admin.limits(ReadAt::Here).of_consumer(request)).await;
        Self { consumer: consumer.to_owned(), found, windows: Vec::new() }
    }

    /// Like [`Self::read`], with the closed windows that [`Self::sections`] shows.
    pub(in crate::pages) async fn with_history(visit: &Visit, consumer: &str, key: &str) -> Self {
        let limits = Self::read(visit, consumer, key).await;
        let mut reads = Vec::new();
        for (subject, usage) in limits.subjects().filter(|(_, usage)| usage.used.is_some()).take(HISTORIES_MAX) {
            let caption = format!("{} for {}", usage.limit, usage.subject);
            reads.push(async move { (caption, subject.closed_windows(visit).await) });
        }
        Self { windows: join_all(reads).await, ..limits }
    }

    fn subjects(&self) -> impl Iterator<Item = (LimitSubject, &LimitUsageReply)> {
        self.found.iter().flat_map(|found| &found.limits).flat_map(subjects_of)
    }

    fn obstacles(&self) -> impl Iterator<Item = &ConsumerObstacle> {
        self.found.iter().flat_map(|found| &found.obstacles)
    }

    /// The caller's emptiest subject of a limit.
    pub(super) fn subject_in(&self, limit: &str) -> Option<LimitSubject> {
        self.subjects().map(|(subject, _)| subject).find(|subject| subject.limit == limit)
    }

    /// The attribute that names a consumer's plan. `None` if the view could not be read.
    pub(in crate::pages) fn plan_attribute(&self) -> Option<&str> {
        self.found.as_ref().ok().map(|found| found.plan_attribute.as_str())
    }

    /// Renders a warning for each balance that only the key of this view can spend.
    pub(in crate::pages) fn credit_of_key(&self) -> Html {
        let Ok(found) = &self.found else { return notice("warn", "Its credit is unknown", &"It may have some left.") };
        let by_key = found.limits.iter().filter(|limit| limit.per.split(',').any(|part| part == "key"));
        let told = |usage: &LimitUsageReply| {
            let left = usage.credit_left.filter(|left| *left > 0)?;
            let title = format!("The key has {left} of credit left in {}", usage.limit);
            Some(notice(
                "warn",
                &title,
                &"No other key can spend it. Grant it again to the key that replaces this one.",
            ))
        };
        by_key.flat_map(|limit| &limit.usage).filter_map(told).collect()
    }

    /// Whether the caller's requests pass, and what else can reject them.
    pub(in crate::pages) fn verdict(&self) -> Html {
        let caveats = self.found.iter().flat_map(|found| &found.caveats);
        let caveats: Html = caveats.map(|text| html!("<div class=\"quiet\">{}.</div>", text)).collect();
        let verdict = match self.found.as_ref().map_or("", |found| &found.passing) {
            "all" => badge("good", "Pass"),
            "likely" => badge("idle", "Pass, unless a caveat applies"),
            "some" => badge("warn", "Some are rejected"),
            "none" => badge("bad", "All are rejected"),
            _ => badge("idle", "Unknown"),
        };
        html!("{}{}", verdict, caveats)
    }

    /// Renders a notice for each reason why requests are rejected, for the top of the page.
    pub(in crate::pages) fn alerts(&self, visit: &Visit) -> Html {
        let alerts: Html = self.obstacles().map(|one| self.alert(visit, one)).collect();
        html!("<div id=\"spent\" data-live>{}</div>", alerts)
    }

    /// Renders the reasons that remain after a change.
    pub(in crate::pages) fn remaining(&self, visit: &Visit, is_ended: impl Fn(&ConsumerObstacle) -> bool) -> Html {
        let others: Html = self.obstacles().filter(|one| !is_ended(one)).map(|one| self.alert(visit, one)).collect();
        if others.is_empty() { others } else { html!("<h3>Requests will still be rejected</h3>{}", others) }
    }

    /// Renders a notice for each override, for the pages that change the plan.
    pub(in crate::pages) fn overrides(&self) -> Html {
        let told = |(subject, usage): (LimitSubject, &LimitUsageReply)| {
            let title = format!("An override of {} wins over any plan", usage.limit);
            let text = html!("{} keeps {} until the override ends.", subject.link(&usage.subject), usage.override_rule);
            notice("warn", &title, &text)
        };
        self.subjects().filter(|(_, usage)| !usage.override_rule.is_empty()).map(told).collect()
    }

    /// One reason, with the buttons that end it.
    fn alert(&self, visit: &Visit, one: &ConsumerObstacle) -> Html {
        let name = self.consumer.as_str();
        let short = self.subjects().find(|(_, usage)| usage.limit == one.limit && usage.subject == one.subject);
        let remedy = match (short, Reason::find(&one.reason, Some(one.status))) {
            _ if !visit.operator.may_write => Html::default(),
            (Some((subject, usage)), _) => adjust::links(visit, &subject.written, usage),
            _ if one.suspension != 0 => {
                button("/change", &[("do", "lift"), ("id", &one.suspension.to_string())], "Lift…")
            }
            (_, Some(Reason::DisabledConsumer)) => button("/change", &[("do", "enable"), ("name", name)], "Enable it…"),
            (_, Some(Reason::PausedKey)) => button("/keys", &[("consumer", name), ("state", "paused")], "Paused keys"),
            (_, Some(Reason::NotPermitted)) if one.command.is_empty() => button("/policies", &[], "Policies"),
            (_, Some(Reason::NotPermitted)) => button("/edit", &[("kind", "consumer"), ("name", name)], "Add a role…"),
            _ if one.status == 401 => button(new_key::PATH, &[("consumer", name)], "Issue a key…"),
            _ => Html::default(),
        };
        let text = html!(
            "Requests{} get {}{}.{}",
            (!one.routes.is_empty()).then(|| format!(" to {}", list(&one.routes))),
            one.status.to_string(),
            (one.until_ms != 0).then(|| subject::until(visit, one.until_ms)),
            (!remedy.is_empty()).then(|| html!("<p class=\"actions\">{}</p>", remedy))
        );
        // A new customer has no key yet.
        notice(if Reason::NoCredential == one.reason.as_str() { "warn" } else { "bad" }, &one.cause, &text)
    }

    /// Renders the limits, and the history of the quotas among them.
    pub(in crate::pages) fn sections(&self, visit: &Visit) -> Html {
        let found = match &self.found {
            Ok(found) => found,
            Err(trouble) => return section("left", "Limits", &trouble.to_html()),
        };
        let mut limits: Html = found.limits.iter().map(|limit| self::limit(visit, limit)).collect();
        if limits.is_empty() && found.calls_no_route {
            limits = html!("<p class=\"about\">Its limits appear here once it can call a route.</p>");
        } else if limits.is_empty() {
            limits =
                empty("No limit counts this caller", &"No route that it may call has a limit by consumer or by key.");
        }
        if !found.shared.is_empty() {
            let shared: Html =
                found.shared.iter().map(|name| html!(" {}", link("/limits", &[("name", name)], name))).collect();
            limits.push(&html!(
                "<p class=\"quiet shared\">Limits of its routes that count by something else:{}</p>",
                shared
            ));
        }
        let history = self.windows.iter().map(|(caption, windows)| subject::history(windows, caption));
        let history = Some(history.collect::<Html>()).filter(|history| !history.is_empty());
        let history = history.unwrap_or_else(|| html!("<p class=\"about\">No window with any use has closed yet.</p>"));
        let history = (!self.windows.is_empty()).then(|| section("history", "Usage history", &history));
        html!("{}{}", section("left", "Limits", &limits), history)
    }
}

fn subjects_of(limit: &ConsumerLimit) -> impl Iterator<Item = (LimitSubject, &LimitUsageReply)> {
    limit.usage.iter().map(|usage| (LimitSubject::listed(&limit.name, &limit.per, &limit.scope, &usage.subject), usage))
}

fn limit(visit: &Visit, limit: &ConsumerLimit) -> Html {
    let counted = |(subject, usage): (LimitSubject, &LimitUsageReply)| {
        let mut shown = Vec::from_iter((limit.per != "consumer").then(|| ("Subject", subject.link(&usage.subject))));
        shown.extend(subject::amounts(visit, usage));
        html!(
            "<div class=\"subject\"><div>{}{}</div><p class=\"actions\">{}</p></div>",
            subject::gauge(usage),
            facts(&shown),
            adjust::links(visit, &subject.written, usage)
        )
    };
    let (mut content, has_more): (Html, _) = (subjects_of(limit).map(counted).collect(), limit.more_subjects);
    if content.is_empty() {
        let source = if limit.plan.is_empty() { "default".to_owned() } else { format!("plan {}", limit.plan) };
        let unused = (!has_more && limit.scope != "node").then_some("none at the moment");
        content = facts(&[("Amount", html!("{} ({})", limit.rule, source)), ("Used", html!("{}", unused))]);
    }
    let more = has_more
        .then(|| html!("<p class=\"quiet\">Further subjects may have use: look them up on the limit's page.</p>"));
    let unused = (!limit.on_routes).then_some(", on no route that this consumer may call");
    let name = link("/limits", &[("name", &limit.name)], &limit.name);
    let per = limit.per.replace(',', " and ");
    html!("<div class=\"limit\"><h3>{} <small>per {}{}</small></h3>{}{}</div>", name, per, unused, content, more)
}
