//! The table of pages and forms. A new page needs its own file and one entry here.

mod adjust;
mod attention;
mod audit;
mod backups;
mod certificates;
mod change;
mod consumers;
mod edit;
mod explain;
mod form;
mod history;
mod issuers;
mod keys;
mod limits;
mod list;
mod listeners;
mod operators;
mod overview;
mod owned;
mod policies;
mod requests;
mod resource;
mod route;
mod routes;
mod slow;
mod support;
mod suspensions;
mod teams;
mod traffic;
mod upstreams;
mod usage;

use crate::{
    ConsoleState, LocalNode, SignedInOperator,
    api::{Api, ApiFailure, write_options},
    history::ClusterTraffic,
    html::{Html, html},
    layout,
    request::FormFields,
    respond::{PageResponse, page},
};
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::MappedMutexGuard;
use std::sync::Arc;
use support::{new_key, plan, sign_up};

/// The pages about the whole cluster, which have nothing to show to an operator of a team.
const CLUSTER_WIDE: [&str; 2] = ["/backups", "/listeners"];

/// The frame without content. The script asks for it before it sends a form, and in place of a page that is not refreshed.
pub(crate) const STATE: &str = "/state";

/// The context of one page request.
pub(crate) struct Visit {
    pub console: Arc<ConsoleState>,
    pub here: LocalNode,
    pub operator: SignedInOperator,
    pub admin: Api,
    pub path: String,
    /// The fields of the query string or the submitted form.
    pub fields: FormFields,
    /// Whether the request is a form submission.
    pub is_form: bool,
}

impl Visit {
    /// The team to which the operator is confined.
    pub(crate) fn team(&self) -> Option<&str> {
        self.operator.team.as_deref()
    }

    pub(crate) fn may_open(&self, path: &str) -> bool {
        self.team().is_none() || !CLUSTER_WIDE.contains(&path)
    }

    /// Rejects an operator who could not submit a form. The services check the role again.
    fn check_role(&self) -> Result<(), ApiFailure> {
        if self.operator.may_write {
            return Ok(());
        }
        Err(ApiFailure::new(StatusCode::FORBIDDEN, "This needs the role operator", "Viewers can change nothing."))
    }

    /// The options of the write that a submitted form asks for.
    fn write_options(&self) -> proto::admin::WriteOptions {
        let fields = &self.fields;
        write_options(fields.get("request"), fields.number("issued").unwrap_or_default(), fields.number("revision"))
    }

    /// Locks the traffic that the operator may see.
    fn traffic(&self) -> MappedMutexGuard<'_, ClusterTraffic> {
        self.console.history.of(self.team())
    }

    /// Returns a lookup from node id to name, based on the last known cluster status.
    async fn node_names(&self) -> impl Fn(u64) -> String + Send + Sync {
        let status = self.console.recent.status(&self.admin).await;
        move |id| {
            let node = status.iter().flat_map(|status| &status.answer.nodes).find(|node| node.id == id);
            node.map_or_else(|| format!("node {id}"), |node| node.name.clone())
        }
    }
}

/// The content of a page.
pub(crate) struct PageContent {
    /// Overrides the title from the page table, so that a detail page is named after its object.
    title: Option<String>,
    pub content: Html,
    status: StatusCode,
    /// Whether the script loads the page again every few seconds.
    pub is_refreshed: bool,
}

impl PageContent {
    fn titled(title: impl Into<String>, content: Html) -> Self {
        Self { title: Some(title.into()), ..content.into() }
    }

    /// The page that follows a write. While a node is pending, neither its title nor its status reports success.
    /// A form that is sent again gets its first result, which later changes may have undone.
    fn written(here: &LocalNode, title: impl Into<String>, result: &proto::admin::WriteResult, content: Html) -> Self {
        if result.fence.iter().any(proto::admin::FenceNode::is_pending) {
            let page = Self::titled("The change is not in force on every node yet", content);
            return Self { status: StatusCode::GATEWAY_TIMEOUT, ..page };
        }
        if result.revision < here.revision {
            let text = html!("Nothing was changed now, and the cluster has moved on to revision {}.", here.revision);
            let old = crate::parts::notice("warn", "This is an earlier result", &text);
            return Self::titled(
                format!("At revision {}: {}", result.revision, title.into()),
                html!("{}{}", old, content),
            );
        }
        Self::titled(title, content)
    }

    /// Gives the page the status of the failure that it shows.
    fn failed(self, failure: Option<&ApiFailure>) -> Self {
        Self { status: failure.map_or(self.status, |failure| failure.status), ..self }
    }

    /// For a page that is too costly to load every few seconds.
    fn not_refreshed(self) -> Self {
        Self { is_refreshed: false, ..self }
    }
}

impl From<Html> for PageContent {
    fn from(content: Html) -> Self {
        Self { title: None, content, status: StatusCode::OK, is_refreshed: true }
    }
}

/// A page that is being rendered.
type PageFuture<'a> = BoxFuture<'a, Result<PageContent, ApiFailure>>;

/// A page.
pub(crate) struct Page {
    pub path: &'static str,
    pub title: &'static str,
    /// The navigation heading that the page is listed under.
    pub group: &'static str,
    show: fn(&Visit) -> PageFuture<'_>,
}

/// A page that is reached from another one.
struct SubPage {
    path: &'static str,
    title: &'static str,
    /// The path of the navigation entry that this page belongs to.
    of: &'static str,
    /// Whether the page handles a form submission.
    is_form: bool,
    show: fn(&Visit) -> PageFuture<'_>,
}

/// The pages, in navigation order.
pub(crate) const PAGES: &[Page] = &[
    Page { path: "/", title: "Overview", group: "Status", show: |visit| Box::pin(overview::show(visit)) },
    Page { path: "/traffic", title: "Traffic", group: "Status", show: |visit| Box::pin(traffic::show(visit)) },
    Page { path: "/upstreams", title: "Upstreams", group: "Status", show: |visit| Box::pin(upstreams::show(visit)) },
    Page {
        path: "/suspensions",
        title: "Suspensions",
        group: "Status",
        show: |visit| Box::pin(suspensions::show(visit)),
    },
    Page { path: "/consumers", title: "Consumers", group: "Customers", show: |visit| Box::pin(consumers::show(visit)) },
    Page { path: "/keys", title: "Keys", group: "Customers", show: |visit| Box::pin(keys::show(visit)) },
    Page { path: "/usage", title: "Usage", group: "Customers", show: |visit| Box::pin(usage::report(visit)) },
    Page {
        path: "/explain",
        title: "Explain a request",
        group: "Diagnostics",
        show: |visit| Box::pin(explain::show(visit)),
    },
    Page {
        path: "/requests",
        title: "Failed requests",
        group: "Diagnostics",
        show: |visit| Box::pin(requests::show(visit)),
    },
    Page { path: "/history", title: "History", group: "Diagnostics", show: |visit| Box::pin(history::show(visit)) },
    Page { path: "/audit", title: "Audit log", group: "Diagnostics", show: |visit| Box::pin(audit::show(visit)) },
    Page { path: "/routes", title: "Routes", group: "Configuration", show: |visit| Box::pin(routes::show(visit)) },
    Page { path: "/limits", title: "Limits", group: "Configuration", show: |visit| Box::pin(limits::show(visit)) },
    Page {
        path: "/policies",
        title: "Policies",
        group: "Configuration",
        show: |visit| Box::pin(policies::show(visit)),
    },
    Page { path: "/issuers", title: "Issuers", group: "Configuration", show: |visit| Box::pin(issuers::show(visit)) },
    Page {
        path: "/certificates",
        title: "Certificates",
        group: "Configuration",
        show: |visit| Box::pin(certificates::show(visit)),
    },
    Page {
        path: "/listeners",
        title: "Listeners",
        group: "Configuration",
        show: |visit| Box::pin(listeners::show(visit)),
    },
    Page { path: "/teams", title: "Teams", group: "Administration", show: |visit| Box::pin(teams::show(visit)) },
    Page {
        path: "/operators",
        title: "Operators",
        group: "Administration",
        show: |visit| Box::pin(operators::show(visit)),
    },
    Page {
        path: "/backups",
        title: "Backups and disks",
        group: "Administration",
        show: |visit| Box::pin(backups::show(visit)),
    },
];

const STEPS: &[SubPage] = &[
    SubPage { path: STATE, title: "State", of: "", is_form: false, show: |_| Box::pin(frame_alone()) },
    SubPage {
        path: usage::TOP,
        title: "Top consumers",
        of: "/usage",
        is_form: false,
        show: |visit| Box::pin(usage::top(visit)),
    },
    SubPage {
        path: "/explain",
        title: "Explain a request",
        of: "/explain",
        is_form: true,
        show: |visit| Box::pin(explain::show(visit)),
    },
    SubPage {
        path: "/change",
        title: "Review the change",
        of: "",
        is_form: false,
        show: |visit| Box::pin(change::review(visit)),
    },
    SubPage { path: "/change", title: "Change", of: "", is_form: true, show: |visit| Box::pin(change::make(visit)) },
    SubPage {
        path: "/edit",
        title: "Edit resources",
        of: "",
        is_form: false,
        show: |visit| Box::pin(edit::edit(visit)),
    },
    SubPage {
        path: "/review",
        title: "Review the change",
        of: "",
        is_form: true,
        show: |visit| Box::pin(edit::review(visit)),
    },
    SubPage { path: "/apply", title: "Apply", of: "", is_form: true, show: |visit| Box::pin(edit::apply(visit)) },
];

/// The forms that are shown at the path that they are posted to.
const FORMS: &[SubPage] = &[
    SubPage {
        path: sign_up::PATH,
        title: "Sign up a customer",
        of: "/consumers",
        is_form: true,
        show: |visit| Box::pin(sign_up::show(visit)),
    },
    SubPage {
        path: plan::PATH,
        title: "Change the plan",
        of: "/consumers",
        is_form: true,
        show: |visit| Box::pin(plan::show(visit)),
    },
    SubPage {
        path: new_key::PATH,
        title: "Create a key",
        of: "/keys",
        is_form: true,
        show: |visit| Box::pin(new_key::show(visit)),
    },
];

async fn frame_alone() -> Result<PageContent, ApiFailure> {
    Ok(Html::default().into())
}

/// Renders the page at `path`, together with the cluster's state.
pub(crate) async fn answer(visit: Visit, path: &str) -> PageResponse {
    let is_form = visit.is_form;
    let listed = PAGES.iter().find(|page| page.path == path && !is_form).map(|page| (page.title, page.path, page.show));
    let step = || STEPS.iter().find(|step| step.path == path && step.is_form == is_form);
    let form = || FORMS.iter().find(|form| form.path == path);
    let found = listed.or_else(|| step().or_else(form).map(|step| (step.title, step.of, step.show)));
    let (title, place, content) = match (found, path.strip_prefix("/history/").filter(|_| !is_form)) {
        (Some((title, ..)), _) if !visit.may_open(path) => {
            let hint = "It describes the whole cluster. Ask an operator without a team.";
            let denied = ApiFailure::new(StatusCode::FORBIDDEN, "This page is not open to a team", hint);
            (title, "", Box::pin(std::future::ready(Err(denied))) as PageFuture<'_>)
        }
        (Some((title, place, show)), _) => (title, place, show(&visit)),
        (None, Some(revision)) => {
            ("Revision", "/history", Box::pin(history::revision(&visit, revision)) as PageFuture<'_>)
        }
        (None, None) if !is_form && path == usage::FILE => match usage::file(&visit).await {
            Ok(file) => return file,
            Err(failure) => ("Usage", "/usage", Box::pin(std::future::ready(Err(failure))) as PageFuture<'_>),
        },
        (None, None) if !is_form && path.starts_with("/requests/") => {
            ("Request", "/requests", Box::pin(requests::at(&visit, path)) as PageFuture<'_>)
        }
        (None, None) => {
            let missing =
                ApiFailure::new(StatusCode::NOT_FOUND, "Page not found", "Choose a page from the navigation.");
            ("Not found", "", Box::pin(std::future::ready(Err(missing))) as PageFuture<'_>)
        }
    };
    let (health, stranded, content) = futures::join!(
        visit.console.recent.health(&visit.admin, &*visit.console.host),
        upstreams::stranded(&visit),
        content
    );
    let content = match content {
        Err(denied) if denied.status == StatusCode::FORBIDDEN && !is_form => {
            resource::shared(&visit, path).await.ok_or(denied)
        }
        content => content,
    };
    let shown = content.unwrap_or_else(|trouble| PageContent::from(trouble.to_html()).failed(Some(&trouble)));
    let title = shown.title.as_deref().unwrap_or(title);
    page(
        shown.status,
        layout::inside(&visit, place, title, attention::state(&visit, health.as_deref(), &stranded), &shown),
    )
}
