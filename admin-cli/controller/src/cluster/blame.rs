//! Finds what a rejected apply is about. A diagnostic about two resources may lie at the one of another owner, and name
//! the controller's resource only in its message.

use kubernetes::{GatewayTranslation, ObjectKey};
use quoratectl::unattended::Failure;
use std::collections::{BTreeMap, BTreeSet};

/// A resource's section and name.
pub type SectionAndName = (&'static str, String);

/// The objects at whose resources the diagnostics lie, each with the message.
pub fn at_fields(failure: &Failure, translation: &GatewayTranslation) -> BTreeMap<ObjectKey, String> {
    let culprit = |(field, message): (&str, &str)| Some((translation.source_of(field)?, message.to_owned()));
    diagnostics(failure).into_iter().filter_map(culprit).collect()
}

/// The objects whose resources the diagnostics mention. This is the last resort: a message may also quote an author's
/// text, or suggest a similar name.
pub fn in_messages(failure: &Failure, translation: &GatewayTranslation) -> BTreeMap<ObjectKey, String> {
    let culprit = |(field, message): (&str, &str)| {
        let (section, name) = named(field, message, translation.resources.keys())?;
        Some((translation.source_of(&format!("{section}.{name}"))?, message.to_owned()))
    };
    diagnostics(failure).into_iter().filter_map(culprit).collect()
}

/// Those of these resources that the cluster's diagnostics name.
pub fn resources<'a>(
    failure: &Failure,
    among: impl Iterator<Item = &'a SectionAndName> + Clone,
) -> BTreeSet<SectionAndName> {
    diagnostics(failure)
        .into_iter()
        .filter_map(|(field, message)| named(field, message, among.clone()))
        .cloned()
        .collect()
}

/// Each field with its message.
fn diagnostics(failure: &Failure) -> Vec<(&str, &str)> {
    match failure.places.as_slice() {
        [] => vec![("", failure.message.as_str())],
        places => places.iter().map(|place| (place.field.as_str(), place.message.as_str())).collect(),
    }
}

/// The longest name that occurs, since one name may be part of another. Among equal names, the kind that occurs too.
fn named<'a>(
    field: &str,
    message: &str,
    among: impl Iterator<Item = &'a SectionAndName>,
) -> Option<&'a SectionAndName> {
    let occurs = |text: &str| field.contains(text) || message.contains(text);
    let candidates = among.filter(|(_, name)| occurs(name));
    candidates.max_by_key(|(section, name)| (name.len(), occurs(section.trim_end_matches(['i', 'e', 's']))))
}
