//! The provider's startup handshake. Terraform runs the program with a certificate in the environment, reads one line
//! from its standard output, and connects over mutual TLS. Each side pins the other's certificate, so no other local
//! process can connect.

use crate::{
    ProviderCall, Schemas, plugin::grpc_controller_server::GrpcControllerServer,
    protocol::provider_server::ProviderServer, service::Service,
};
use data_encoding::BASE64_NOPAD;
use rustls::{
    DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use std::{
    io::{self, Write},
    net::Ipv4Addr,
    os::unix::process::parent_id,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Server, server::Connected};

/// The environment variable that tells a provider it was started by Terraform. Not a secret: it only stops users from
/// running the provider by hand.
const COOKIE: (&str, &str) =
    ("TF_PLUGIN_MAGIC_COOKIE", "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2");
/// The versions of the handshake and of the plugin protocol.
const VERSIONS: (u8, u8) = (1, 6);
/// Large because a value can be a whole configuration.
const MESSAGE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Grace period for calls in flight when Terraform shuts the provider down.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the provider checks that Terraform still runs.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why the provider could not be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Terraform passed no valid client certificate.
    #[error("Terraform passed no client certificate: this provider needs Terraform 0.15 or OpenTofu")]
    NoCertificate,
    /// Generating the provider's certificate failed.
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// TLS setup failed.
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    /// I/O on the socket or standard output failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The gRPC server failed.
    #[error(transparent)]
    Server(#[from] tonic::transport::Error),
}

/// Whether Terraform has started this program as a provider.
#[must_use]
pub fn is_started_by_terraform() -> bool {
    std::env::var(COOKIE.0).is_ok_and(|value| value == COOKIE.1)
}

/// Serves Terraform until it requests a shutdown or exits.
///
/// # Errors
/// If the handshake or the server fails.
pub async fn serve(schemas: Schemas, questions: mpsc::Sender<ProviderCall>) -> Result<(), ServeError> {
    // Ctrl-C reaches the whole process group, and so does the SIGTERM of a cancelled CI job. Terraform then waits for the
    // calls in flight, records their results and shuts the provider down. Exiting earlier would lose created keys.
    let _ignored = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let parent = parent_id();
    let client = std::env::var("PLUGIN_CLIENT_CERT").map_err(|_| ServeError::NoCertificate)?;
    let client = pem_blocks::first::<CertificateDer<'_>>(client.as_bytes()).map_err(|_| ServeError::NoCertificate)?;
    let own = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])?;
    let tls = TlsAcceptor::from(Arc::new(tls(client, own.cert.der().clone(), own.signing_key.serialize_der())?));

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let line = format!(
        "{}|{}|tcp|{}|grpc|{}\n",
        VERSIONS.0,
        VERSIONS.1,
        listener.local_addr()?,
        BASE64_NOPAD.encode(own.cert.der())
    );
    let mut out = io::stdout().lock();
    out.write_all(line.as_bytes())?;
    out.flush()?;
    drop(out);

    let (ready, incoming) = mpsc::channel(1);
    let accepting = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // A client that fails the TLS handshake is not Terraform.
            if let Ok(stream) = tls.accept(stream).await {
                let _ = ready.send(Ok::<_, io::Error>(TerraformStream(stream))).await;
            }
        }
    });
    let stop = CancellationToken::new();
    let service = Service { schemas: Arc::new(schemas), questions, stop: stop.clone() };
    let provider = ProviderServer::new(service.clone());
    let provider = provider.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let server = Server::builder().add_service(provider).add_service(GrpcControllerServer::new(service));
    let shutdown = stop.cancelled();
    let late = async {
        stop.cancelled().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    };
    let served = tokio::select! {
        served = server.serve_with_incoming_shutdown(ReceiverStream::new(incoming), shutdown) => served,
        () = late => Ok(()),
        () = orphaned(parent) => Ok(()),
    };
    accepting.abort();
    Ok(served?)
}

/// Completes when Terraform has exited without shutting the provider down.
async fn orphaned(parent: u32) {
    while parent_id() == parent {
        tokio::time::sleep(PARENT_CHECK_INTERVAL).await;
    }
}

fn tls(
    client: CertificateDer<'static>,
    own: CertificateDer<'static>,
    key: Vec<u8>,
) -> Result<ServerConfig, ServeError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = PinnedClient { client, provider: Arc::clone(&provider) };
    let key = PrivateKeyDer::try_from(key).map_err(|error| rustls::Error::General(error.to_owned()))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(vec![own], key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Accepts only the client certificate passed in the environment. That certificate is itself a CA, which standard
/// verification rejects for a client.
#[derive(Debug)]
struct PinnedClient {
    client: CertificateDer<'static>,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for PinnedClient {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if *shown == self.client {
            Ok(ClientCertVerified::assertion())
        } else {
            Err(rustls::Error::InvalidCertificate(rustls::CertificateError::ApplicationVerificationFailure))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, shown, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, shown, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// A TLS connection from Terraform.
struct TerraformStream(TlsStream<TcpStream>);

impl Connected for TerraformStream {
    type ConnectInfo = ();
    fn connect_info(&self) {}
}

impl AsyncRead for TerraformStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for TerraformStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
