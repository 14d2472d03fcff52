//! A blocking HTTP/1.1 client that sends a batch of requests in one write. A history makes about a thousand requests,
//! so a switch of threads for each would take most of its time.

use std::{
    io::{BufRead, BufReader, Error, ErrorKind, Read, Result, Write},
    net::TcpStream,
    sync::{Arc, Barrier},
    thread,
    time::Duration,
};
use tests::json::Value;

trait Stream: Read + Write + Send {}
impl<T: Read + Write + Send> Stream for T {}

pub struct Wire {
    address: String,
    tls: Option<Arc<rustls::ClientConfig>>,
    stream: Option<BufReader<Box<dyn Stream>>>,
}

pub struct Response {
    pub status: u16,
    pub retry_after: Option<u64>,
    /// The lines of the headers.
    pub head: Vec<String>,
    pub body: Vec<u8>,
}

impl Wire {
    /// Connects on first use.
    pub fn new(address: &str, tls: Option<rustls::ClientConfig>) -> Self {
        Self { address: address.to_owned(), tls: tls.map(Arc::new), stream: None }
    }

    /// Repeats the requests that a starved node could not decide.
    pub fn ask_all(&mut self, requests: &[String]) -> Result<Vec<Response>> {
        let mut responses = self.pipeline(requests)?;
        for (request, response) in requests.iter().zip(&mut responses).filter(|(_, it)| it.is_undecided()) {
            *response = tests::eventually(request, || {
                let again = self.pipeline(std::slice::from_ref(request)).map_err(|error| error.to_string())?.remove(0);
                if again.is_undecided() { Err(again.json().to_string()) } else { Ok(again) }
            });
        }
        Ok(responses)
    }

    /// Repeats no request, whatever its status.
    pub fn ask_once(&mut self, request: String) -> Result<Response> {
        Ok(self.pipeline(&[request])?.remove(0))
    }

    pub fn ask(&mut self, request: String) -> Response {
        self.ask_all(&[request]).expect("a response").remove(0)
    }

    /// Sends each request on a connection of its own, all at the same moment.
    pub fn ask_at_once(address: &str, requests: &[String]) -> Vec<Response> {
        let start = &Barrier::new(requests.len());
        thread::scope(|scope| {
            let calls = Vec::from_iter(requests.iter().map(|request| {
                scope.spawn(move || {
                    let mut wire = Self::new(address, None);
                    wire.stream = wire.connect().ok();
                    start.wait();
                    wire.ask(request.clone())
                })
            }));
            calls.into_iter().map(|call| call.join().unwrap()).collect()
        })
    }

    /// Connects again if the server closes a connection that has served a request.
    fn pipeline(&mut self, requests: &[String]) -> Result<Vec<Response>> {
        let mut responses = Vec::new();
        while responses.len() < requests.len() {
            let (was_open, done) = (self.stream.is_some(), responses.len());
            let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
            let sent = stream.get_mut().write_all(requests[done..].concat().as_bytes());
            match sent
                .and_then(|()| (done..requests.len()).try_for_each(|_| read(&mut stream).map(|it| responses.push(it))))
            {
                Ok(()) => self.stream = Some(stream),
                Err(error) if !was_open && responses.len() == done => return Err(error),
                Err(_) => {}
            }
        }
        Ok(responses)
    }

    fn connect(&self) -> Result<BufReader<Box<dyn Stream>>> {
        let tcp = TcpStream::connect(&self.address)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(Duration::from_secs(60)))?;
        let Some(tls) = self.tls.clone() else { return Ok(BufReader::new(Box::new(tcp))) };
        let session = rustls::ClientConnection::new(tls, "node.quorate.internal".try_into().unwrap()).unwrap();
        Ok(BufReader::new(Box::new(rustls::StreamOwned::new(session, tcp))))
    }
}

impl Response {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| String::from_utf8_lossy(&self.body).into())
    }

    fn is_undecided(&self) -> bool {
        matches!(self.status, 503 | 504)
    }
}

fn read(stream: &mut impl BufRead) -> Result<Response> {
    let status = line(stream)?[9..12].parse().map_err(Error::other)?;
    let (mut length, mut retry_after, mut body) = ((status == 204).then_some(0), None, Vec::new());
    let mut head = Vec::new();
    loop {
        let header = line(stream)?;
        if header.is_empty() {
            break;
        }
        retry_after = retry_after.or(header.strip_prefix("retry-after: ").and_then(|text| text.parse().ok()));
        length = length.or(header.strip_prefix("content-length: ").and_then(|text| text.parse().ok()));
        head.push(header);
    }
    loop {
        let size = length.map_or_else(|| usize::from_str_radix(&line(stream)?, 16).map_err(Error::other), Ok)?;
        let mut piece = vec![0; size];
        stream.read_exact(&mut piece)?;
        body.append(&mut piece);
        if length.is_some() || (line(stream)?.is_empty() && size == 0) {
            return Ok(Response { status, retry_after, head, body });
        }
    }
}

fn line(stream: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    let length = stream.read_line(&mut line)?.checked_sub(2).ok_or(ErrorKind::UnexpectedEof)?;
    line.truncate(length);
    Ok(line)
}
