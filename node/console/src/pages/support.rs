//! What the forms for support staff share. They sign up a customer, change a plan and create a key, each in one step and
//! without a resource file. `change.rs` revokes keys, and `adjust.rs` grants credit.

pub(super) mod new_key;
pub(super) mod plan;
pub(super) mod sign_up;

use super::{Visit, change::request_random};
use crate::{
    api::ApiFailure,
    html::{Html, html},
    parts::hidden,
};
use http::StatusCode;

/// A form that makes one write.
struct WriteForm {
    /// The path that it is posted to.
    action: &'static str,
    inputs: Html,
    /// The text of its button.
    submit: &'static str,
    /// The link that leaves it.
    cancel: Html,
}

impl WriteForm {
    /// Renders the form, below the failure of its last submission.
    fn render(&self, visit: &Visit, failure: Option<&ApiFailure>) -> Result<Html, ApiFailure> {
        // If the outcome is unknown, the next submission must be a retry. After a rejection it must not be, because the
        // cluster would repeat the rejection.
        let identity = match failure.filter(|failure| failure.status.is_server_error()) {
            Some(_) => ["request", "issued"].map(|field| hidden(field, visit.fields.get(field))),
            None => [hidden("request", &request_random()?), hidden("issued", &visit.here.now_ms.to_string())],
        };
        Ok(html!(
            "{}<section><form class=\"fields\" method=\"post\" action=\"{}\" autocomplete=\"off\">{}{}\
             <p class=\"actions\"><button class=\"primary\">{}</button>{}</p></form></section>",
            failure.map(ApiFailure::to_html),
            self.action,
            identity.into_iter().collect::<Html>(),
            self.inputs,
            self.submit,
            self.cancel
        ))
    }
}

/// The items of a field that separates them by commas.
pub(super) fn items(visit: &Visit, field: &str) -> Vec<String> {
    visit.fields.get(field).split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// A field with a line of help below it.
fn helped(field: &Html, help: &str) -> Html {
    html!("<div>{}<small>{}</small></div>", field, help)
}

fn invalid(title: &str, hint: &str) -> ApiFailure {
    ApiFailure::new(StatusCode::BAD_REQUEST, title, hint)
}
