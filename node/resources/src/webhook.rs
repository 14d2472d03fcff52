//! The limits that need a webhook, which only a node's settings can name.

use super::{Diagnostic, ResourceFile, document::Resource};

/// A warning for each limit in the file that has `notify_at`, for a node without a webhook.
pub fn needing_limits(file: &ResourceFile) -> Vec<Diagnostic> {
    let message = "this node has no webhook, and a leader without one sends no notices: set key_notices.url and \
                   key_notices.secret_file on every node that may vote";
    let notifying = file
        .resources
        .iter()
        .filter(|(_, resource)| matches!(resource, Resource::Limit(limit) if !limit.plans.notify_at.is_empty()));
    notifying.map(|((kind, name), _)| file.place(*kind, name, "notify_at", None, message.to_owned())).collect()
}
