//! Says how `errors` changes a rejection. An explanation still begins with the standard status and problem type.

use crate::problem::ProblemType;
use resources::compile::Compiled;

/// The text that follows the explanation of a rejection. Empty if the client gets the standard response.
pub(super) fn note(compiled: &Compiled, route: Option<usize>, problem: ProblemType) -> String {
    problem.custom_error(compiled, route).map_or_else(String::new, |custom| match custom.status {
        Some(status) => format!("; `errors` replaces the status with {}", status.as_u16()),
        None => "; `errors` replaces the body".to_owned(),
    })
}
