//! The table of pages and forms. A new page needs its own file and one entry here.

mod adjust;
pub(crate) mod attention;
mod audit;
mod certificates;
mod change;
mod consumers;
mod edit;
mod explain;
mod history;
mod issuers;
mod keys;
mod limits;
mod overview;
mod policies;
mod requests;
mod resource;
mod route;
mod routes;
mod suspensions;
mod traffic;
mod upstreams;

use crate::{
    ConsoleState, LocalNode, SignedInOperator,
    api::{Api, ApiFailure},
    html::Html,
    layout,
    request::FormFields,
    respond::{PageResponse, page},
};
use futures::future::BoxFuture;
use http::StatusCode;
use std::sync::Arc;

/// The context of one page request.
pub(crate) struct Visit {
    pub console: Arc<ConsoleState>,
    pub here: LocalNode,
    pub operator: SignedInOperator,
    pub admin: Api,
    /// The fields of the query string or the submitted form.
    pub fields: FormFields,
    /// Whether the request is a form submission.
    pub is_form: bool,
}

impl Visit {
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
    content: Html,
}

impl PageContent {
    fn titled(title: impl Into<String>, content: Html) -> Self {
        Self { title: Some(title.into()), content }
    }
}

impl From<Html> for PageContent {
    fn from(content: Html) -> Self {
        Self { title: None, content }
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
    Page {
        path: "/consumers",
        title: "Consumers",
        group: "Configuration",
        show: |visit| Box::pin(consumers::show(visit)),
    },
    Page { path: "/keys", title: "Keys", group: "Configuration", show: |visit| Box::pin(keys::show(visit)) },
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
];

const STEPS: &[SubPage] = &[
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

/// Renders the page at `path`, together with the cluster's state.
pub(crate) async fn answer(visit: Visit, path: &str) -> PageResponse {
    let is_form = visit.is_form;
    let listed = PAGES.iter().find(|page| page.path == path && !is_form).map(|page| (page.title, page.path, page.show));
    let step = || STEPS.iter().find(|step| step.path == path && step.is_form == is_form);
    let found = listed.or_else(|| step().map(|step| (step.title, step.of, step.show)));
    let (title, place, content) = match (found, path.strip_prefix("/history/").filter(|_| !is_form)) {
        (Some((title, place, show)), _) => (title, place, show(&visit)),
        (None, Some(revision)) => {
            ("Revision", "/history", Box::pin(history::revision(&visit, revision)) as PageFuture<'_>)
        }
        (None, None) if !is_form && path.starts_with("/requests/") => {
            ("Request", "/requests", Box::pin(requests::at(&visit, path)) as PageFuture<'_>)
        }
        (None, None) => {
            let missing =
                ApiFailure::new(StatusCode::NOT_FOUND, "Page not found", "Choose a page from the navigation.");
            ("Not found", "", Box::pin(std::future::ready(Err(missing))) as PageFuture<'_>)
        }
    };
    let (health, content) = futures::join!(visit.console.recent.health(&visit.admin), content);
    let (code, shown) = match content {
        Ok(shown) => (StatusCode::OK, shown),
        Err(trouble) => (trouble.status, trouble.to_html().into()),
    };
    let title = shown.title.as_deref().unwrap_or(title);
    page(code, layout::inside(&visit, place, title, health.as_deref(), &shown.content))
}
