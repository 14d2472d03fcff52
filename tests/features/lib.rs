//! Has no code. Cargo selects features for the packages of one command, and compiles a dependency and all that uses it
//! again if they differ. As a default member, this crate gives `cargo run` the features of `cargo test --workspace`, so
//! the two share one build. `cargo install` and the packages name their programs, and get none of these features.
