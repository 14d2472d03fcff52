//! The grammar of `cors`.

use super::{DocumentReader, Path, TIMEOUT_MAX, grammar::method};
use crate::{
    document::{Cors, OriginPattern},
    tree::YamlNode,
};
use http::{HeaderName, Method};
use units::Span;

impl DocumentReader<'_> {
    /// `cors: { origins: ["https://app.example.com"], credentials: true }`, on a route with these methods.
    pub(super) fn cors(&mut self, node: &YamlNode, path: &Path<'_>, of_route: &[Method]) -> Option<Cors> {
        let known = ["origins", "methods", "headers", "expose", "credentials", "max_age"];
        let fields = self.fields(node, path, &known)?;
        let credentials = self.field(&fields, path, "credentials", Self::switch).unwrap_or_default();
        let origins = self.required(&fields, node, path, "origins", |reader, node, path| {
            let origins =
                reader.list(node, path, |reader, node, path| reader.parsed(node, path, OriginPattern::new))?;
            reader.reject_duplicates(node, path, &origins, |origin| format!("the origin {origin}"));
            if origins.is_empty() {
                reader.wrong(
                    node.position,
                    path,
                    "the list is empty: name an origin, or leave out cors to allow no cross-origin reads",
                );
            }
            if origins.contains(&OriginPattern::Any) {
                if origins.len() > 1 {
                    reader.wrong(node.position, path, "\"*\" must be the only entry: it allows every origin");
                }
                if credentials {
                    let message = "\"*\" with credentials would let any page act for its user, and browsers refuse it: \
                                   list the origins";
                    reader.wrong(node.position, path, message);
                }
            }
            Some(origins)
        });
        let methods = self.field(&fields, path, "methods", |reader, node, path| {
            reader.list(node, path, |reader, node, path| {
                reader.parsed(node, path, |text| {
                    let method = method(text)?;
                    if !of_route.is_empty() && !of_route.contains(&method) {
                        return Err(format!("the route does not take {method}"));
                    }
                    Ok(method)
                })
            })
        });
        self.reject_empty(&fields, path, "methods", "all methods of the route");
        self.reject_empty(&fields, path, "headers", "all headers");
        Some(Cors {
            origins: origins?,
            methods: methods.unwrap_or_default(),
            headers: self.field(&fields, path, "headers", Self::names_of_headers).unwrap_or_default(),
            expose: self.field(&fields, path, "expose", Self::names_of_headers).unwrap_or_default(),
            credentials,
            max_age: self.field(&fields, path, "max_age", |reader, node, path| {
                reader.span(node, path, Span::default(), TIMEOUT_MAX)
            }),
        })
    }

    fn names_of_headers(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<HeaderName>> {
        let list = self.list(node, path, |reader, node, path| {
            reader.parsed(node, path, |text| match text.parse::<HeaderName>() {
                // Browsers treat `*` literally in requests with credentials, and it never covers `Authorization`.
                Ok(_) if text == "*" => Err("name the headers".to_owned()),
                Ok(name) => Ok(name),
                Err(_) => Err(format!("{text:?} is not the name of a header")),
            })
        })?;
        self.reject_duplicates(node, path, &list, |name| format!("the header {name:?}"));
        Some(list)
    }
}
