//! Rendering shared by all resource kinds: the list, and a single resource as resource file text. Anything specific to
//! one kind is in that kind's page.

use super::{Visit, form::PageForm, list};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{button, empty, link, section, url},
};
use proto::admin::{GetResourceRequest, ResourceInfo, ResourcePageRequest};

/// The orders of every list, followed by those that only consumers have.
const SORTS: [(&str, &str); 7] = [
    ("", "Name"),
    ("-name", "Name, Z to A"),
    ("-changed", "Last changed"),
    ("owner", "Owner"),
    ("plan", "Plan"),
    ("-plan", "Plan, Z to A"),
    ("state", "Disabled first"),
];
const COMMON_SORTS: usize = 4;
const STATES: [(&str, &str); 3] = [("", "any"), ("enabled", "enabled"), ("disabled", "disabled")];
/// A list counts the keys of a consumer up to this number.
const KEYS_COUNTED_MAX: u64 = 1_000;
/// Longer cells in a list are truncated.
const CELL_CHARS_MAX: usize = 60;

/// A kind of resource, as the console shows it.
pub(super) struct ResourceView {
    /// The kind's name in the admin API.
    kind: &'static str,
    /// The plural, as used in resource files and in text.
    pub plural: &'static str,
    /// The path of the kind's page.
    pub path: &'static str,
    title: &'static str,
    /// Columns of a list, each with the field that it shows.
    columns: &'static [(&'static str, &'static str)],
    none: &'static str,
}

const VIEWS: [ResourceView; 10] = [
    ResourceView {
        kind: "route",
        plural: "routes",
        path: "/routes",
        title: "Routes",
        columns: &[
            ("Paths", "paths"),
            ("Listeners", "listeners"),
            ("Hosts", "hosts"),
            ("Methods", "methods"),
            ("Match", "match"),
            ("Upstream", "upstream"),
            ("Limits", "limits"),
        ],
        none: "A route says which requests go to which upstream.",
    },
    ResourceView {
        kind: "consumer",
        plural: "consumers",
        path: "/consumers",
        title: "Consumers",
        columns: &[("Roles", "roles")],
        none: "A consumer is an API client: it has keys, and roles that policies read.",
    },
    ResourceView {
        kind: "upstream",
        plural: "upstreams",
        path: "/upstreams",
        title: "Upstreams",
        columns: &[("Targets", "targets"), ("Balance", "balance")],
        none: "An upstream names the servers that requests go to.",
    },
    ResourceView {
        kind: "limit",
        plural: "limits",
        path: "/limits",
        title: "Limits",
        columns: &[
            ("Rate", "rate"),
            ("Burst", "burst"),
            ("Quota", "quota"),
            ("In flight", "in_flight"),
            ("Per", "per"),
            ("Scope", "scope"),
            ("Mode", "mode"),
        ],
        none: "A limit caps how many requests callers may send, in a period or at once, across all nodes.",
    },
    ResourceView {
        kind: "policy",
        plural: "policies",
        path: "/policies",
        title: "Policies",
        columns: &[("Text", "")],
        none: "Nothing is permitted by default: a Cedar policy says which callers may send which requests.",
    },
    ResourceView {
        kind: "suspension",
        plural: "suspensions",
        path: "/suspensions",
        title: "Rules",
        columns: &[
            ("After", "after"),
            ("Of", "of"),
            ("Statuses", "statuses"),
            ("Routes", "routes"),
            ("Per", "per"),
            ("For", "for"),
            ("Mode", "mode"),
        ],
        none: "A rule suspends callers whose requests are rejected, or fail, too often.",
    },
    ResourceView {
        kind: "issuer",
        plural: "issuers",
        path: "/issuers",
        title: "Issuers",
        columns: &[],
        none: "An issuer is an identity provider whose tokens routes can accept.",
    },
    ResourceView {
        kind: "certificate",
        plural: "certificates",
        path: "/certificates",
        title: "Certificates",
        columns: &[],
        none: "The HTTPS listener presents these certificates, in addition to the node's own files.",
    },
    ResourceView {
        kind: "listener",
        plural: "listeners",
        path: "/listeners",
        title: "Listeners",
        columns: &[("Port", "port"), ("TLS", "tls")],
        none: "A listener is a further port that every node opens, for the routes that name it.",
    },
    ResourceView {
        kind: "team",
        plural: "teams",
        path: "/teams",
        title: "Teams",
        columns: &[("Hosts", "hosts"), ("Prefixes", "prefixes"), ("May reach", "targets"), ("May refer to", "uses")],
        none: "A team confines its operators to their own hosts, resources and customers.",
    },
];

pub(super) fn view(kind: &str) -> Result<&'static ResourceView, ApiFailure> {
    VIEWS
        .iter()
        .find(|view| view.kind == kind)
        .ok_or_else(|| ApiFailure::not_found(&format!("kind of resource {kind:?}")))
}

/// Reads one resource and its summary, with the given consistency.
pub(super) async fn get(visit: &Visit, at: ReadAt, kind: &str, name: &str) -> Result<ResourceInfo, ApiFailure> {
    let request = GetResourceRequest { kind: kind.to_owned(), name: name.to_owned(), effective: true };
    read(visit.admin.resources(at).get(request)).await
}

/// The page of a resource in the team's `uses`. The team's routes and requests link to it, but the team cannot read it.
pub(super) async fn shared(visit: &Visit, path: &str) -> Option<super::PageContent> {
    let (team, name) = (visit.team()?, visit.fields.get("name"));
    let territory = get(visit, ReadAt::Here, "team", team).await.ok()?;
    let mut uses = territory.items("uses").iter().filter_map(|item| item.split_once('/'));
    let (kind, _) = uses.find(|(kind, used)| *used == name && view(kind).is_ok_and(|view| view.path == path))?;
    let text = html!("The team {} may use it. Ask an operator without a team for its settings and state.", team);
    let content = crate::parts::notice("idle", &format!("The {kind} {name} is shared"), &text);
    Some(super::PageContent::titled(format!("Shared {kind} {name}"), content))
}

/// Renders one page of the list of a kind, with the form that searches and sorts it.
pub(super) async fn list(visit: &Visit, kind: &'static str) -> Result<Html, ApiFailure> {
    list_with(visit, kind, |_| Vec::new()).await
}

/// Like [`list`]. `more` gives the cells that follow a resource's name, each with its column.
pub(super) async fn list_with(
    visit: &Visit,
    kind: &'static str,
    more: impl Fn(&ResourceInfo) -> Vec<(&'static str, Html)> + Send,
) -> Result<Html, ApiFailure> {
    let view = view(kind)?;
    let (sort, descending) = list::sort(visit);
    let asked = |field: &str| visit.fields.get(field).to_owned();
    let request = ResourcePageRequest {
        kind: kind.to_owned(),
        search: asked("search"),
        plan: asked("plan"),
        role: asked("role"),
        owner: asked("owner"),
        state: asked("state"),
        page_token: asked("page"),
        page_size: 0,
        sort,
        descending,
        effective: true,
    };
    let reply = match read(visit.admin.lists(ReadAt::Here).resources(request)).await {
        Ok(reply) => reply,
        Err(failure) => return list_form(visit, view).search(Err(failure)),
    };
    let page = reply.page.unwrap_or_default();
    if page.total == 0 {
        let title = format!("No {} yet", view.title.to_lowercase());
        let none = empty(&title, &html!("{} {}", view.none, write_more(visit, view)));
        return Ok(section("list", view.title, &none));
    }
    // A column that is empty on the whole page is left out.
    let is_used = |(_, field): &&(&str, &str)| reply.resources.iter().any(|info| !info.items(field).is_empty());
    let fields: Vec<_> = view.columns.iter().filter(is_used).collect();
    let row = |info: &ResourceInfo| {
        let mut row = vec![("Name", link(view.path, &[("name", &info.name)], &info.name))];
        row.extend(more(info));
        row.extend((kind == "consumer").then(|| consumer_cells(info, &reply.plan_attribute)).into_iter().flatten());
        row.extend(fields.iter().map(|(column, field)| match *field {
            "" => (*column, html!("<code>{}</code>", cell(info, ""))),
            field => (*column, html!("{}", cell(info, field))),
        }));
        row.push(("Owner", html!("{}", if info.owner.is_empty() { "–" } else { &info.owner })));
        row
    };
    let rows: Vec<list::ListRow> = reply.resources.iter().map(row).collect();
    let listed =
        list::served(visit, &page, reply.resources.len(), |caption| list::table(caption, rows, &Html::default()));
    let listed = html!("{}<p>{}</p>", listed, write_more(visit, view));
    list_form(visit, view).search(Ok(section("list", view.title, &listed)))
}

fn list_form<'v>(visit: &'v Visit, view: &ResourceView) -> PageForm<'v> {
    let (form, sorts) = if view.kind == "consumer" {
        let form = PageForm::new(visit).text("Search", "search", "name or attribute");
        (form.text("Plan", "plan", "any").text("Role", "role", "any").choice("State", "state", &STATES), SORTS.len())
    } else {
        (PageForm::new(visit).text("Search", "search", "a name, or any text in it"), COMMON_SORTS)
    };
    form.text("Owner", "owner", "any").choice("Sort by", "sort", SORTS.get(..sorts).unwrap_or_default())
}

fn write_more(visit: &Visit, view: &ResourceView) -> Option<Html> {
    may_edit(visit, view).then(|| button("/edit", &[], "Add or change with a resource file…"))
}

fn may_edit(visit: &Visit, view: &ResourceView) -> bool {
    if view.kind == "team" { visit.operator.role == "admin" } else { visit.operator.may_write }
}

fn consumer_cells(info: &ResourceInfo, plan_attribute: &str) -> [(&'static str, Html); 3] {
    let state = super::consumers::state(info);
    let keys = format!("{}{}", info.keys, if info.keys >= KEYS_COUNTED_MAX { "+" } else { "" });
    [
        ("Plan", html!("{}", cell(info, plan_attribute))),
        ("State", state),
        ("Keys", link("/keys", &[("consumer", &info.name)], &keys)),
    ]
}

/// A short rendering of a resource's field. Empty if the field is absent.
pub(super) fn field(info: &ResourceInfo, name: &str) -> String {
    shortened(&Vec::from_iter(info.field(name).split_whitespace()).join(" "), CELL_CHARS_MAX)
}

fn cell(info: &ResourceInfo, name: &str) -> String {
    if info.items(name).is_empty() { "–".to_owned() } else { field(info, name) }
}

pub(super) fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max - 1).chain(['…']).collect()
}

/// Renders one resource: its text, its revision, and links to the editor and the audit log.
pub(super) async fn one(visit: &Visit, kind: &'static str, name: &str) -> Result<Html, ApiFailure> {
    file(visit, &get(visit, ReadAt::Here, kind, name).await?).await
}

/// Like [`one`], for a resource that has been read.
pub(super) async fn file(visit: &Visit, info: &ResourceInfo) -> Result<Html, ApiFailure> {
    Ok(html!("{}{}", super::history::recent(visit, &info.kind, &info.name).await, file_alone(visit, info)?))
}

/// Like [`file`], for a page that shows the resource's changes itself.
pub(super) fn file_alone(visit: &Visit, info: &ResourceInfo) -> Result<Html, ApiFailure> {
    let (kind, name) = (info.kind.as_str(), info.name.as_str());
    let view = view(kind)?;
    let edit = if may_edit(visit, view) {
        button("/edit", &[("kind", kind), ("name", name)], "Edit…")
    } else {
        Html::default()
    };
    let history = url("/audit", &[("since", "all"), ("object", &format!("{kind}/{name}"))]);
    let actions = html!(
        "<p class=\"actions\">{}<a class=\"button\" href=\"{}\">Who changed it</a> <span class=\"quiet\">revision {}{}</span></p>",
        edit,
        history,
        info.revision,
        (!info.owner.is_empty()).then(|| format!(", owner {}", info.owner))
    );
    let text = text(info).map_or_else(|failure| failure.to_html(), |text| html!("<pre tabindex=\"0\">{}</pre>", text));
    Ok(section("text", "As a resource file", &html!("{}{}", text, actions)))
}

/// A resource file with this one resource.
pub(super) fn text(info: &ResourceInfo) -> Result<&str, ApiFailure> {
    Some(info.shown().file.as_str()).filter(|file| !file.is_empty()).ok_or_else(unreadable)
}

pub(super) fn unreadable() -> ApiFailure {
    let hint = "A newer release wrote it. Open the console of a node with that release.";
    ApiFailure::new(http::StatusCode::SERVICE_UNAVAILABLE, "This node cannot read the resource", hint)
}
