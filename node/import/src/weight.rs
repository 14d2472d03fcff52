//! Writes the targets of an upstream, and scales their weights. Other gateways allow up to 65,535, Quorate up to 100.

use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The largest weight of a target.
const WEIGHT_MAX: u64 = 100;

/// A server of an upstream in the old gateway.
pub struct WeightedServer {
    pub url: String,
    pub weight: u64,
    /// Whether it got requests only while the others failed.
    pub is_backup: bool,
}

/// The fields `targets` and `backup_targets`. Backups become targets if there are no others.
pub fn target_fields(servers: &[WeightedServer]) -> Map<String, Value> {
    let (mut backups, mut targets): (Vec<_>, Vec<_>) = servers.iter().partition(|server| server.is_backup);
    if targets.is_empty() {
        targets.append(&mut backups);
    }
    let urls: BTreeSet<&str> = targets.iter().map(|server| server.url.as_str()).collect();
    backups.retain(|server| !urls.contains(server.url.as_str()));
    let mut fields = Map::from_iter([("targets".to_owned(), listed(&targets))]);
    fields.extend((!backups.is_empty()).then(|| ("backup_targets".to_owned(), listed(&backups))));
    fields
}

fn listed(servers: &[&WeightedServer]) -> Value {
    let weights = scaled(&servers.iter().map(|server| server.weight).collect::<Vec<_>>());
    let each = servers.iter().map(|server| &server.url).zip(weights);
    each.map(|(url, weight)| if weight == 1 { json!(url) } else { json!({ "url": url, "weight": weight }) }).collect()
}

/// Scales weights to integers from 1 to 100, keeping their proportions as closely as possible.
pub fn scaled(weights: &[u64]) -> Vec<u64> {
    let divisor = weights.iter().copied().fold(0, greatest_common_divisor).max(1);
    let largest = weights.iter().copied().max().unwrap_or(1).max(1);
    weights
        .iter()
        .map(|weight| {
            let exact = weight / divisor;
            if largest / divisor <= WEIGHT_MAX {
                exact.max(1)
            } else {
                let share = u128::from(*weight) * u128::from(WEIGHT_MAX) / u128::from(largest);
                u64::try_from(share).unwrap_or(WEIGHT_MAX).max(1)
            }
        })
        .collect()
}

const fn greatest_common_divisor(one: u64, other: u64) -> u64 {
    let (mut one, mut other) = (one, other);
    while other > 0 {
        (one, other) = (other, one % other);
    }
    one
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaling_preserves_proportions() {
        assert_eq!(scaled(&[100, 100]), [1, 1]);
        assert_eq!(scaled(&[90, 10]), [9, 1]);
        assert_eq!(scaled(&[99, 1]), [99, 1]);
        assert_eq!(scaled(&[65_535, 1]), [100, 1]);
        assert_eq!(scaled(&[1_000, 501]), [100, 50]);
        assert_eq!(scaled(&[0, 0]), [1, 1]);
        assert_eq!(scaled(&[u64::MAX, 7]), [100, 1]);
        assert!(scaled(&[]).is_empty());
    }
}
