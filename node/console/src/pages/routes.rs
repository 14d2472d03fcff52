//! The routes page.

use super::{PageContent, Visit, resource};
use crate::api::ApiFailure;

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("name") {
        "" => Ok(resource::list(visit, "route").await?.into()),
        name => Ok(PageContent::titled(format!("Route {name}"), resource::one(visit, "route", name).await?)),
    }
}
