//! The API keys page: each key's consumer and state, and why a request with it is rejected.

use super::{PageContent, Visit, limits};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, button, choice, code, empty, facts, input, link, section, still, table, url},
};
use proto::admin::{KeyInfo, ListKeysRequest, ShowKeyRequest};

/// Keys on a page.
const PAGE: u32 = 100;
const STATES: [(&str, &str); 5] =
    [("", "any"), ("active", "active"), ("rotating", "rotating"), ("expired", "expired"), ("revoked", "revoked")];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("id") {
        "" => Ok(list(visit).await?.into()),
        id => one(visit, id).await,
    }
}

async fn list(visit: &Visit) -> Result<Html, ApiFailure> {
    let (consumer, state) = (visit.fields.get("consumer"), visit.fields.get("state"));
    let request = ListKeysRequest {
        consumer: consumer.to_owned(),
        state: state.to_owned(),
        after: visit.fields.get("after").to_owned(),
        limit: PAGE,
    };
    let reply = read(visit.admin.keys(ReadAt::Here).list(request)).await?;
    let rows: Vec<Vec<Html>> = reply.keys.iter().map(|key| row(visit, key)).collect();
    let none = empty(
        "No keys",
        &html!(
            "Create one with <code>quoratectl keys create --consumer NAME</code>: its secret is shown once, on your terminal."
        ),
    );
    let next = match reply.keys.last().filter(|_| reply.more) {
        Some(last) => link("/keys", &[("consumer", consumer), ("state", state), ("after", &last.id)], "Next page"),
        None => Html::default(),
    };
    let columns = ["Key", "State", "Consumer", "Name", "Created", "Expires"];
    let filter = html!(
        "<form class=\"filter\" method=\"get\" action=\"/keys\">{}{}<button>Show</button></form>\
         <form class=\"filter\" method=\"get\" action=\"/keys\">{}<button>Open</button></form>",
        input("Consumer", "consumer", consumer, "any"),
        choice("State", "state", state, &STATES),
        input("Or a key by its id", "id", "", "the part after qk_"),
    );
    let keys = html!("{}<p>{}</p>", table("Keys by id", &columns, &rows, &none), next);
    Ok(html!("{}{}", still("filter", "Find keys", &filter), section("keys", "Keys", &keys)))
}

fn row(visit: &Visit, key: &KeyInfo) -> Vec<Html> {
    let now = visit.here.now_ms;
    let ends = if key.expires_at_ms == 0 { html!("never") } else { ago(key.expires_at_ms, now) };
    vec![
        link("/keys", &[("id", &key.id)], &key.id),
        state(&key.state),
        link("/consumers", &[("name", &key.consumer)], &key.consumer),
        html!("{}", key.name),
        ago(key.created_at_ms, now),
        ends,
    ]
}

fn state(state: &str) -> Html {
    match state {
        "active" => badge("good", "Active"),
        "rotating" => badge("good", "Active, rotating"),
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
    let about = facts(&[
        ("State", state(&key.state)),
        ("Consumer", link("/consumers", &[("name", &key.consumer)], &key.consumer)),
        ("Name", html!("{}", key.name)),
        ("Kind", html!("{}", kind)),
        ("Scopes", scopes),
        ("Created", ago(key.created_at_ms, now)),
        ("Expires", if key.expires_at_ms == 0 { html!("never") } else { ago(key.expires_at_ms, now) }),
        ("Revoked", ago(key.revoked_at_ms, now)),
        ("Previous secret expires", ago(key.previous_expires_at_ms, now)),
    ]);
    let revoke = match visit.operator.may_write && key.state != "revoked" {
        true => button("/change", &[("do", "revoke"), ("id", &key.id)], "Revoke…"),
        false => Html::default(),
    };
    let history = url("/audit", &[("since", "all"), ("about", &key.id)]);
    let actions =
        html!("<p class=\"actions\">{}<a class=\"button\" href=\"{}\">Who changed it</a></p>", revoke, history);
    let why = html!(
        "<form class=\"filter\" method=\"post\" action=\"/explain\"><input type=\"hidden\" name=\"credential\" value=\"{}\">{}{}<button class=\"primary\">Explain</button></form>",
        key.id,
        choice(
            "Method",
            "method",
            "GET",
            &[("GET", "GET"), ("POST", "POST"), ("PUT", "PUT"), ("PATCH", "PATCH"), ("DELETE", "DELETE")]
        ),
        input("URL or path", "url", "", "/orders/42"),
    );
    let left = limits::left_for(visit, "key", &key.id, None).await;
    Ok(PageContent::titled(
        format!("Key {}", key.id),
        html!(
            "{}{}{}",
            section("about", "Access", &html!("{}{}", about, actions)),
            still("why", "Why is a request with this key rejected?", &why),
            left
        ),
    ))
}
