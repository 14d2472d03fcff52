//! The policies page: the Cedar policies that authorize requests.

use super::{PageContent, Visit, resource};
use crate::api::ApiFailure;

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("name") {
        "" => Ok(resource::list(visit, "policy").await?.into()),
        name => Ok(PageContent::titled(format!("Policy {name}"), resource::one(visit, "policy", name).await?)),
    }
}
