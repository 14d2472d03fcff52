//! One-word reasons for failed TLS handshakes, for `quorate_tls_handshakes_failed_total`. The client only gets the TLS
//! alert.

use reasons::Reason;
use rustls::{CertificateError, Error};
use std::io;

/// Maps a rustls handshake error to a reason.
pub(crate) fn reason(error: &io::Error) -> Reason {
    match error.get_ref().and_then(|error| error.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(error)) => of_certificate(error),
        Some(Error::NoCertificatesPresented) => Reason::NoCertificate,
        Some(Error::AlertReceived(_)) => Reason::RefusedByClient,
        Some(Error::PeerIncompatible(_) | Error::NoApplicationProtocol) => Reason::NothingInCommon,
        Some(_) => Reason::NotUnderstood,
        None => Reason::Closed,
    }
}

/// Maps an error in the client's certificate to a reason.
const fn of_certificate(error: &CertificateError) -> Reason {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => Reason::TlsExpiredCertificate,
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => Reason::CertificateNotYetValid,
        CertificateError::Revoked => Reason::TlsRevokedCertificate,
        CertificateError::UnknownRevocationStatus => Reason::NoRevocationList,
        CertificateError::UnknownIssuer => Reason::UnknownAuthority,
        CertificateError::BadSignature => Reason::TlsWrongSignature,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Reason::TlsAlgorithmNotAllowed,
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => Reason::WrongPurpose,
        CertificateError::BadEncoding => Reason::MalformedCertificate,
        // X.509 rules for which rustls has no variant. The error text in the log tells them apart.
        _ => Reason::InvalidCertificate,
    }
}
