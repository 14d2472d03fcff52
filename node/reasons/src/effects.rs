//! What the line of a remedy opens besides the request that it cures. `tests/admin/cures.rs` compares other requests
//! before and after each line, and fails if one gains something that the remedy does not name.

const OF_ISSUER: &str = "This holds for all tokens of the issuer, on every route.";

/// Each setting that changes who is admitted or what is passed on, with its effect.
const EFFECTS: &[(&str, &str)] = &[
    ("accept_teams", "The route then accepts every key, certificate and token of that team."),
    ("algorithms", OF_ISSUER),
    ("any_lifetime", OF_ISSUER),
    ("authenticate", "The route then identifies every caller that has such a credential."),
    ("bound_tokens", OF_ISSUER),
    ("certificates", "That certificate then identifies the consumer on every route."),
    ("clock_skew", "All tokens of the issuer are then also accepted that long after they expire."),
    ("cors", "Pages of that origin can then call the route and read its responses."),
    ("firewall", "These rules then check nothing on the route, for any caller."),
    (
        "forward_key",
        "The upstream then gets the keys and passwords of all callers of the route, and can use them on other routes.",
    ),
    ("hosts", "The route then serves all its callers there."),
    ("introspection", OF_ISSUER),
    ("limit_messages", "No WebSocket message on the route is then limited."),
    ("mcp", "All callers of that route can then call the tool."),
    ("method_override", "Every POST to the route can then name another method."),
    ("methods", "The route then serves this method to all its callers."),
    ("on_revoke", "No revocation then ends a request in flight on the route."),
    ("targets", "Every upstream of the team can then reach that network."),
];

/// The sentences that follow a line, each after a space. Several lines are separated by backticks.
#[must_use]
pub fn side_effects(line: &str) -> String {
    let settings = line.split('`').filter_map(|part| Some(part.split_once(':')?.0));
    let effects = settings.filter_map(|setting| EFFECTS.iter().find(|(known, _)| *known == setting));
    effects.flat_map(|(_, effect)| [" ", effect]).collect()
}

#[cfg(test)]
mod tests {
    use crate::{LineOwner, Reason, ReasonCure};

    /// Settings that say all that they do: an amount, or the value that becomes acceptable.
    const PLAIN: &str = "allow_in_path body_bytes_max burst ca connect_timeout connections_max cost idle_timeout mask \
        requests_max response_timeout";

    #[test]
    fn every_line_of_a_resource_names_its_side_effects_or_has_none() {
        for reason in Reason::ALL {
            let ReasonCure::Line(owner, line) = reason.cure() else { continue };
            let is_plain = PLAIN.split(' ').any(|setting| line.split(':').next() == Some(setting));
            assert_eq!(super::side_effects(line).is_empty(), is_plain || owner == LineOwner::Node, "{line}");
        }
    }
}
