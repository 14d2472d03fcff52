//! Puts the cause of a failed connection to a target into words, the same for a request and for the target's health.

use gateway::ConnectCause;
use resources::compile::HandshakeFailure;

/// The cause and the remedy, as sentences.
pub(super) fn in_words(cause: &ConnectCause, upstream: &str) -> (String, String) {
    let failure = match cause {
        ConnectCause::Handshake(failure) => failure,
        ConnectCause::Unresolved(name) => {
            let remedy = format!(
                "Correct the name in the upstream {upstream}, or its DNS records. The node's log has the resolver's error."
            );
            return (format!("The name {name} does not resolve."), remedy);
        }
    };
    let remedy = match &**failure {
        HandshakeFailure::UnknownCa { .. } => {
            format!("Have the server send its whole chain, or add `ca: PEM` to the upstream {upstream}.")
        }
        HandshakeFailure::OtherName { names, .. } if !names.is_empty() => {
            let is_plain =
                |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
            let name = names.iter().find(is_plain).map_or("NAME", String::as_str);
            format!(
                "Correct the target. If it is the right server, add `server_name: {name}` to the upstream {upstream}."
            )
        }
        HandshakeFailure::ClientRejected => {
            format!("Give the upstream {upstream} a valid `client_certificate` from a CA that the server trusts.")
        }
        other => sentence(other.remedy()),
    };
    (sentence(&failure.to_string()), remedy)
}

fn sentence(phrase: &str) -> String {
    let mut letters = phrase.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).chain(['.']).collect()
}
