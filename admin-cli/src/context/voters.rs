//! Keeps a context's voters and endpoints in step with the cluster's membership. Only those lists are rewritten, so the
//! rest of the file keeps its comments and layout.

use super::{CONTEXT_BYTES_MAX, mode};
use crate::client::{Voters, transport};
use crate::exit::Failure;
use crate::file;
use serde::Deserialize;
use std::cmp::Reverse;
use std::path::Path;
use toml::Spanned;
use zeroize::Zeroizing;

#[derive(Deserialize)]
struct MembershipLists {
    endpoints: Spanned<Vec<String>>,
    voters: Option<Spanned<Vec<String>>>,
    voter_addresses: Option<Spanned<Vec<String>>>,
}

/// Stores the voters' key fingerprints and addresses in a context file. Nodes of older releases send no addresses, and
/// the endpoints then stay as they are.
pub fn keep_voters(path: &Path, voters: &Voters, addresses: &[String]) -> Result<(), Failure> {
    let (text, name) = file::read_text(path, CONTEXT_BYTES_MAX)?;
    let text = Zeroizing::new(text);
    let new = updated(&text, voters, addresses)
        .map_err(|error| Failure::usage(format!("{name}: {}", error.message()), ""))?;
    if new == text { Ok(()) } else { file::replace(path, new.as_bytes(), mode(path)) }
}

fn updated(text: &str, voters: &Voters, addresses: &[String]) -> Result<Zeroizing<String>, toml::de::Error> {
    // A line inserted before a byte order mark would make the file invalid.
    let text = text.trim_start_matches('\u{feff}');
    let known: MembershipLists = toml::from_str(text)?;
    let mut lists: Vec<(_, _, Vec<String>)> = vec![("voters", known.voters, voters.iter().cloned().collect())];
    if !addresses.is_empty() {
        let before = known.voter_addresses.as_ref().map(|list| list.get_ref().as_slice()).unwrap_or_default();
        let endpoints = follow(known.endpoints.get_ref(), before, addresses);
        lists.push(("endpoints", Some(known.endpoints), endpoints));
        lists.push(("voter_addresses", known.voter_addresses, addresses.to_vec()));
    }
    // Edit from the end, so that the remaining positions stay valid.
    lists.sort_by_key(|(_, old, _)| Reverse(old.as_ref().map(|old| old.span().start)));
    let mut text = Zeroizing::new(text.to_owned());
    for (key, old, new) in lists {
        match old {
            Some(old) if *old.get_ref() == new => {}
            Some(old) => text.replace_range(old.span(), &toml::Value::from(new).to_string()),
            // Top-level keys must come before any TOML table.
            None => text.insert_str(0, &format!("{key} = {}\n", toml::Value::from(new))),
        }
    }
    Ok(text)
}

/// The endpoints after the voters' addresses have changed. Any other endpoint keeps its place: it may be a tunnel or a
/// load balancer, and the only way to reach the cluster from this machine.
fn follow(endpoints: &[String], before: &[String], now: &[String]) -> Vec<String> {
    let with_port = |endpoint: &String| transport::endpoint(endpoint).unwrap_or_default();
    let has_left = |address: String| before.contains(&address) && !now.contains(&address);
    let kept = endpoints.iter().filter(|endpoint| !has_left(with_port(endpoint)));
    let added = now.iter().filter(|address| endpoints.iter().all(|endpoint| with_port(endpoint) != **address));
    kept.chain(added).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(text: &str, addresses: &[&str]) -> String {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        updated(text, &Voters::from(["ab".to_owned()]), &addresses).unwrap().to_string()
    }

    fn endpoints(text: &str) -> Vec<String> {
        toml::from_str::<MembershipLists>(text).unwrap().endpoints.into_inner()
    }

    #[test]
    fn voters_come_and_go_and_other_endpoints_stay() {
        let grown =
            after("\u{feff}endpoints = [\r\n 'tunnel:1',\r\n 'n1'] # mine\r\n[later]\r\n", &["n1:7400", "n2:7400"]);
        assert_eq!(endpoints(&grown), ["tunnel:1", "n1", "n2:7400"]);
        let moved = after(&grown, &["n2:7400", "[::1]:7400"]);
        assert_eq!(endpoints(&moved), ["tunnel:1", "n2:7400", "[::1]:7400"]);
        assert!(moved.ends_with("] # mine\r\n[later]\r\n"), "{moved}");
        assert_eq!(after(&moved, &[]), moved, "an older node sends no addresses");
    }

    #[test]
    fn an_address_is_stored_as_text() {
        let address = "a\"]\nca = 'b:1";
        assert_eq!(endpoints(&after("endpoints = ['n:1']", &[address])), ["n:1", address]);
    }
}
