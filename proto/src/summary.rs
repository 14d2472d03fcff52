//! Looks up the parts of a resource's summary, for programs that show resources and must not interpret their documents.

use crate::admin::{ResourceInfo, ResourceSummary};
use std::sync::LazyLock;

impl ResourceInfo {
    /// The summary. It is empty unless the request had `effective`.
    #[must_use]
    pub fn shown(&self) -> &ResourceSummary {
        static EMPTY: LazyLock<ResourceSummary> = LazyLock::new(ResourceSummary::default);
        self.summary.as_ref().unwrap_or_else(|| LazyLock::force(&EMPTY))
    }

    /// The items of a field. Empty if the resource does not have it.
    #[must_use]
    pub fn items(&self, field: &str) -> &[String] {
        let found = self.shown().fields.iter().find(|shown| shown.name == field);
        found.map(|shown| shown.items.as_slice()).unwrap_or_default()
    }

    /// The items of a field, separated by commas.
    #[must_use]
    pub fn field(&self, field: &str) -> String {
        self.items(field).join(", ")
    }
}
