//! One-click changes to a consumer, a key, a suspension or a subject's amount. The change is previewed first. An object
//! that has a revision is changed only if it is still at the previewed one. Rollbacks take the same two steps, in
//! `history.rs`.

use super::{PageContent, Visit, adjust, consumers, history, keys, limits::CallerLimits, resource, support::items};
use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::{Html, html},
    parts::{button, diff, hidden, link, list, moment, notice, span, still},
};
use http::StatusCode;
use proto::admin::{
    AddSuspensionRequest, LiftSuspensionRequest, ListSuspensionsRequest, PauseKeyRequest, ResumeKeyRequest,
    RevokeKeyRequest, ScopeList, SetConsumerEnabledRequest, ShowKeyRequest, Suspension, UpdateKeyRequest, WriteResult,
};
use reasons::Reason;

/// A change that the operator is asked to confirm.
pub(super) struct Proposed {
    /// `Revoke the key ds5yiz4nyccdevat`
    pub title: String,
    /// The change as a diff.
    pub diff: String,
    /// The effect of the change, in words.
    pub consequence: &'static str,
    /// What the change leaves behind, such as other reasons why the caller's requests are rejected.
    pub remaining: Html,
    /// The object's revision at the time of the preview.
    pub revision: Option<u64>,
    /// The path of the object's page, for the link back.
    pub path: &'static str,
    pub query: Vec<(&'static str, String)>,
}

pub(super) async fn review(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    if visit.fields.get("do") == "rollback" {
        return history::review(visit).await;
    }
    let proposed = match propose(visit).await {
        Ok(proposed) => proposed,
        Err(failure) => return adjust::correct(visit, failure).await,
    };
    let random = request_random()?;
    let query: Vec<(&str, &str)> = proposed.query.iter().map(|(field, value)| (*field, value.as_str())).collect();
    let carried = ["do", "id", "name", "scopes", "reason"].into_iter().chain(adjust::FIELDS);
    let carried: Html = carried.map(|field| hidden(field, visit.fields.get(field))).collect();
    let form = html!(
        "{}<p>{}</p>{}<form method=\"post\" action=\"/change\">{}{}{}{}<p class=\"actions\"><button class=\"danger\">{}</button>{}</p></form>",
        diff(&proposed.diff),
        proposed.consequence,
        proposed.remaining,
        carried,
        hidden("revision", &proposed.revision.map_or_else(String::new, |revision| revision.to_string())),
        hidden("request", &random),
        hidden("issued", &visit.here.now_ms.to_string()),
        proposed.title,
        link(proposed.path, &query, "Cancel"),
    );
    Ok(PageContent::titled(format!("{}?", proposed.title), still("change", "What changes", &form)))
}

async fn propose(visit: &Visit) -> Result<Proposed, ApiFailure> {
    let (id, name) = (visit.fields.get("id").to_owned(), visit.fields.get("name").to_owned());
    Ok(match visit.fields.get("do") {
        what @ ("enable" | "disable") => {
            let info = resource::get(visit, ReadAt::Cluster, "consumer", &name).await?;
            let (verb, from, to) =
                if what == "enable" { ("Enable", "disabled", "enabled") } else { ("Disable", "enabled", "disabled") };
            Proposed {
                title: format!("{verb} the consumer {name}"),
                diff: format!(" consumer: {name}\n-state: {from}\n+state: {to}\n"),
                consequence: match what {
                    "enable" => "Every node accepts its valid keys again.",
                    _ => {
                        "Every node rejects all its keys once this is applied. The keys are kept, \
                         and work again if the consumer is enabled."
                    }
                },
                remaining: match what {
                    "enable" => {
                        let limits = CallerLimits::read(visit, &name, "").await;
                        limits.remaining(visit, |one| Reason::DisabledConsumer == one.reason.as_str())
                    }
                    _ => Html::default(),
                },
                revision: Some(info.revision),
                path: "/consumers",
                query: vec![("name", name)],
            }
        }
        what @ ("revoke" | "pause" | "resume" | "update-key") => {
            let key = read(visit.admin.keys(ReadAt::Cluster).show(ShowKeyRequest { id: id.clone() })).await?;
            let state = |to: &str| format!("-state: {}\n+state: {to}\n", key.state);
            let line = |field: &str, from: &str, to: &str| match from == to {
                true => format!(" {field}: {to}\n"),
                false => format!("-{field}: {from}\n+{field}: {to}\n"),
            };
            let (verb, lines, consequence) = match what {
                "revoke" => (
                    "Revoke",
                    state("revoked"),
                    "Every node rejects the key once this is applied. This cannot be undone.",
                ),
                "pause" => ("Pause", state("paused"), "Every node rejects the key until it is resumed."),
                "resume" => ("Resume", state("active"), "Every node accepts the key again."),
                _ => {
                    let scopes = line("scopes", &key.scopes.join(", "), &items(visit, "scopes").join(", "));
                    let lines = format!("{}{scopes}", line("name", &key.name, &name));
                    ("Change", lines, "If the key loses a scope, its requests in flight end.")
                }
            };
            Proposed {
                title: format!("{verb} the key {id}"),
                diff: format!(" key: {id}\n consumer: {}\n{lines}", key.consumer),
                consequence,
                remaining: match what {
                    "revoke" => CallerLimits::read(visit, &key.consumer, &id).await.credit_of_key(),
                    _ => Html::default(),
                },
                revision: Some(key.revision),
                path: "/keys",
                query: vec![("id", id)],
            }
        }
        "suspend" => {
            resource::get(visit, ReadAt::Cluster, "consumer", &name).await?;
            let lasts = span(visit.fields.number("lasts").unwrap_or_default());
            Proposed {
                title: format!("Suspend the consumer {name}"),
                diff: format!(" consumer: {name}\n+suspended for: {lasts}\n+reason: {}\n", visit.fields.get("reason")),
                consequence: "Every node rejects its requests with 429. This replaces an earlier suspension by hand.",
                remaining: Html::default(),
                revision: None,
                path: "/consumers",
                query: vec![("name", name)],
            }
        }
        "override" | "remove-override" | "grant" | "credit" => adjust::propose(visit).await?,
        "lift" => {
            let all = read(visit.admin.suspensions(ReadAt::Cluster).list(ListSuspensionsRequest {})).await?;
            let found = all.suspensions.iter().find(|one| one.id.to_string() == id);
            let one = found.ok_or_else(|| ApiFailure::not_found("such suspension any more"))?;
            let (by, consequence) = match one.rule.as_str() {
                "" => (one.by.as_str(), "This suspension ends on every node."),
                rule if one.shadow => {
                    (rule, "The rule is in shadow mode, so this only removes the caller from the list.")
                }
                rule => (rule, "This suspension ends on every node. The rule keeps counting."),
            };
            Proposed {
                title: format!("Lift the suspension of {}", one.caller),
                diff: format!(" {}: {}\n-suspended by: {by}\n+suspension lifted\n", one.kind, one.caller),
                consequence,
                remaining: remaining(visit, one, &all.suspensions).await,
                revision: None,
                path: "/suspensions",
                query: Vec::new(),
            }
        }
        _ => return Err(ApiFailure::not_found("such change")),
    })
}

/// What still rejects a caller without this suspension.
async fn remaining(visit: &Visit, lifted: &Suspension, all: &[Suspension]) -> Html {
    let (consumer, key) = match lifted.kind.as_str() {
        "consumer" => (lifted.caller.clone(), ""),
        "key" => {
            let key = read(visit.admin.keys(ReadAt::Here).show(ShowKeyRequest { id: lifted.caller.clone() })).await;
            (key.unwrap_or_default().consumer, lifted.caller.as_str())
        }
        _ if all.iter().any(|one| one.caller == lifted.caller && one.id != lifted.id && !one.shadow) => {
            return notice("warn", "Requests will still be rejected", &"The caller has another suspension.");
        }
        _ => return Html::default(),
    };
    CallerLimits::read(visit, &consumer, key).await.remaining(visit, |one| one.suspension == lifted.id)
}

/// Makes a confirmed change. If that fails, the page offers a way on.
pub(super) async fn make(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    match confirmed(visit).await {
        Err(failure) if failure.is_conflict => {
            let hint = "It has changed since you opened it, so nothing was done.".to_owned();
            let again = button("/change", &visit.fields.without(&["revision", "request", "issued"]), "Review it again");
            Err(ApiFailure { hint, ..failure }.on_page(|it| html!("{}<p>{}</p>", it.to_html(), again)))
        }
        Err(failure) if failure.status.is_client_error() && visit.fields.get("do") == "update-key" => {
            let request = ShowKeyRequest { id: visit.fields.get("id").to_owned() };
            let key = read(visit.admin.keys(ReadAt::Here).show(request)).await?;
            Err(failure.on_page(|failure| keys::edit_form(visit, &key, Some(failure))))
        }
        Err(failure) if failure.status.is_client_error() && visit.fields.get("do") == "suspend" => {
            Err(failure.on_page(|failure| consumers::suspend_form(visit, Some(failure))))
        }
        other => other,
    }
}

async fn confirmed(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let fields = &visit.fields;
    if fields.get("do") == "rollback" {
        return history::roll_back(visit).await;
    }
    let options = Some(visit.write_options());
    let (id, name) = (fields.get("id").to_owned(), fields.get("name").to_owned());
    let (title, back, made) = match fields.get("do") {
        what @ ("enable" | "disable") => {
            let request = SetConsumerEnabledRequest { write: options, name: name.clone(), enabled: what == "enable" };
            let made = write(visit.admin.resources(ReadAt::Cluster).set_consumer_enabled(request)).await;
            (
                format!("The consumer {name} is {what}d"),
                link("/consumers", &[("name", &name)], "Back to the consumer"),
                made,
            )
        }
        what @ ("revoke" | "pause" | "resume" | "update-key") => {
            let mut keys = visit.admin.keys(ReadAt::Cluster);
            let (state, made) = match what {
                "revoke" => ("revoked", write(keys.revoke(RevokeKeyRequest { write: options, id: id.clone() })).await),
                "pause" => ("paused", write(keys.pause(PauseKeyRequest { write: options, id: id.clone() })).await),
                "resume" => ("resumed", write(keys.resume(ResumeKeyRequest { write: options, id: id.clone() })).await),
                _ => {
                    let scopes = Some(ScopeList { names: items(visit, "scopes") });
                    let request = UpdateKeyRequest { write: options, id: id.clone(), name: Some(name), scopes };
                    ("changed", write(keys.update(request)).await)
                }
            };
            (format!("The key {id} is {state}"), link("/keys", &[("id", &id)], "Back to the key"), made)
        }
        what @ ("override" | "remove-override" | "grant" | "credit") => {
            let title = match what {
                "override" => "The override is set",
                "grant" => "The grant is recorded",
                "credit" => "The credit is granted",
                _ => "The override is removed",
            };
            let back = link("/limits", &[("name", &name), ("subject", fields.get("subject"))], "Back to the limit");
            match adjust::make(visit, options).await {
                Err(failure) => return adjust::correct(visit, failure).await,
                made => (title.to_owned(), back, made),
            }
        }
        "suspend" => {
            let request = AddSuspensionRequest {
                write: options,
                consumer: name.clone(),
                ip: String::new(),
                lasts_ms: fields.number("lasts").unwrap_or_default(),
                reason: fields.get("reason").to_owned(),
            };
            let made = write(visit.admin.suspensions(ReadAt::Cluster).add(request)).await;
            let back = link("/consumers", &[("name", &name)], "Back to the consumer");
            (format!("The consumer {name} is suspended"), back, made.map(|reply| reply.result.unwrap_or_default()))
        }
        "lift" => {
            let request = LiftSuspensionRequest { write: options, id: fields.number("id").unwrap_or_default() };
            let made = write(visit.admin.suspensions(ReadAt::Cluster).lift(request)).await;
            ("The suspension is lifted".to_owned(), link("/suspensions", &[], "Back to the suspensions"), made)
        }
        _ => return Err(ApiFailure::not_found("such change")),
    };
    let result = made?;
    Ok(PageContent::written(&visit.here, title, &result, html!("{}<p>{}</p>", done(visit, &result).await, back)))
}

/// Renders the result of a write.
pub(super) async fn done(visit: &Visit, result: &WriteResult) -> Html {
    let notices: Html = result.notices.iter().map(|text| html!("<p>{}</p>", text)).collect();
    let shown = html!("<p class=\"quiet\">As of {}.</p>", moment(visit.here.now_ms));
    html!("{}{}{}", outcome(result, visit.node_names().await), notices, shown)
}

/// Says whether a write is in force. Only the nodes that have not confirmed it are named.
fn outcome(result: &WriteResult, name: impl Fn(u64) -> String) -> Html {
    let others = || result.fence.iter().filter(|node| node.state != "applied");
    let names = list(&Vec::from_iter(others().map(|node| name(node.node))));
    let (kind, title) = if names.is_empty() {
        ("good", "Done on every node".to_owned())
    } else if others().all(|node| node.state == "expired") {
        ("good", "Done: it applies to every new request".to_owned())
    } else {
        let kind = if others().any(|node| node.is_pending()) { "bad" } else { "warn" };
        (kind, format!("Committed, but not yet confirmed by {names}"))
    };
    let states: Html = others().map(|node| html!("<p>{} {}.</p>", name(node.node), fence_state(&node.state))).collect();
    notice(
        kind,
        &title,
        &html!("Revision {}, in {} ms.{}", result.revision.to_string(), result.elapsed_ms.to_string(), states),
    )
}

fn fence_state(state: &str) -> &str {
    match state {
        "expired" => "did not respond, and admits no request until it has the change",
        "serving_isolated" => {
            "did not respond, and may still serve routes with when_isolated: serve without the change"
        }
        "pending" => "has not responded yet, and may still admit requests without the change",
        other => other,
    }
}

/// Generates the random request id that a form carries for its write.
pub(super) fn request_random() -> Result<String, ApiFailure> {
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random)
        .map_err(|_| ApiFailure::new(StatusCode::INTERNAL_SERVER_ERROR, "The random number generator failed", ""))?;
    Ok(hex::encode(random))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::FenceNode;

    #[test]
    fn a_write_is_done_on_every_node_only_if_each_has_confirmed_it() {
        for (state, title) in [
            ("applied", "Done on every node"),
            ("expired", "Done: it applies to every new request"),
            ("serving_isolated", "not yet confirmed by n2<"),
            ("pending", "not yet confirmed by n2<"),
        ] {
            let fence = [(1, "applied"), (2, state)].map(|(node, state)| FenceNode {
                node,
                state: state.to_owned(),
                ..FenceNode::default()
            });
            let result = WriteResult { fence: fence.into(), ..WriteResult::default() };
            let shown = outcome(&result, |id| format!("n{id}")).into_string();
            assert!(shown.contains(title) && !shown.contains("n1"), "{shown}");
            assert_eq!(shown.contains("<p>n2 "), state != "applied");
            let page = PageContent::written(&crate::LocalNode::default(), "Revoked", &result, html!("the new key"));
            let is_success = state != "pending";
            assert_eq!((page.status.is_success(), page.title.as_deref() == Some("Revoked")), (is_success, is_success));
            assert_eq!(page.content.into_string(), "the new key");
        }
    }
}
