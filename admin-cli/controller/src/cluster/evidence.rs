//! Decides from the nodes' responses whether a translation is enforced. A node that has not responded is no evidence.

use kubernetes::Enforcement;
use proto::admin::{FenceNode, ListenerStatus};
use std::collections::{BTreeMap, BTreeSet};

/// Why a fence does not show that every node enforces its write. A node whose lease has `expired` serves nothing, but
/// one that is `serving_isolated` may serve the previous routes.
pub fn unconfirmed(fence: &[FenceNode]) -> Option<String> {
    if fence.is_empty() {
        return Some("No node has confirmed the configuration.".to_owned());
    }
    let silent = fence.iter().filter(|node| !["applied", "expired"].contains(&node.state.as_str()));
    waiting_for(silent.map(|node| node.name.as_str()).collect())
}

/// The enforcement of a fenced translation with these listeners.
pub fn of_listeners<'a>(names: impl Iterator<Item = &'a str>, reported: &[ListenerStatus]) -> Enforcement {
    let (mut closed_listeners, mut silent) = (BTreeMap::new(), BTreeSet::new());
    for name in names {
        let Some(listener) = reported.iter().find(|listener| listener.name == name) else {
            return Enforcement::Pending("The cluster does not report every listener.".to_owned());
        };
        match listener.nodes.iter().find(|node| node.state == "failed") {
            Some(node) => drop(closed_listeners.insert(name.to_owned(), format!("{}: {}", node.name, node.problem))),
            // A node that is `off` serves no clients at all.
            None => {
                let unknown = listener.nodes.iter().filter(|node| !["open", "off"].contains(&node.state.as_str()));
                silent.extend(unknown.map(|node| node.name.as_str()));
            }
        }
    }
    waiting_for(silent).map_or(Enforcement::Enforced { closed_listeners }, Enforcement::Pending)
}

fn waiting_for(nodes: BTreeSet<&str>) -> Option<String> {
    (!nodes.is_empty())
        .then(|| format!("Waiting for {} to confirm the configuration.", Vec::from_iter(nodes).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::NodeListener;

    #[test]
    fn only_nodes_that_enforce_a_write_or_serve_nothing_confirm_it() {
        let confirms = |state: &str| {
            let node = |state: &str| FenceNode { node: 1, state: state.to_owned(), name: "n".to_owned() };
            unconfirmed(&[node("applied"), node(state)]).is_none()
        };
        let states = ["applied", "expired", "serving_isolated", "pending", "of_a_later_release"];
        assert_eq!(states.map(confirms), [true, true, false, false, false]);
        assert!(unconfirmed(&[]).is_some());
    }

    #[test]
    fn a_listener_is_open_only_if_every_node_says_so() {
        let closed = |name: &str, state: &str| {
            let node = |state: &str| NodeListener { state: state.to_owned(), ..NodeListener::default() };
            let nodes = vec![node("open"), node(state)];
            let reported = [ListenerStatus { name: "a".to_owned(), nodes, ..ListenerStatus::default() }];
            match of_listeners([name].into_iter(), &reported) {
                Enforcement::Enforced { closed_listeners } => Some(closed_listeners.len()),
                Enforcement::Pending(_) => None,
            }
        };
        let states = ["open", "failed", "pending", "unreachable"];
        assert_eq!(states.map(|state| closed("a", state)), [Some(0), Some(1), None, None]);
        assert_eq!(closed("b", "open"), None);
    }
}
