//! Says how `errors` changes a rejection. An explanation still begins with the standard status and problem type.

use crate::problem::ProblemType;
use resources::compile::Compiled;

/// The text that follows the explanation of a rejection. Empty if the client gets the standard response.
pub(super) fn note(compiled: &Compiled, route: Option<usize>, problem: ProblemType) -> String {
    compiled.custom_error(route, problem.selector()).map_or_else(String::new, |custom| match custom.status {
        Some(status) => format!("; `errors` replaces the status with {}", status.as_u16()),
        None if custom.has_body() => "; `errors` replaces the body".to_owned(),
        None => "; `errors` sets headers".to_owned(),
    })
}
