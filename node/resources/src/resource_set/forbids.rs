//! The outline of a route, from which the planner and the compiler tell whether a `forbid` binds it.

use crate::document::Route;
use machine::Name;
use policy::RouteOutline;

impl Route {
    /// What is known of all requests of the route.
    pub(crate) fn outline<'r>(&'r self, name: &'r Name) -> RouteOutline<'r> {
        let head = self.methods.contains(&http::Method::GET).then_some("HEAD");
        RouteOutline {
            name,
            attributes: &self.attributes,
            methods: self.methods.iter().map(http::Method::as_str).chain(head).collect(),
            path_prefixes: self.paths.iter().filter_map(|path| path.shape().split('{').next()).collect(),
            is_open: self.authenticate.is_open(),
        }
    }
}
