//! The reason codes of rejections and failures. Code can name only a reason that `table.rs` declares, and
//! `docs/reasons.md` and `quoratectl requests show` take their words from there.

use std::fmt;

/// Declares [`Reason`] and its descriptions.
macro_rules! reasons {
    ($($section:literal { $($name:ident: $code:literal, $status:literal, $cure:expr, $cause:literal, $remedy:literal;)+ })+) => {
        /// Why a request, a connection or a health check failed. Only operators see it.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Reason {
            $($(#[doc = concat!("`", $code, "`")] $name,)+)+
        }

        impl Reason {
            /// All reasons, in the order of the manual.
            pub const ALL: &[Self] = &[$($(Self::$name,)+)+];

            /// The code in logs and metrics. A few reasons share one.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self {
                    $($(Self::$name => $code,)+)+
                }
            }

            /// Whether a setting cures it.
            #[must_use]
            pub const fn cure(self) -> crate::ReasonCure {
                match self {
                    $($(Self::$name => $cure,)+)+
                }
            }

            /// What the manual says about it.
            #[must_use]
            pub const fn description(self) -> crate::ReasonDescription {
                match self {
                    $($(Self::$name => {
                        crate::ReasonDescription { section: $section, status: $status, cause: $cause, remedy: $remedy }
                    })+)+
                }
            }
        }
    };
}

mod effects;
mod table;

pub use effects::side_effects;
pub use table::Reason;

/// Whether a setting cures a reason. Every row of the table must say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReasonCure {
    /// The client, the upstream, a command or another resource must change, as the remedy says.
    NoSetting,
    /// The remedy names a setting. It has no general line, because no request is recorded, or because one request cannot
    /// show whether the line is safe or enough.
    Judgement,
    /// A printed command cures it for the request's subject alone. `tests/admin/cures.rs` runs each command.
    Command,
    /// This line cures it. Words in capitals stand for values. `tests/admin/cures.rs` applies each line.
    Line(LineOwner, &'static str),
}

/// Where a line belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineOwner {
    /// The request's route.
    Route,
    /// A route that has not matched the request.
    OtherRoute,
    /// The upstream that the request was sent to.
    Upstream,
    /// The issuer of its token.
    Issuer,
    /// Its caller's consumer.
    Consumer,
    /// The limit that rejected it.
    Limit,
    /// The team that owns its upstream.
    Team,
    /// The section `[gateway]` of each node's settings.
    Node,
}

/// The manual's words about a reason, in Markdown.
#[derive(Clone, Copy, Debug)]
pub struct ReasonDescription {
    /// The heading under which it is listed.
    pub section: &'static str,
    /// The statuses that a client may get, separated by commas. A dash stands for no error response.
    pub status: &'static str,
    /// What has happened.
    pub cause: &'static str,
    /// What to do.
    pub remedy: &'static str,
}

impl Reason {
    /// The reason for a code that a node has reported. `status` decides between reasons that share the code. `None` for
    /// a code of a newer release.
    #[must_use]
    pub fn find(code: &str, status: Option<u32>) -> Option<Self> {
        let mut sharing = Self::ALL.iter().copied().filter(|reason| reason.code() == code);
        let status = status.map(|status| status.to_string());
        let has_status =
            |reason: &Self| reason.description().status.split(", ").any(|one| Some(one) == status.as_deref());
        sharing.clone().find(has_status).or_else(|| sharing.next())
    }

    /// Whether an upstream's response was broken, or could not pass the route's filters.
    #[must_use]
    pub fn is_of_response(self) -> bool {
        self.description().section == "Upstream responses"
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.code(), f)
    }
}

impl PartialEq<&str> for Reason {
    fn eq(&self, code: &&str) -> bool {
        self.code() == *code
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_tells_reasons_with_one_code_apart() {
        assert_eq!(Reason::find("no-credential", Some(401)), Some(Reason::NoCredential));
        assert_eq!(Reason::find("no-credential", Some(503)), Some(Reason::NoUpstreamCredential));
        assert_eq!(Reason::find("memory", None), Some(Reason::Memory));
        assert_eq!(Reason::find("of-a-newer-release", Some(503)), None);
    }

    #[test]
    fn every_reason_has_a_cause_and_a_remedy_in_sentences() {
        for reason in Reason::ALL {
            let ReasonDescription { cause, remedy, .. } = reason.description();
            assert!(
                cause.ends_with('.') && remedy.ends_with('.') && !format!("{cause}{remedy}").contains('|'),
                "{reason}"
            );
        }
    }
}
