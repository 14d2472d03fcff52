//! What is not taken over yet, although Quorate does it or is about to. Every product asks here, so that the same thing is said
//! of all of them.
//!
//! When the import writes one of them, remove its variant: the compiler then names the places that read it, and each has at hand what the
//! new field of [`crate::draft::RouteDraft`] wants.

/// Something that other gateways do, and that has to be written by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsupportedFeature {
    /// Keeping answers.
    Cache,
    /// User names and passwords.
    BasicAuthentication,
}

impl UnsupportedFeature {
    /// What is said of it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cache => "stored answers are not taken over: write `cache` for the route",
            Self::BasicAuthentication => {
                "user names and passwords are not taken over: write `authenticate: [basic]`, and create them with `quoratectl keys create --basic-user`"
            }
        }
    }
}
