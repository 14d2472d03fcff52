//! Request paths. Each is either rejected or normalized to its canonical form.

/// Runs one path.
pub fn run(bytes: &[u8]) {
    quorate::fuzzing::path(bytes);
}

/// Mutation dictionary for paths.
pub const WORDS: &[&str] =
    &["/", "//", "/.", "/..", "%2e", "%2F", "%5c", "%25", "%40", "%c3%bc", "%c0%af", "%3B", ";", "+", "|", "\\", "@"];
