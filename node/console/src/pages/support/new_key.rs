//! The form that creates an API key. The secret appears only in the response to the form, which no cache may store. The
//! console keeps no copy of it.

use super::items;
use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::html,
    pages::{PageContent, Visit, change::done, form::PageForm, limits::access_warning},
    parts::{button, facts, link, moment, notice, still},
};
use aws_lc_rs::digest::{SHA256, digest};
use proto::admin::{CreateKeyReply, CreateKeyRequest, KeyInfo, ShowKeyRequest, WriteOptions};

pub(in crate::pages) const PATH: &str = "/keys/new";
/// How long a key can be valid, in milliseconds.
const LIVES: [(&str, &str); 5] = [
    ("0", "never"),
    ("604800000", "in 7 days"),
    ("2592000000", "in 30 days"),
    ("7776000000", "in 90 days"),
    ("31536000000", "in 365 days"),
];

pub(in crate::pages) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    if !visit.is_form {
        return form(visit, None);
    }
    submit(visit).await.or_else(|failure| form(visit, Some(&failure)))
}

fn form(visit: &Visit, failure: Option<&ApiFailure>) -> Result<PageContent, ApiFailure> {
    let form = PageForm::new(visit)
        .text("Consumer", "consumer", "its exact name")
        .text("Name of the key", "name", "such as production")
        .help("Optional. It tells the consumer's keys apart.")
        .choice("Expires", "life", &LIVES)
        .text("Scopes", "scopes", "such as read, write")
        .help("Optional, separated by commas. Policies can require them.");
    let cancel = link("/keys", &[("consumer", visit.fields.get("consumer"))], "Cancel");
    Ok(PageContent::from(form.write("Create the key", &cancel, failure)?).failed(failure))
}

async fn submit(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let (consumer, name) = (visit.fields.get("consumer"), visit.fields.get("name"));
    if consumer.is_empty() {
        return Err(ApiFailure::invalid("consumer", "The consumer is missing", "Enter its name."));
    }
    let ttl_ms = visit.fields.number("life").ok_or_else(|| ApiFailure::invalid("life", "Choose an expiry", ""))?;
    // A form that is sent again for another consumer or name must not be a retry, which would replace the first secret.
    let mut options = visit.write_options();
    let identity = [options.request_random.as_slice(), consumer.as_bytes(), b"/", name.as_bytes()].concat();
    options.request_random =
        digest(&SHA256, &identity).as_ref().iter().take(options.request_random.len()).copied().collect();
    if let Some(key) = created_already(visit, options.clone()).await? {
        return Ok(repeated(&key));
    }
    let request = CreateKeyRequest {
        write: Some(options),
        consumer: consumer.to_owned(),
        name: name.to_owned(),
        scopes: items(visit, "scopes"),
        ttl_ms,
        ..CreateKeyRequest::default()
    };
    let reply = write(visit.admin.keys(ReadAt::Cluster).create(request)).await;
    let reply = reply.map_err(|it| if it.status == http::StatusCode::NOT_FOUND { it.at("consumer") } else { it })?;
    Ok(created(visit, reply).await)
}

/// The key that an earlier submission of this form has created.
///
/// INVARIANT: a form whose key exists is not passed on. The service would take it for the retry of a lost response, and
/// replace a secret that the customer may have already. Watched by `a_form_that_is_sent_twice_acts_once`.
async fn created_already(visit: &Visit, options: WriteOptions) -> Result<Option<KeyInfo>, ApiFailure> {
    let Some(id) = visit.console.host.created_key_id(options) else { return Ok(None) };
    match read(visit.admin.keys(ReadAt::Cluster).show(ShowKeyRequest { id })).await {
        Err(failure) if failure.status == http::StatusCode::NOT_FOUND => Ok(None),
        key => key.map(Some),
    }
}

async fn created(visit: &Visit, reply: CreateKeyReply) -> PageContent {
    let about = facts(&[
        ("Id", link("/keys", &[("id", &reply.id)], &reply.id)),
        ("Consumer", link("/consumers", &[("name", &reply.consumer)], &reply.consumer)),
        ("Expires", if reply.expires_at_ms == 0 { html!("never") } else { moment(reply.expires_at_ms) }),
    ]);
    let secret = html!(
        "{}<pre class=\"secret\" tabindex=\"0\">{}</pre>\
         <p class=\"actions next\"><button id=\"copy\" class=\"primary\" aria-live=\"polite\" hidden>Copy the key</button></p>{}",
        notice("warn", "Copy the key now", &"It is shown only once. The cluster keeps only its hash."),
        reply.key,
        about
    );
    let result = reply.result.unwrap_or_default();
    let done = done(visit, &result).await;
    let warning = access_warning(visit, &reply.consumer).await;
    let content = html!("{}{}{}", warning, still("secret", "The new key", &secret), done);
    PageContent::written(&visit.here, format!("{} has a new key", reply.consumer), &result, content)
}

fn repeated(key: &KeyInfo) -> PageContent {
    let text = html!(
        "This form has created the key {} already, so nothing was done. Its secret cannot be shown again. \
         If you do not have it, revoke the key and create another.<p class=\"actions\">{}{}</p>",
        link("/keys", &[("id", &key.id)], &key.id),
        button("/change", &[("do", "revoke"), ("id", &key.id)], "Revoke…"),
        button(PATH, &[("consumer", &key.consumer)], "Create another key…")
    );
    PageContent::titled("The key exists already", notice("idle", &format!("{} has this key", key.consumer), &text))
}
