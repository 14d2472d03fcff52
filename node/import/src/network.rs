//! Translates lists of client networks into policy conditions.

use std::net::IpAddr;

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
    let all: Option<Vec<String>> = networks.iter().map(one).collect();
    all.filter(|all| !all.is_empty()).map(|all| all.join(" || "))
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
