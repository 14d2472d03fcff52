//! Chooses between the custom errors of a route and those of the defaults.

use super::Compiled;
use crate::document::{CustomError, ErrorSelector};

impl Compiled {
    /// The custom response for a rejection. `route` is an index into [`Compiled::routes`], or `None` for a request that
    /// was rejected without a route.
    pub fn custom_error(&self, route: Option<usize>, selector: ErrorSelector) -> Option<&CustomError> {
        let own = route.and_then(|route| self.routes.get(route)?.source.1.errors.find(selector));
        own.or_else(|| self.defaults.as_ref()?.errors.find(selector))
    }
}
