//! `method_override`: whether a route serves a `POST` that names its real method in a header.

use crate::{
    field::{FieldShape as Is, FieldSpec},
    route::CompiledRoute,
};

pub(super) const FIELD: FieldSpec = FieldSpec::new(
    "method_override",
    Is::Switch,
    "Whether a `POST` may name its real method in `X-HTTP-Method-Override`. Otherwise it gets 400.",
)
.or("`false`");

impl CompiledRoute {
    /// Whether the route has `method_override`.
    pub fn takes_method_override(&self) -> bool {
        self.source.1.method_override
    }

    /// Whether the route's `methods` have this one.
    #[must_use]
    pub fn lists_method(&self, method: &http::Method) -> bool {
        self.source.1.methods.contains(method)
    }
}
