//! The limits that apply to one consumer or one of its keys, with their use and their history.

use super::{LimitSubject, subject};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    pages::{Visit, adjust},
    parts::{empty, facts, link, notice, section},
};
use futures::future::join_all;
use proto::admin::{ConsumerLimit, ConsumerLimitsReply, ConsumerLimitsRequest, LimitUsageReply};

/// Subjects whose use is read for one page. Every node is asked about each.
const SUBJECTS_MAX: usize = 32;

/// What a page shows of a caller's limits.
pub(in crate::pages) struct CallerLimits {
    found: Result<ConsumerLimitsReply, ApiFailure>,
    subjects: Vec<CountedSubject>,
}

struct CountedSubject {
    subject: LimitSubject,
    usage: Result<LimitUsageReply, ApiFailure>,
    windows: subject::ClosedWindows,
}

/// Renders a warning if a consumer that was just written can call no route.
pub(in crate::pages) async fn access_warning(visit: &Visit, consumer: &str) -> Option<Html> {
    let request = ConsumerLimitsRequest { consumer: consumer.to_owned(), key: String::new() };
    without_access(&read(visit.admin.limits(ReadAt::Cluster).of_consumer(request)).await.ok()?)
}

fn without_access(found: &ConsumerLimitsReply) -> Option<Html> {
    let text = html!(
        "Its keys are rejected, because no {} permits it on a route. It usually lacks a role, which an operator adds by editing the consumer.",
        link("/policies", &[], "policy")
    );
    found.calls_no_route.then(|| notice("warn", "This consumer can call no route", &text))
}

impl CallerLimits {
    /// Reads the limits of a consumer. Unless `key` is empty, its other keys are left out.
    pub(in crate::pages) async fn read(visit: &Visit, consumer: &str, key: &str) -> Self {
        let request = ConsumerLimitsRequest { consumer: consumer.to_owned(), key: key.to_owned() };
        let found = read(visit.admin.limits(ReadAt::Here).of_consumer(request)).await;
        let mut subjects = Vec::new();
        for limit in found.iter().flat_map(|found| &found.limits) {
            for (place, text) in limit.subjects.iter().enumerate() {
                subjects.push((place, LimitSubject::listed(&limit.name, &limit.per, &limit.scope, text)));
            }
        }
        // The emptiest subject of every limit goes before the second of any.
        subjects.sort_by_key(|(place, _)| *place);
        subjects.truncate(SUBJECTS_MAX);
        let counted: Vec<_> = subjects.into_iter().map(|(_, subject)| CountedSubject::read(visit, subject)).collect();
        Self { found, subjects: join_all(counted).await }
    }

    /// The attribute that names a consumer's plan.
    pub(in crate::pages) fn plan_attribute(&self) -> &str {
        self.found.as_ref().map_or("plan", |found| &found.plan_attribute)
    }

    /// Renders a notice for each quota that is used up and for a lack of access, for the top of the page.
    pub(in crate::pages) fn alerts(&self, visit: &Visit) -> Html {
        let alert = |one: &CountedSubject| Some(subject::alert(visit, &one.subject, one.usage.as_ref().ok()?));
        let closed = self.found.as_ref().ok().and_then(without_access);
        html!(
            "<div id=\"spent\" data-live>{}{}</div>",
            closed,
            self.subjects.iter().filter_map(alert).collect::<Html>()
        )
    }

    /// Renders the limits, and the history of the quotas among them.
    pub(in crate::pages) fn sections(&self, visit: &Visit) -> Html {
        let found = match &self.found {
            Ok(found) => found,
            Err(trouble) => return section("left", "Limits", &trouble.to_html()),
        };
        let mut limits: Html = found.limits.iter().map(|limit| self.limit(visit, limit)).collect();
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
        let quotas = || {
            self.subjects.iter().filter_map(|one| Some((one, one.usage.as_ref().ok().filter(|it| it.used.is_some())?)))
        };
        let history = quotas()
            .map(|(one, usage)| subject::history(&one.windows, &format!("{} for {}", usage.limit, usage.subject)));
        let history = Some(history.collect::<Html>()).filter(|history| !history.is_empty());
        let history = history.unwrap_or_else(|| html!("<p class=\"about\">No window with any use has closed yet.</p>"));
        let history = quotas().next().map(|_| section("history", "Usage history", &history));
        html!("{}{}", section("left", "Limits", &limits), history)
    }

    fn limit(&self, visit: &Visit, limit: &ConsumerLimit) -> Html {
        let own: Vec<&CountedSubject> = self.subjects.iter().filter(|one| one.subject.limit == limit.name).collect();
        let mut content: Html = own.iter().map(|one| one.render(visit, limit.per != "consumer")).collect();
        let has_more = limit.more_subjects || own.len() < limit.subjects.len();
        if own.is_empty() {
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
}

impl CountedSubject {
    async fn read(visit: &Visit, subject: LimitSubject) -> Self {
        let (usage, windows) = futures::join!(subject.usage(visit, ReadAt::Here), subject.closed_windows(visit));
        Self { subject, usage, windows }
    }

    fn render(&self, visit: &Visit, is_named: bool) -> Html {
        let usage = match &self.usage {
            Ok(usage) => usage,
            Err(trouble) => return trouble.to_html(),
        };
        let mut shown = Vec::from_iter(is_named.then(|| ("Subject", self.subject.link(&usage.subject))));
        shown.extend(subject::amounts(visit, usage));
        let links = adjust::links(visit, &self.subject.written, usage);
        html!(
            "<div class=\"subject\"><div>{}{}</div><p class=\"actions\">{}</p></div>",
            subject::gauge(usage),
            facts(&shown),
            links
        )
    }
}
