//! Has no code. `cargo install` selects features for one program at a time, and compiles a dependency and all that uses it
//! again if they differ. Both programs depend on this crate, whose manifest has the features that only one of them needs.
//! `both_programs_share_their_compiled_dependencies` in `tests/tidy` names any that are missing.
