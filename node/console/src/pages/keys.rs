//! The API keys page: each key's consumer, state and last use, and why a request with it is rejected.

use super::{PageContent, Visit, form::PageForm, limits::CallerLimits, list, support::new_key};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, button, code, day, empty, facts, input, link, section, span, still, table, url},
};
use futures::future::{join_all, try_join_all};
use proto::admin::{KeyInfo, KeyPageRequest, KeyUsesRequest, ListKeysRequest, NodeKeyUses, ShowKeyRequest};
use units::credentials::KEY_PREFIX;

/// Keys on a consumer's page. Every node is asked for the last use of each.
const OF_CONSUMER_MAX: u32 = 20;
const SORTS: [(&str, &str); 5] = [
    ("", "Newest first"),
    ("id", "Id"),
    ("consumer", "Consumer"),
    ("created", "Oldest first"),
    ("expires", "Earliest expiry"),
];
const STATES: [(&str, &str); 6] = [
    ("", "any"),
    ("active", "active"),
    ("rotating", "rotating"),
    ("paused", "paused"),
    ("expired", "expired"),
    ("revoked", "revoked"),
];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("id") {
        "" => {
            // The form must not repeat the secret of a key that was pasted.
            let typed = visit.fields.get("search");
            let id = typed.strip_prefix(KEY_PREFIX).and_then(|rest| rest.split('_').next());
            let found = match id {
                Some(_) => Err(ApiFailure::invalid("search", "Search for the id of a key", "This is the id alone.")),
                None => listed(visit).await,
            };
            let hint = "the start of an id, a name or a consumer";
            let form = PageForm::new(visit)
                .field("search", input("Search", "search", id.unwrap_or(typed), hint))
                .text("Consumer", "consumer", "any")
                .choice("State", "state", &STATES)
                .choice("Sort by", "sort", &SORTS);
            Ok(html!("{}{}", create(visit), form.search(found)?).into())
        }
        id => one(visit, id).await,
    }
}

async fn listed(visit: &Visit) -> Result<Html, ApiFailure> {
    let asked = |field: &str| visit.fields.get(field).to_owned();
    let (sort, descending) = match asked("sort").as_str() {
        "" => ("created".to_owned(), true),
        "id" => Default::default(),
        _ => list::sort(visit),
    };
    let request = KeyPageRequest {
        search: asked("search"),
        consumer: asked("consumer"),
        state: asked("state"),
        page_token: asked("page"),
        page_size: 0,
        sort,
        descending,
    };
    let reply = read(visit.admin.lists(ReadAt::Here).keys(request)).await?;
    let page = reply.page.unwrap_or_default();
    if page.total == 0 {
        return Ok(section("keys", "Keys", &none()));
    }
    let row = |key: &KeyInfo| {
        let mut row = row(visit, key);
        row.insert(1, link("/consumers", &[("name", &key.consumer)], &key.consumer));
        row
    };
    let (valid, invalid): (Vec<_>, Vec<_>) = reply.keys.iter().partition(|key| is_valid(key));
    let [valid, invalid] = [valid, invalid].map(|keys| keys.into_iter().map(row).collect::<Vec<_>>());
    let columns = ["Key", "Consumer", "Name", "State", "Created", "Expires"];
    let keys = list::served(visit, &page, reply.keys.len(), |caption| {
        html!("<p class=\"quiet note\">{}</p>{}", caption, tables(&columns, &valid, &invalid))
    });
    Ok(section("keys", "Keys", &keys))
}

/// Renders a consumer's keys with their last use.
pub(super) async fn of_consumer(visit: &Visit, consumer: &str) -> Html {
    // One list for each state, so that old keys cannot displace the valid ones.
    let of_state = |state: &str| {
        let (consumer, state) = (consumer.to_owned(), state.to_owned());
        let request = ListKeysRequest { consumer, state, limit: OF_CONSUMER_MAX, ..ListKeysRequest::default() };
        async move { read(visit.admin.keys(ReadAt::Here).list(request)).await }
    };
    let replies = match try_join_all(["active", "rotating", "paused", "expired", "revoked"].map(of_state)).await {
        Ok(replies) => replies,
        Err(trouble) => return section("keys", "Keys", &trouble.to_html()),
    };
    let mut shown: Vec<&KeyInfo> = replies.iter().flat_map(|reply| &reply.keys).collect();
    let has_more = shown.len() > OF_CONSUMER_MAX as usize || replies.iter().any(|reply| reply.more);
    shown.truncate(OF_CONSUMER_MAX as usize);
    let uses: Vec<_> = shown.iter().map(|key| last_use(visit, key)).collect();
    let rows = shown.iter().zip(join_all(uses).await).map(|(key, used)| {
        let mut row = row(visit, key);
        row.insert(3, used);
        if visit.operator.may_write {
            let revoke = button("/change", &[("do", "revoke"), ("id", &key.id)], "Revoke…");
            row.push(if key.state == "revoked" { Html::default() } else { revoke });
        }
        row
    });
    let rows: Vec<Vec<Html>> = rows.collect();
    let mut columns = vec!["Key", "Name", "State", "Last used", "Created", "Expires"];
    columns.extend(visit.operator.may_write.then_some("Change"));
    let (valid, invalid) = rows.split_at(shown.iter().filter(|key| is_valid(key)).count());
    let keys = if rows.is_empty() { none() } else { tables(&columns, valid, invalid) };
    let all = link("/keys", &[("consumer", consumer)], "Show all its keys");
    let more = has_more.then(|| html!("<p>These are the first {}. {}</p>", rows.len(), all));
    section("keys", "Keys", &html!("{}{}", keys, more))
}

fn is_valid(key: &KeyInfo) -> bool {
    !["expired", "revoked"].contains(&key.state.as_str())
}

/// The valid keys, and below them those that are no longer accepted.
fn tables(columns: &[&'static str], valid: &[Vec<Html>], invalid: &[Vec<Html>]) -> Html {
    let (title, none) = ("Revoked and expired keys", Html::default());
    let invalid = (!invalid.is_empty())
        .then(|| html!("<div class=\"invalid\"><h3>{}</h3>{}</div>", title, table(title, columns, invalid, &none)));
    html!("{}{}", table("Valid keys", columns, valid, &none), invalid)
}

fn none() -> Html {
    empty("No keys", &"A key identifies a consumer. Its secret is shown once, when it is created.")
}

fn create(visit: &Visit) -> Option<Html> {
    let create = button(new_key::PATH, &[("consumer", visit.fields.get("consumer"))], "Create a key…");
    visit.operator.may_write.then(|| html!("<p class=\"actions tasks\">{}</p>", create))
}

fn row(visit: &Visit, key: &KeyInfo) -> Vec<Html> {
    let now = visit.here.now_ms;
    let ends = if key.expires_at_ms == 0 { html!("never") } else { ago(key.expires_at_ms, now) };
    let name = if key.name.is_empty() { "–" } else { &key.name };
    vec![
        link("/keys", &[("id", &key.id)], &key.id),
        html!("{}", name),
        state(&key.state),
        ago(key.created_at_ms, now),
        ends,
    ]
}

async fn last_use(visit: &Visit, key: &KeyInfo) -> Html {
    let uses = read(visit.admin.keys(ReadAt::Here).uses(KeyUsesRequest { id: key.id.clone() })).await;
    let nodes = uses.map(|reply| reply.nodes).unwrap_or_default();
    // The cluster keeps the day of the last use, which outlasts the nodes' memory of its time.
    if key.last_used_day_ms > 0 && nodes.iter().all(|node| node.current_ms.max(node.previous_ms) < key.last_used_day_ms)
    {
        return html!("on {}", day(key.last_used_day_ms));
    }
    last_use_of(&nodes, visit.here.now_ms)
}

/// Nodes remember uses only since their start, so a key is never reported as not used at all.
fn last_use_of(nodes: &[NodeKeyUses], now_ms: u64) -> Html {
    let (silent, known): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.unreachable);
    let Some(since) = known.iter().map(|node| node.known_since_ms).max() else { return html!("unknown") };
    let used = match known.iter().map(|node| node.current_ms.max(node.previous_ms)).max() {
        Some(last @ 1..) => ago(last.min(now_ms), now_ms),
        _ => html!("<span class=\"quiet\">not in the last {}</span>", span(now_ms.saturating_sub(since))),
    };
    let silent: Vec<&str> = silent.iter().map(|node| node.name.as_str()).collect();
    html!("{}{}", used, (!silent.is_empty()).then(|| html!(" <small>(unknown on {})</small>", silent.join(", "))))
}

/// Never green, because a valid key can be suspended, or belong to a consumer that is rejected.
fn state(state: &str) -> Html {
    match state {
        "active" => html!("Active"),
        "rotating" => html!("Active, rotating"),
        "paused" => badge("warn", "Paused"),
        "expired" => badge("warn", "Expired"),
        "revoked" => badge("bad", "Revoked"),
        other => badge("idle", other),
    }
}

async fn one(visit: &Visit, id: &str) -> Result<PageContent, ApiFailure> {
    let key = read(visit.admin.keys(ReadAt::Here).show(ShowKeyRequest { id: id.to_owned() })).await?;
    let now = visit.here.now_ms;
    let scopes: Html = key.scopes.iter().map(|scope| html!("{} ", code(scope))).collect();
    let kind = match (key.basic, key.imported) {
        (true, _) => "password of a user",
        (_, true) => "imported",
        _ => "",
    };
    let (used, limits) =
        futures::join!(last_use(visit, &key), CallerLimits::with_history(visit, &key.consumer, &key.id));
    let about = facts(&[
        ("Requests", limits.verdict()),
        ("State", state(&key.state)),
        ("Consumer", link("/consumers", &[("name", &key.consumer)], &key.consumer)),
        ("Name", html!("{}", key.name)),
        ("Kind", html!("{}", kind)),
        ("Scopes", scopes),
        ("Last used", used),
        ("Created", ago(key.created_at_ms, now)),
        ("Expires", if key.expires_at_ms == 0 { html!("never") } else { ago(key.expires_at_ms, now) }),
        ("Revoked", ago(key.revoked_at_ms, now)),
        ("Previous secret expires", ago(key.previous_expires_at_ms, now)),
    ]);
    let may_change = visit.operator.may_write && key.state != "revoked";
    let change = |(what, text): (&str, &str)| button("/change", &[("do", what), ("id", &key.id)], text);
    let pause = if key.paused_by.is_empty() { ("pause", "Pause…") } else { ("resume", "Resume…") };
    let changes = may_change.then(|| html!("{}{}", change(pause), change(("revoke", "Revoke…"))));
    let edit = may_change.then(|| edit_form(visit, &key, None));
    let history = url("/audit", &[("since", "all"), ("about", &key.id)]);
    let actions =
        html!("<p class=\"actions\">{}<a class=\"button\" href=\"{}\">Who changed it</a></p>", changes, history);
    let why = PageForm::new(visit)
        .hidden("credential", &key.id)
        .choice("Method", "method", &super::explain::METHODS)
        .text("URL or path", "url", "/orders/42")
        .row("post", "/explain", "Explain", None);
    Ok(PageContent::titled(
        format!("Key {}", key.id),
        html!(
            "{}{}{}{}{}",
            limits.alerts(visit),
            section("about", "Access", &html!("{}{}", about, actions)),
            still("why", "Why is a request with this key rejected?", &why),
            edit,
            limits.sections(visit)
        ),
    ))
}

/// The name of a password is its user name, which cannot change.
pub(super) fn edit_form(visit: &Visit, key: &KeyInfo, failure: Option<&ApiFailure>) -> Html {
    let text = |label, field, stored: &str, hint| {
        input(label, field, if failure.is_some() { visit.fields.get(field) } else { stored }, hint)
    };
    let form = PageForm::new(visit).hidden("do", "update-key").hidden("id", &key.id);
    let form = if key.basic {
        form.hidden("name", &key.name)
    } else {
        form.field("name", text("Name", "name", &key.name, ""))
    };
    let form = form.field("scopes", text("Scopes", "scopes", &key.scopes.join(", "), "such as read, write"));
    still("edit", "Name and scopes", &form.row("get", "/change", "Review…", failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_use_is_the_latest_on_any_node_and_names_what_is_unknown() {
        let node = |known_since_ms, current_ms, previous_ms| NodeKeyUses {
            known_since_ms,
            current_ms,
            previous_ms,
            ..NodeKeyUses::default()
        };
        let silent = NodeKeyUses { name: "n3".to_owned(), unreachable: true, ..NodeKeyUses::default() };
        let shown = |nodes: &[NodeKeyUses]| last_use_of(nodes, 100_000).into_string();
        assert!(shown(&[node(1, 20_000, 0), node(1, 0, 70_000)]).contains(">30 s ago<"));
        let unused = shown(&[node(1, 0, 0), node(60_000, 0, 0), silent.clone()]);
        assert!(unused.contains("not in the last 40 s") && unused.contains("unknown on n3"), "{unused}");
        assert_eq!(shown(&[silent]), "unknown");
    }
}
