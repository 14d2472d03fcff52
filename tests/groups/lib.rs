//! Reads `groups.txt`, the table of the tests that `cargo test` leaves out. `.ci/groups.py` runs them.

/// The names and descriptions of the slow groups, which `.ci/run` runs before a change lands.
pub fn slow() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("groups.txt").lines().filter_map(|row| {
        let (name, rest) = row.split_once(' ')?;
        Some((name, rest.trim_start().strip_prefix(".ci/run ")?.trim_start()))
    })
}
