//! The policies page: the Cedar policies that authorize requests.

use super::{PageContent, Visit, resource};
use crate::{api::ApiFailure, html::html, parts::link};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("name") {
        "" => Ok(resource::list(visit, "policy").await?.into()),
        name => {
            let history = link("/history", &[("kind", "policy"), ("name", name)], "History of this policy");
            let content = html!("{}<p>{}</p>", resource::one(visit, "policy", name).await?, history);
            Ok(PageContent::titled(format!("Policy {name}"), content))
        }
    }
}
