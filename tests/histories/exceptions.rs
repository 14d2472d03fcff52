//! Where a law does not hold. Each row quotes the sentence of the manual that allows it.

/// A page of the manual, and its words.
pub type Exception = (&'static str, &'static str);

macro_rules! exceptions {
    ($($name:ident: $page:literal $words:literal,)+) => {
        $(pub const $name: Exception = ($page, $words);)+
        pub const ALL: &[Exception] = &[$($name),+];
    };
}

exceptions! {
    // Model
    LATE_USE: "guarantees.md" "`used` and `estimated` are exact 10 s after the last request has ended.",
    // Preview
    IDLE_ROUTE: "gitops.md" "Removes a method of `authenticate`, or a key header, from a busy route",
    VIEWER: "admin-api.md" "A viewer may call `resources/apply` with `dry_run`.",
    TOKENS: "resources.md" "as if each had a key",
    PATHS: "gitops.md" "Leaves requests of a busy route without a route",
    TEAM: "gitops.md" "A team's operator sees only the names of the team's own routes and consumers.",
    // Retry
    OBJECT_GONE: "rules/tools.md" "an `apply`, a rollback, a deletion or a member change | The retry gets the outcome",
    NEW_SECRET: "rules/tools.md" "`keys/create` | The retry returns a new secret for the same key, and ends the first secret",
    LOST_SECRET: "rules/tools.md" "changes nothing and gets 409 (`unknown_secret`)",
    // Undo
    OWN_PART: "teams.md" "Reads and rolls back the changes of its resources.",
    KEYS: "history.md" "A deleted consumer returns without keys.",
    DISABLED: "history.md" "A consumer that was disabled when it was deleted, by this revision or a later one, is not created again",
    SUSPENSION: "suspensions.md" "A suspension ends when its consumer is deleted.",
    ERASED: "leaving.md" "A rollback to such a version creates the consumer without them.",
    // Restore
    LOST: "recover.md" "Other changes are not taken over, because the restore may be meant to undo them. The command lists them",
}

#[test]
fn the_manual_has_every_exception() {
    for (page, words) in ALL {
        let text = std::fs::read_to_string(format!("{}/../docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(words), "{page} no longer says: {words}");
    }
}
