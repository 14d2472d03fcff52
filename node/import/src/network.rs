//! Translates lists of client networks into policy conditions.

use std::net::IpAddr;

/// Maximum operands in one chain of `||`. Each counts against the 64 levels that a policy may have.
const CHAIN_MAX: usize = 12;

/// The condition that a client is on the first list, if that has entries, and not on the second. `None` if both are
/// empty, or an entry is not a network.
pub fn admitted(allowed: &[String], denied: &[String]) -> Option<String> {
    match (allowed.is_empty(), denied.is_empty()) {
        (_, true) => in_any(allowed),
        (true, false) => Some(format!("!({})", in_any(denied)?)),
        (false, false) => Some(format!("({}) && !({})", in_any(allowed)?, in_any(denied)?)),
    }
}

/// Joins one `context.client.isInRange(ip("10.0.0.0/8"))` per network with `||`. `None` if the list is empty or an
/// entry is not a network.
pub fn in_any(networks: &[String]) -> Option<String> {
    let one = |network: &String| {
        let (address, length) = network.split_once('/').unwrap_or((network, ""));
        let address: IpAddr = address.parse().ok()?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let length =
            if length.is_empty() { bits } else { length.parse::<u8>().ok().filter(|length| *length <= bits)? };
        Some(format!("context.client.isInRange(ip(\"{address}/{length}\"))"))
    };
    let mut all: Vec<String> = networks.iter().map(one).collect::<Option<_>>()?;
    while all.len() > CHAIN_MAX {
        all = all.chunks(CHAIN_MAX).map(|chain| format!("({})", chain.join(" || "))).collect();
    }
    (!all.is_empty()).then(|| all.join(" || "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_become_conditions() {
        let of = |list: &[&str]| in_any(&list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(
            of(&["10.0.0.0/8", "::1"]).unwrap(),
            r#"context.client.isInRange(ip("10.0.0.0/8")) || context.client.isInRange(ip("::1/128"))"#
        );
        for wrong in ["", "10.0.0.0/33", "unix:", "10.0.0.1-9", "a\") || true"] {
            assert_eq!(of(&[wrong]), None, "{wrong}");
        }
        assert_eq!(of(&[]), None);
    }
}
