//! The PROXY protocol, versions 1 (text) and 2 (binary). A TCP load balancer uses it to send the client's address at
//! the start of a connection. It is only accepted from trusted proxies, since other peers could use it to spoof any
//! address. <https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>

use proxy_header::{ParseConfig, ProxyHeader};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{io::AsyncReadExt, net::TcpStream};

/// Timeout for the header. It is sent at once, and this leaves time to retransmit a lost packet.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The prefix of a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The prefix of a version 1 header.
const WORD: &[u8] = b"PROXY ";
/// The longest version 1 line, including its line ending.
const LINE_BYTES_MAX: usize = 107;
/// Maximum size of the addresses and extensions in version 2. Load balancers send from 12 to a few hundred bytes.
const EXTENSIONS_BYTES_MAX: u16 = 4096;

/// The client address for headers that name none, such as from a load balancer's UNIX socket. All such connections
/// count as one untrusted client.
const UNNAMED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// What a header says about a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProxiedClient {
    pub(crate) address: SocketAddr,
    /// Whether the client used TLS, which the load balancer has ended.
    pub(crate) used_tls: bool,
}

/// Why a connection of a trusted proxy cannot be served.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyProtocolError {
    #[error("the PROXY protocol header is missing: the proxy must send one, or turn gateway.proxy_protocol off")]
    Missing,
    #[error("the PROXY protocol header is too long")]
    TooLong,
    #[error("invalid PROXY protocol header: {0}")]
    Malformed(proxy_header::Error),
    #[error("the connection was interrupted: {0}")]
    Broken(#[from] io::Error),
}

/// Reads the header, and nothing after it. Returns the client, or `None` if the connection is the load
/// balancer's own, as for health checks.
pub(crate) async fn read(stream: &mut TcpStream) -> Result<Option<ProxiedClient>, ProxyProtocolError> {
    read_rest(stream, Vec::with_capacity(LINE_BYTES_MAX)).await
}

/// Discards the PROXY protocol header, if the connection starts with one. The address in it is not used, so the peer
/// need not be trusted. Returns the bytes that were read and belong to the client, or `None` if the connection must be
/// closed: it broke, the header is malformed, or 5 s have passed.
pub async fn skip_proxy_header(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let skipping = async {
        let mut start = Vec::with_capacity(LINE_BYTES_MAX);
        while SIGNATURE.starts_with(&start) || WORD.starts_with(&start) {
            if start == SIGNATURE || start == WORD {
                return read_rest(stream, start).await.ok().map(|_| Vec::new());
            }
            read_more(stream, &mut start, 1).await.ok()?;
        }
        Some(start)
    };
    tokio::time::timeout(TIMEOUT, skipping).await.ok()?
}

/// Like `read`, when the first bytes are already in `header`. There may be as many as the signature has.
async fn read_rest(stream: &mut TcpStream, mut header: Vec<u8>) -> Result<Option<ProxiedClient>, ProxyProtocolError> {
    let mut is_local = false;
    let missing = SIGNATURE.len().saturating_sub(header.len());
    read_more(stream, &mut header, missing).await?;
    if header == SIGNATURE {
        read_more(stream, &mut header, 4).await?;
        is_local = header.get(SIGNATURE.len()).is_some_and(|command| command & 0x0f == 0);
        let length = header.last_chunk().copied().map_or(0, u16::from_be_bytes);
        if length > EXTENSIONS_BYTES_MAX {
            return Err(ProxyProtocolError::TooLong);
        }
        read_more(stream, &mut header, usize::from(length)).await?;
    } else if header.starts_with(WORD) {
        while header.last() != Some(&b'\n') {
            // Peek first: the bytes after the line belong to the client.
            let mut ahead = [0; LINE_BYTES_MAX];
            let there = stream.peek(&mut ahead).await?;
            let line = ahead.iter().take(there).position(|byte| *byte == b'\n').map_or(there, |end| end + 1);
            if header.len() + line > LINE_BYTES_MAX {
                return Err(ProxyProtocolError::TooLong);
            }
            read_more(stream, &mut header, line.max(1)).await?;
        }
    } else {
        return Err(ProxyProtocolError::Missing);
    }
    let (read, _) = ProxyHeader::parse(&header, ParseConfig::default()).map_err(ProxyProtocolError::Malformed)?;
    let address = read.proxied_address().map_or(UNNAMED, |address| address.source);
    Ok((!is_local).then(|| ProxiedClient { address, used_tls: read.ssl().is_some_and(|ssl| ssl.client_ssl()) }))
}

async fn read_more(stream: &mut TcpStream, header: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
    let read = stream.take(bytes as u64).read_to_end(header).await?;
    if read == bytes { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    /// Sends these pieces over a connection. Returns the parsed result and the unread bytes.
    async fn read_from(pieces: &[&[u8]]) -> (Result<Option<SocketAddr>, ProxyProtocolError>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let send = async move {
            for piece in pieces {
                client.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (source, ()) = tokio::join!(read(&mut stream), send);
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
        (source.map(|client| client.map(|client| client.address)), rest)
    }

    fn version_2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [SIGNATURE.as_slice(), &[0x20 | command, family], &length, rest].concat()
    }

    #[tokio::test]
    async fn the_header_is_parsed_without_reading_past_it() {
        let v4 = [192, 0, 2, 1, 10, 0, 0, 1, 0x30, 0x39, 0, 80];
        let extended = [v4.as_slice(), &[4, 0, 3, 0, 0, 0]].concat();
        let line = b"PROXY TCP4 192.0.2.1 10.0.0.1 12345 80\r\nGET";
        let wide = b"PROXY TCP6 2001:db8::1 2001:db8::2 1 2\r\n\x16\x03";
        let client = Some("192.0.2.1:12345".parse().unwrap());
        for (sent, source, rest) in [
            (line.to_vec(), client, b"GET".as_slice()),
            (wide.to_vec(), Some("[2001:db8::1]:1".parse().unwrap()), b"\x16\x03"),
            // A client that the load balancer does not name must not be mistaken for another one.
            (b"PROXY UNKNOWN\r\n".to_vec(), Some(UNNAMED), b""),
            (version_2(1, 0, &[]), Some(UNNAMED), b""),
            ([version_2(1, 0x11, &v4), b"\r\n".to_vec()].concat(), client, b"\r\n"),
            (version_2(1, 0x11, &extended), client, b""),
            // A health check.
            (version_2(0, 0, &[]), None, b""),
        ] {
            let bytes: Vec<&[u8]> = sent.chunks(1).collect();
            for pieces in [vec![sent.as_slice()], bytes] {
                let (read, left) = read_from(&pieces).await;
                assert_eq!((read.unwrap(), left.as_slice()), (source, rest), "{sent:?}");
            }
        }
    }

    #[tokio::test]
    async fn missing_and_malformed_proxy_headers_are_rejected() {
        let long = [b"PROXY TCP4 ".as_slice(), &[b'1'; 200]].concat();
        for (sent, error) in [
            (b"GET / HTTP/1.1\r\n\r\n".to_vec(), "header is missing"),
            (b"PROXY".to_vec(), "was interrupted"),
            (b"PROXY TCP4 192.0.2.1 10.0.0.1 12345".to_vec(), "was interrupted"),
            (b"PROXY TCP4 elsewhere 10.0.0.1 1 2\r\n".to_vec(), "invalid PROXY protocol header"),
            (long, "too long"),
            (version_2(1, 0x11, &[0; 5000]), "too long"),
            (version_2(1, 0x11, &[0; 4]), "invalid PROXY protocol header"),
            (version_2(7, 0x11, &[0; 12]), "invalid PROXY protocol header"),
        ] {
            let (read, _) = read_from(&[&sent]).await;
            let told = read.unwrap_err().to_string();
            assert!(told.contains(error), "{sent:?}: {told}");
        }
    }
}
