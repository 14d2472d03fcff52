//! A flood of idle connections that use up capacity, all from one address that no test uses for anything else.

use crate::runtime::runtime;
use rustls_pki_types::ServerName;
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;

const SOURCE: &str = "127.0.0.66:0";
/// The delay before reopening a closed connection. With a thousand connections, about a hundred reopen per second. That
/// keeps the listener full without starving the machine.
const PAUSE: Duration = Duration::from_secs(10);

/// What a connection does before it goes silent.
#[derive(Clone)]
pub enum Beginning {
    /// Sends these bytes.
    Bytes(&'static [u8]),
    /// Completes a TLS handshake.
    Tls(TlsConnector),
}

/// Connections that are opened again whenever they are closed, until this is dropped.
#[derive(Debug)]
pub struct Flood(Vec<JoinHandle<()>>);

impl Flood {
    /// Starts `connections` connections to `host:port`.
    pub fn start(target: &str, connections: usize, beginning: &Beginning) -> Self {
        let target: SocketAddr = target.parse().expect("an address and a port");
        let tasks = (0..connections).map(|_| {
            let beginning = beginning.clone();
            runtime().spawn(async move {
                loop {
                    let _ = hold(target, &beginning).await;
                    tokio::time::sleep(PAUSE).await;
                }
            })
        });
        Self(tasks.collect())
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

/// Opens a connection and keeps it until the other side closes it.
async fn hold(target: SocketAddr, beginning: &Beginning) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SOURCE.parse().expect("an address"))?;
    let mut stream = socket.connect(target).await?;
    match beginning {
        Beginning::Bytes(bytes) => {
            stream.write_all(bytes).await?;
            until_closed(stream).await
        }
        Beginning::Tls(connector) => {
            let name = ServerName::try_from("node.quorate.internal").expect("a name");
            until_closed(connector.connect(name, stream).await?).await
        }
    }
}

async fn until_closed(mut stream: impl AsyncRead + Unpin) -> io::Result<()> {
    let mut piece = [0; 1024];
    while stream.read(&mut piece).await? > 0 {}
    Ok(())
}
