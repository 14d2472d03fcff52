//! Rendering shared by all resource kinds: the list, and a single resource as resource file text. Anything specific to
//! one kind is in that kind's page.

use super::Visit;
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{badge, button, empty, input, link, section, still, table_with_caption, url},
};
use proto::admin::{GetResourceRequest, ListResourcesRequest, ResourceInfo};
use serde_json::{Value, json};

/// Maximum rows in a list. The others can be found by searching.
const ROWS_MAX: usize = 200;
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

const VIEWS: [ResourceView; 8] = [
    ResourceView { kind: "issuer", plural: "issuers", path: "/issuers", title: "Issuers", columns: &[], none: "" },
    ResourceView {
        kind: "certificate",
        plural: "certificates",
        path: "/certificates",
        title: "Certificates",
        columns: &[],
        none: "",
    },
    ResourceView {
        kind: "route",
        plural: "routes",
        path: "/routes",
        title: "Routes",
        columns: &[
            ("Paths", "paths"),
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
        columns: &[("Plan", "plan"), ("Roles", "roles")],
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
            ("Per", "per"),
            ("Scope", "scope"),
            ("Mode", "mode"),
        ],
        none: "A limit caps how often callers may send requests, across all nodes.",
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
        columns: &[("After", "after"), ("Of", "of"), ("Per", "per"), ("For", "for")],
        none: "A rule suspends callers whose requests are rejected too often.",
    },
];

pub(super) fn view(kind: &str) -> Result<&'static ResourceView, ApiFailure> {
    VIEWS
        .iter()
        .find(|view| view.kind == kind)
        .ok_or_else(|| ApiFailure::not_found(&format!("kind of resource {kind:?}")))
}

/// All resources of a kind.
pub(super) async fn all(visit: &Visit, kind: &str) -> Result<Vec<ResourceInfo>, ApiFailure> {
    let request = ListResourcesRequest { kind: kind.to_owned() };
    Ok(read(visit.admin.resources(ReadAt::Here).list(request)).await?.resources)
}

/// Reads one resource with the given consistency.
pub(super) async fn get(visit: &Visit, at: ReadAt, kind: &str, name: &str) -> Result<ResourceInfo, ApiFailure> {
    let request = GetResourceRequest { kind: kind.to_owned(), name: name.to_owned() };
    read(visit.admin.resources(at).get(request)).await
}

/// Renders the list of one kind, filtered by the search field.
pub(super) async fn list(visit: &Visit, kind: &'static str) -> Result<Html, ApiFailure> {
    let view = view(kind)?;
    let search = visit.fields.get("search");
    let all = all(visit, kind).await?;
    let matching: Vec<&ResourceInfo> = all
        .iter()
        .filter(|info| search.is_empty() || info.name.contains(search) || info.json.contains(search))
        .collect();
    let rows: Vec<Vec<Html>> = matching
        .iter()
        .take(ROWS_MAX)
        .map(|info| {
            let mut row = row(view, info);
            if kind == "route" {
                row.splice(1..1, super::routes::cells(visit, info));
            }
            row
        })
        .collect();
    let mut columns = vec!["Name"];
    if kind == "consumer" {
        columns.extend(["State", "Keys"]);
    }
    if kind == "route" {
        columns.extend(super::routes::COLUMNS);
    }
    columns.extend(view.columns.iter().map(|(title, _)| *title));
    let none = match search {
        "" => empty(&format!("No {} yet", view.plural), &html!("{} {}", view.none, write_more(visit))),
        _ => empty("Nothing matches", &link(view.path, &[], "Show all")),
    };
    let shown = match (matching.len(), all.len()) {
        (found, _) if found > ROWS_MAX => format!("{ROWS_MAX} of {found}: search to see fewer"),
        (found, of) if found < of => format!("{found} of {of}"),
        (_, of) => format!("{of} in total"),
    };
    let search_form = html!(
        "<form class=\"filter\" method=\"get\" action=\"{}\">{}<button>Search</button></form>",
        view.path,
        input("Search", "search", search, "a name, or any text in it")
    );
    let search_form = if all.len() > 10 || !search.is_empty() { search_form } else { Html::default() };
    let add = if rows.is_empty() { Html::default() } else { html!("<p>{}</p>", write_more(visit)) };
    Ok(html!(
        "{}{}",
        search_form,
        section("list", view.title, &html!("{}{}", table_with_caption(&shown, &columns, &rows, &none), add))
    ))
}

fn write_more(visit: &Visit) -> Html {
    if visit.operator.may_write {
        button("/edit", &[], "Add or change with a resource file…")
    } else {
        Html::default()
    }
}

fn row(view: &ResourceView, info: &ResourceInfo) -> Vec<Html> {
    let mut row = vec![link(view.path, &[("name", &info.name)], &info.name)];
    if view.kind == "consumer" {
        let state = if info.enabled { badge("good", "Enabled") } else { badge("bad", "Disabled") };
        row.extend([state, link("/keys", &[("consumer", &info.name)], &info.keys.to_string())]);
    }
    let spec: Value = serde_json::from_str(&info.json).unwrap_or_default();
    row.extend(view.columns.iter().map(|(_, field)| match *field {
        "" => html!("<code>{}</code>", cell(Some(&spec))),
        field => html!("{}", cell(spec.get(field))),
    }));
    row
}

/// A short rendering of a resource's field. Empty if the field is absent.
pub(super) fn field(info: &ResourceInfo, name: &str) -> String {
    let spec: Value = serde_json::from_str(&info.json).unwrap_or_default();
    spec.get(name).map(|value| cell(Some(value))).unwrap_or_default()
}

fn cell(value: Option<&Value>) -> String {
    let text = match value {
        None | Some(Value::Null) => "–".to_owned(),
        Some(Value::String(text)) => text.split_whitespace().collect::<Vec<_>>().join(" "),
        Some(Value::Array(items)) => items.iter().map(|item| cell(Some(item))).collect::<Vec<_>>().join(", "),
        Some(Value::Object(fields)) => match fields.get("url") {
            Some(url) => cell(Some(url)),
            None => fields
                .iter()
                .map(|(name, value)| format!("{name}: {}", cell(Some(value))))
                .collect::<Vec<_>>()
                .join(", "),
        },
        Some(other) => other.to_string(),
    };
    if text.chars().count() <= CELL_CHARS_MAX {
        return text;
    }
    text.chars().take(CELL_CHARS_MAX - 1).chain(['…']).collect()
}

/// Renders one resource: its text, its revision, and links to the editor and the audit log.
pub(super) async fn one(visit: &Visit, kind: &'static str, name: &str) -> Result<Html, ApiFailure> {
    let view = view(kind)?;
    let info = get(visit, ReadAt::Here, kind, name).await?;
    let edit = if visit.operator.may_write {
        button("/edit", &[("kind", kind), ("name", name)], "Edit…")
    } else {
        Html::default()
    };
    let history = url("/audit", &[("since", "all"), ("about", &in_audit(kind, name))]);
    let actions = html!(
        "<p class=\"actions\">{}<a class=\"button\" href=\"{}\">Who changed it</a> <span class=\"quiet\">revision {}</span></p>",
        edit,
        history,
        info.revision
    );
    Ok(still("text", "As a resource file", &html!("<pre tabindex=\"0\">{}</pre>{}", text(view, &info), actions)))
}

/// The search text that finds a resource in the audit log. Consumers use the bare name, because that is how the log
/// records disabling one.
pub(super) fn in_audit(kind: &str, name: &str) -> String {
    if kind == "consumer" { name.to_owned() } else { format!("{kind}/{name}") }
}

/// A resource file with this one resource.
pub(super) fn text(view: &ResourceView, info: &ResourceInfo) -> String {
    let spec: Value = serde_json::from_str(&info.json).unwrap_or_default();
    serde_saphyr::to_string(&json!({ view.plural: { &info.name: spec } })).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_short_and_readable() {
        assert_eq!(cell(None), "–");
        assert_eq!(cell(Some(&json!(["a", { "url": "http://b", "weight": 3 }]))), "a, http://b");
        assert_eq!(cell(Some(&json!("é".repeat(99)))).chars().count(), CELL_CHARS_MAX);
    }

    #[test]
    fn a_resource_is_shown_as_a_complete_resource_file() {
        let info =
            ResourceInfo { name: "a".to_owned(), json: r#"{"paths":["/a"]}"#.to_owned(), ..ResourceInfo::default() };
        let text = text(view("route").unwrap(), &info);
        assert!(text.starts_with("routes:\n  a:\n    paths:"), "{text}");
    }
}
