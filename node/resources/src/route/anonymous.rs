//! `anonymous_limits`, and the options that a route with anonymous callers or with credentials outside headers cannot
//! have.

use crate::{
    document::{Destination, Route},
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Fields, Path},
    tree::YamlNode,
};
use machine::Name;

pub(crate) const LIMITS: FieldSpec = FieldSpec::new(
    "anonymous_limits",
    Is::List(&Is::Name),
    "The limits of anonymous callers. Required if `limits` counts by the caller.",
)
.or("`limits`");

pub(super) fn serialize<S: serde::Serializer>(limits: &Option<Vec<Name>>, serializer: S) -> Result<S::Ok, S::Error> {
    crate::document::as_texts(limits.as_deref().unwrap_or_default(), serializer)
}

impl Route {
    /// The limits of a request without a caller.
    pub fn limits_without_caller(&self) -> &[Name] {
        self.anonymous_limits.as_deref().unwrap_or(&self.limits)
    }

    /// The limits that any request is charged to, each once.
    pub fn charged_limits(&self) -> impl Iterator<Item = &Name> {
        let others = self.anonymous_limits.iter().flatten().filter(|name| !self.limits.contains(name));
        self.limits.iter().chain(others)
    }
}

impl DocumentReader<'_> {
    /// Rejects options that could not work with the route's way to authenticate.
    pub(crate) fn check_callers(&mut self, route: &Route, fields: &Fields<'_>, node: &YamlNode, path: &Path<'_>) {
        let mut wrong = |key, message: &str| {
            self.wrong(fields.get(key).map_or(node.position, |node| node.position), &Path::Key(path, key), message);
        };
        let authenticate = &route.authenticate;
        if route.anonymous_limits.is_some() && !authenticate.admits_anonymous() {
            wrong("anonymous_limits", "has no effect: add anonymous to `authenticate`, or use `limits`");
        }
        if route.anonymous_limits.is_some() && authenticate.admits_anonymous() && !authenticate.identifies() {
            wrong("anonymous_limits", "every caller of this route is anonymous: use `limits`");
        }
        if matches!(route.destination, Destination::Exchange(_))
            && (authenticate.admits_anonymous() || authenticate.places().next().is_some())
        {
            wrong("authenticate", "an exchange needs a credential in its form: remove anonymous, query: and cookie:");
        }
        let Some(conditions) = &route.conditions else { return };
        if conditions.read_caller() && authenticate.may_lack_caller() {
            let message = "a condition on the caller needs a credential: remove none or anonymous from this route's \
                           `authenticate`, and serve other callers by a route without the condition";
            wrong("match", message);
        }
    }
}
