//! `[gateway_tls]`: the HTTPS port, and the files that all TLS ports for clients share.

use super::{
    ConfigError, ListenerSettings, NodeConfig, every_address, setting,
    value::{Bind, CertificateFiles, ClientCertificates},
    written::WrittenGatewayTls,
};
use std::path::PathBuf;

/// The HTTPS port, and the files of all TLS ports.
#[derive(Clone, Debug)]
pub struct TlsListener {
    /// The addresses of the HTTPS port. `None` if only other ports use TLS.
    pub listener: Option<ListenerSettings>,
    /// The node's own certificates. It also serves those that the cluster stores.
    pub certificates: Vec<CertificateFiles>,
    /// The files for verifying client certificates.
    pub clients: Option<ClientFiles>,
}

/// The files for verifying client certificates.
#[derive(Clone, Debug)]
pub struct ClientFiles {
    /// The trusted CAs, in PEM.
    pub authorities: PathBuf,
    /// Revocation lists, in PEM.
    pub revoked: Vec<PathBuf>,
    /// Whether clients must present a certificate.
    pub required: bool,
}

impl WrittenGatewayTls {
    /// The address of the HTTPS port.
    pub(super) fn address(&self) -> Bind {
        let has_files = self.certificates.as_ref().is_some_and(|files| !files.is_empty());
        self.bind.unwrap_or(if has_files { every_address(8443) } else { Bind::Off })
    }

    pub(super) fn client_files(&self) -> Result<Option<ClientFiles>, ConfigError> {
        match (self.client_ca.clone(), self.client_certificates, self.client_revoked.clone()) {
            (Some(authorities), wish, revoked) => Ok(Some(ClientFiles {
                authorities,
                revoked: revoked.unwrap_or_default(),
                required: wish.unwrap_or_default() == ClientCertificates::Required,
            })),
            (None, None, None) => Ok(None),
            (None, ..) => Err(setting(
                "gateway_tls.client_ca",
                "is required to verify client certificates: set it, or leave out the other client certificate settings"
                    .to_owned(),
            )),
        }
    }

    /// Rejects a setting that no port of the node can use.
    pub(super) fn reject_unused(self, settings: &NodeConfig) -> Result<(), ConfigError> {
        let gateway = &settings.gateway;
        let has_https = self.address() != Bind::Off;
        let has_tls =
            has_https || gateway.listeners_bind.is_some() || gateway.decisions.as_ref().is_some_and(|it| it.uses_tls);
        let has_console = settings.console.as_ref().is_some_and(|console| !console.bind.ip().is_loopback());
        // Without `..`, so that a new setting needs its row. The other client settings require `client_ca`.
        let Self {
            bind: _,
            advertise,
            certificates,
            client_ca,
            client_certificates: _,
            client_revoked: _,
            handshakes_max,
            handshake_timeout,
        } = self;
        for (name, is_set, is_used) in [
            ("gateway_tls.advertise", advertise.is_some(), has_https),
            ("gateway_tls.certificates", certificates.is_some_and(|it| !it.is_empty()), has_tls || has_console),
            ("gateway_tls.client_ca", client_ca.is_some(), has_tls),
            ("gateway_tls.handshakes_max", handshakes_max.is_some(), has_tls),
            ("gateway_tls.handshake_timeout", handshake_timeout.is_some(), has_tls),
        ] {
            if is_set && !is_used {
                let message = "applies to no port of this node: remove it, or give gateway_tls.bind an address";
                return Err(setting(name, message.to_owned()));
            }
        }
        Ok(())
    }
}
