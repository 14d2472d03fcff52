//! Chooses between the custom errors of a route and those of the defaults.

use super::Compiled;
use crate::document::CustomError;
use http::StatusCode;

impl Compiled {
    /// The custom response for a problem type and its standard status. `route` is an index into [`Compiled::routes`],
    /// or `None` for a request that was rejected without a route.
    pub fn custom_error(&self, route: Option<usize>, problem: &str, status: StatusCode) -> Option<&CustomError> {
        let own = route.and_then(|route| self.routes.get(route)?.source.1.errors.find(problem, status));
        own.or_else(|| self.defaults.as_ref()?.errors.find(problem, status))
    }
}
