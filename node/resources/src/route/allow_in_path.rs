//! `allow_in_path`: the ambiguous syntax that a route accepts. The crate `access` checks each reading of such a path.

use crate::{
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use std::ops::BitOr;
use strict_http::path::ambiguity::Ambiguities;

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "allow_in_path",
    Is::List(&Is::Choice(&["encoded-slash", "semicolon", "empty-segment", "encoded-backslash", "encoded-percent"])),
    "Allows `%2F`, `;`, `//`, `%5C` or `%25` before two hexadecimal digits, which upstreams interpret differently.",
)
.stored_as("paths_may_hold");

impl DocumentReader<'_> {
    pub(super) fn ambiguities(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Ambiguities> {
        let list =
            self.list(node, path, |reader, node, path| reader.one_of(node, path, Ambiguities::NAMED.as_slice()))?;
        Some(list.into_iter().fold(Ambiguities::default(), BitOr::bitor))
    }
}
