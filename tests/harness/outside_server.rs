//! A TCP relay in front of a server, which makes that server slow, silent or gone.

use crate::{free_port::free_port, runtime::runtime};
use std::{
    future::pending,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::sleep,
};

/// How a server behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerFault {
    /// It responds at once.
    None,
    /// Each piece of a response is late by this much.
    Slow(Duration),
    /// It sends the head of an HTTP response, and then one byte every 500 ms.
    Trickling,
    /// It accepts connections, and sends nothing. A connection that was silent stays so when the server recovers.
    Silent,
    /// It closes its connections, and refuses new ones.
    Gone,
}

/// A server as the node sees it.
#[derive(Debug)]
pub struct OutsideServer {
    /// `127.0.0.1:PORT`
    pub address: String,
    real: String,
    fault: watch::Sender<ServerFault>,
    /// The first bytes that each connection has sent.
    heads: Arc<Mutex<Vec<String>>>,
    accepting: Option<JoinHandle<()>>,
}

impl OutsideServer {
    /// Relays to the server of a URL.
    pub fn before(url: &str, fault: ServerFault) -> Self {
        let real = url.split('/').nth(2).expect("a URL").to_owned();
        let address = format!("127.0.0.1:{}", free_port());
        let mut server =
            Self { address, real, fault: watch::Sender::new(fault), heads: Arc::default(), accepting: None };
        server.set(fault);
        server
    }

    /// Its URL without TLS.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Begins or ends a fault.
    pub fn set(&mut self, fault: ServerFault) {
        self.fault.send_replace(fault);
        if fault == ServerFault::Gone {
            if let Some(accepting) = self.accepting.take() {
                accepting.abort();
                drop(runtime().block_on(accepting));
            }
        } else if self.accepting.is_none() {
            let listener = runtime().block_on(TcpListener::bind(&self.address)).expect("the port is still free");
            let (real, fault, heads) = (self.real.clone(), self.fault.subscribe(), Arc::clone(&self.heads));
            self.accepting = Some(runtime().spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(relay(stream, real.clone(), fault.clone(), Arc::clone(&heads)));
                }
            }));
        }
    }

    /// The first bytes that each connection has sent so far.
    pub fn heads(&self) -> Vec<String> {
        self.heads.lock().expect("never poisoned").clone()
    }
}

impl Drop for OutsideServer {
    fn drop(&mut self) {
        self.accepting.iter().for_each(JoinHandle::abort);
    }
}

async fn relay(
    mut client: TcpStream,
    real: String,
    fault: watch::Receiver<ServerFault>,
    heads: Arc<Mutex<Vec<String>>>,
) -> io::Result<()> {
    let mut bytes = vec![0; 64 * 1024];
    let length = client.peek(&mut bytes).await?;
    heads.lock().expect("never poisoned").push(String::from_utf8_lossy(&bytes[..length]).into_owned());
    let mut server = TcpStream::connect(real).await?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let responses = async {
        loop {
            let length = from_server.read(&mut bytes).await?;
            let (mut piece, fault) = (&bytes[..length], *fault.borrow());
            match fault {
                ServerFault::Silent => pending().await,
                _ if piece.is_empty() => return Ok(()),
                ServerFault::Slow(delay) => sleep(delay).await,
                ServerFault::Trickling => {
                    let head = piece.windows(4).position(|end| end == b"\r\n\r\n").map_or(0, |at| at + 4);
                    to_client.write_all(&piece[..head]).await?;
                    for byte in &piece[head..] {
                        sleep(Duration::from_millis(500)).await;
                        to_client.write_u8(*byte).await?;
                    }
                    piece = &[];
                }
                ServerFault::None | ServerFault::Gone => {}
            }
            to_client.write_all(piece).await?;
        }
    };
    tokio::select! {
        ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = responses => ended,
    }
}
