//! What the gateway knows about a failure beyond its reason. A clue holds no text of the request.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use strict_http::path::{PathError, ambiguity::Ambiguities};

/// The exact cause of a failure, or the value of the setting that would have avoided it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureClue {
    /// No route can allow the path.
    InvalidPath(PathError),
    /// The route needs this `allow_in_path`.
    PathSyntax(PathError, Ambiguities),
    /// Another reading of the path matches a route that may lack this `allow_in_path`.
    PathOfOtherRoute(Ambiguities),
    /// The request is a CORS preflight, and its route has no `cors`.
    Preflight,
    /// `Authorization` has a user name and a password, and the route takes none.
    ForeignPassword,
    /// `Authorization` has a token or a signature that is not the gateway's.
    ForeignAuthorization,
    /// The gateway has removed the key, which the request's signature covers.
    SignedKey,
    /// The gateway has removed another header that the signature covers.
    SignedHeader,
    /// A gRPC call was forwarded over HTTP/1.1.
    GrpcOverHttp1,
    /// The target did not complete the HTTP/2 handshake.
    NoHttp2,
    /// A 429 counted by the address of a peer that names another client, but is no trusted proxy.
    UnlistedProxy,
    /// A `body_bytes_max` of this many MiB is likely to be enough.
    Mebibytes(u32),
    /// A timeout of this many seconds is likely to be enough.
    Seconds(u32),
    /// The reason's usual setting would not help.
    Incurable,
}

impl FailureClue {
    /// The clue for a timeout that has expired: four times as long, from a minute up to the maximum of a day.
    pub(crate) fn after(timeout: Duration) -> Self {
        match u32::try_from(timeout.as_secs()) {
            Ok(seconds @ ..86_400) => Self::Seconds((seconds * 4).clamp(60, 86_400)),
            _ => Self::Incurable,
        }
    }
}
