//! The limits and suspension rules that need a webhook, which only a node's settings can name.

use super::{Diagnostic, ResourceFile, document::Resource};

/// A warning for each resource in the file that sends notices, for a node without a webhook.
pub fn needing_resources(file: &ResourceFile) -> Vec<Diagnostic> {
    let message = "this node has no webhook, and a leader without one sends no notices: set key_notices.url and \
                   key_notices.secret_file on every node that may vote";
    let notifying = file.resources.iter().filter_map(|(id, resource)| match resource {
        Resource::Limit(limit) if !limit.plans.notify_at.is_empty() => Some((id, "notify_at")),
        Resource::Suspension(rule) if rule.notify => Some((id, "notify")),
        _ => None,
    });
    notifying.map(|((kind, name), field)| file.place(*kind, name, field, None, message.to_owned())).collect()
}
