//! The tables of `keys list`.

use super::KeyData;
use crate::render::{Block, Tone};
use std::cmp::Reverse;

/// For a pipe: one table in the cluster's order. Scripts rely on its columns.
pub(super) fn by_id(keys: &[KeyData]) -> Vec<Block> {
    let row = |key: &KeyData| {
        let times = [or(&key.created_at, "-"), or(&key.expires_at, "never"), or(&key.last_used_on, "-")];
        first_cells(key).chain([key.scopes.join(",")]).chain(times).collect()
    };
    let columns = vec!["ID", "CONSUMER", "STATE", "NAME", "SCOPES", "CREATED", "EXPIRES", "LAST USED"];
    vec![Block::Table(columns, keys.iter().map(row).collect(), "no keys")]
}

/// For a terminal: the keys that are no longer valid, in the order in which they ended, and then the valid ones by
/// consumer, newest first. The valid ones come last, so that they stay on the screen.
pub(super) fn by_state(keys: &[KeyData]) -> Vec<Block> {
    let (mut ended, mut valid): (Vec<&KeyData>, Vec<&KeyData>) =
        keys.iter().partition(|key| ["revoked", "expired"].contains(&key.state.as_str()));
    ended.sort_by_key(|&key| ended_at(key));
    valid.sort_by_key(|&key| (&key.consumer, Reverse(&key.created_at)));
    let ended_row =
        |key: &&KeyData| first_cells(key).chain([day(ended_at(key), "-"), or(&key.last_used_on, "-")]).collect();
    let valid_row = |key: &&KeyData| {
        let days = [day(&key.created_at, "-"), day(&key.expires_at, "never"), or(&key.last_used_on, "-")];
        first_cells(key).chain([key.scopes.join(",")]).chain(days).collect()
    };
    let title = |what: &str, count: usize| Block::Lines(vec![(Tone::Heading, format!("{what}: {count}"))]);
    let mut blocks = Vec::new();
    if !ended.is_empty() {
        let columns = vec!["ID", "CONSUMER", "STATE", "NAME", "SINCE", "LAST USED"];
        blocks.push(title("Revoked or expired", ended.len()));
        blocks.push(Block::Table(columns, ended.iter().map(ended_row).collect(), ""));
        if valid.is_empty() {
            return blocks;
        }
        blocks.push(title("Valid", valid.len()));
    }
    let columns = vec!["ID", "CONSUMER", "STATE", "NAME", "SCOPES", "CREATED", "EXPIRES", "LAST USED"];
    blocks.push(Block::Table(columns, valid.iter().map(valid_row).collect(), "no keys"));
    blocks
}

fn first_cells(key: &KeyData) -> impl Iterator<Item = String> {
    [&key.id, &key.consumer, &key.state, &key.name].into_iter().cloned()
}

fn ended_at(key: &KeyData) -> &Option<String> {
    if key.revoked_at.is_some() { &key.revoked_at } else { &key.expires_at }
}

fn or(time: &Option<String>, without: &str) -> String {
    time.as_deref().unwrap_or(without).to_owned()
}

/// The date alone, to save room. `keys show` has the time.
fn day(time: &Option<String>, without: &str) -> String {
    time.as_deref().and_then(|time| time.split('T').next()).unwrap_or(without).to_owned()
}
