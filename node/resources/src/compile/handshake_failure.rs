//! Why a TLS handshake with an upstream or an outside server failed, in words for operators. rustls gives dates in Unix
//! seconds, and names no issuer. Names come from a certificate that was not accepted, so they are cut and escaped.

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage, OtherError};
use rustls_pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use std::{fmt, io, net::IpAddr, sync::Arc};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Maximum names of a certificate in a message. The others are counted.
const NAMES_MAX: usize = 3;
/// Longer names are cut, so that a message fits the reports that carry it.
const NAME_CHARS_MAX: usize = 80;

/// The cause of a failed handshake with a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeFailure {
    /// A certificate expired at this time.
    Expired {
        /// In seconds since 1970.
        at: i64,
        /// Whether it is a CA's certificate in the chain, and not the server's own.
        is_of_ca: bool,
    },
    /// A certificate is valid only from this time.
    NotYetValid {
        /// In seconds since 1970.
        from: i64,
        /// Whether it is a CA's certificate in the chain, and not the server's own.
        is_of_ca: bool,
    },
    /// The certificate lacks the server's name.
    OtherName {
        /// The name that was asked for.
        wanted: String,
        /// The first of its alternative names.
        names: Vec<String>,
        /// How many more it has.
        further: usize,
    },
    /// No trusted CA has signed the certificate.
    UnknownCa {
        /// Its issuer, or `None` if it is self-signed.
        issuer: Option<String>,
        /// Whether the setting `ca` replaces the system's CA certificates.
        has_own_ca: bool,
    },
    /// The server demands a client certificate, or does not accept the one that it got.
    ClientRejected,
    /// The server responded with something other than TLS.
    NoTls,
    /// Any other error, in the words of its source.
    Other(String),
}

impl HandshakeFailure {
    /// Reads the error of a handshake.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        let known = match error.get_ref().and_then(|error| error.downcast_ref::<Error>()) {
            Some(Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))) => {
                cause.downcast_ref().cloned()
            }
            Some(Error::AlertReceived(
                Alert::CertificateRequired | Alert::BadCertificate | Alert::CertificateExpired | Alert::UnknownCA,
            )) => Some(Self::ClientRejected),
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Some(Self::NoTls),
            _ => None,
        };
        known.unwrap_or_else(|| Self::Other(error.to_string()))
    }

    /// Replaces a verifier's error by one that [`Self::of`] can describe. `own` is the server's certificate.
    pub(super) fn explain(error: Error, own: &[u8], wanted: &str, has_own_ca: bool) -> Error {
        let (Error::InvalidCertificate(cause), Ok((_, own))) = (&error, X509Certificate::from_der(own)) else {
            return error;
        };
        let (from, until) = (own.validity().not_before.timestamp(), own.validity().not_after.timestamp());
        let seconds = |time: &UnixTime| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let is_self_signed = own.issuer().as_raw() == own.subject().as_raw();
        let failure = match cause {
            CertificateError::Expired => Self::Expired { at: until, is_of_ca: false },
            CertificateError::ExpiredContext { not_after, .. } => {
                Self::Expired { at: seconds(not_after), is_of_ca: seconds(not_after) != until }
            }
            CertificateError::NotValidYet => Self::NotYetValid { from, is_of_ca: false },
            CertificateError::NotValidYetContext { not_before, .. } => {
                Self::NotYetValid { from: seconds(not_before), is_of_ca: seconds(not_before) != from }
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                let mut names = alternative_names(&own);
                let further = names.len().saturating_sub(NAMES_MAX);
                names.truncate(NAMES_MAX);
                Self::OtherName { wanted: shown(wanted), names, further }
            }
            // A bad signature means that a trusted CA has the issuer's name, but another key.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                Self::UnknownCa { issuer: (!is_self_signed).then(|| shown(&own.issuer().to_string())), has_own_ca }
            }
            // webpki rejects what `openssl req -x509` makes before it looks for an issuer.
            CertificateError::Other(_) if is_self_signed => Self::UnknownCa { issuer: None, has_own_ca },
            _ => return error,
        };
        CertificateError::Other(OtherError(Arc::new(failure))).into()
    }

    /// One word for it. `None` if it has no word of its own.
    #[must_use]
    pub const fn code(&self) -> Option<&'static str> {
        Some(match self {
            Self::Expired { .. } => "certificate-expired",
            Self::NotYetValid { .. } => "certificate-not-yet-valid",
            Self::OtherName { .. } => "certificate-name",
            Self::UnknownCa { .. } => "unknown-ca",
            Self::ClientRejected => "client-certificate",
            Self::NoTls => "not-tls",
            Self::Other(_) => return None,
        })
    }

    /// What to do, as a phrase that holds for every kind of server.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::Expired { is_of_ca: false, .. } => "renew the server's certificate",
            Self::Expired { is_of_ca: true, .. } => "give the server the current certificates of its CA",
            Self::NotYetValid { .. } => "check the clocks of this node and of the CA, or wait until then",
            Self::OtherName { .. } => "correct the URL, or give the server a certificate with that name",
            Self::UnknownCa { has_own_ca: true, .. } => "have the server send its whole chain, or trust its CA",
            Self::UnknownCa { has_own_ca: false, .. } => {
                "have the server send its whole chain, or add its CA to the system's certificates"
            }
            Self::ClientRejected => "check the client certificate that the server expects",
            Self::NoTls => "correct the URL's scheme or port",
            Self::Other(_) => "check the server's log; it must support TLS 1.2 or later",
        }
    }
}

impl fmt::Display for HandshakeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = |seconds: &i64| jiff::Timestamp::from_second(*seconds).unwrap_or(jiff::Timestamp::MAX);
        let subject = |is_of_ca: &bool| match is_of_ca {
            true => "a CA certificate in the server's chain",
            false => "the server's certificate",
        };
        match self {
            Self::Expired { at, is_of_ca } => write!(f, "{} expired at {}", subject(is_of_ca), date(at)),
            Self::NotYetValid { from, is_of_ca } => {
                write!(f, "{} is not valid before {}", subject(is_of_ca), date(from))
            }
            Self::OtherName { wanted, names, .. } if names.is_empty() => {
                write!(f, "the server's certificate is not for {wanted}, and has no subject alternative name")
            }
            Self::OtherName { wanted, names, further } => {
                let further = if *further == 0 { String::new() } else { format!(" and {further} more") };
                write!(f, "the server's certificate is for {}{further}, not for {wanted}", names.join(", "))
            }
            Self::UnknownCa { issuer, has_own_ca } => {
                let trusted = if *has_own_ca { "in `ca`" } else { "among the system's CAs" };
                match issuer {
                    Some(issuer) => {
                        write!(f, "the server's certificate is from an unknown CA, {issuer}, which is not {trusted}")
                    }
                    None => write!(f, "the server's certificate is self-signed, and is not {trusted}"),
                }
            }
            Self::ClientRejected => {
                f.write_str("the server demands a client certificate, or rejects the one that it got")
            }
            Self::NoTls => f.write_str("the server does not speak TLS on this port"),
            Self::Other(error) => write!(f, "the TLS handshake failed ({error})"),
        }
    }
}

impl std::error::Error for HandshakeFailure {}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(shown(name)),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(text).collect()
}

/// A name on one line. Backticks mark the lines of remedies, so a certificate must not supply any.
fn shown(name: &str) -> String {
    let safe = |c: char| if c.is_control() || c == '`' || units::text::is_deceptive(c) { '?' } else { c };
    let cut = name.chars().nth(NAME_CHARS_MAX).map(|_| '…');
    name.chars().take(NAME_CHARS_MAX).map(safe).chain(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_cannot_add_lines_or_markup_to_a_message() {
        assert_eq!(shown("a\n`ca: x`\u{202e}"), "a??ca: x??");
        assert_eq!(shown(&"é".repeat(500)).chars().count(), NAME_CHARS_MAX + 1);
    }
}
