//! HTTP/1 responses from upstreams, split at arbitrary points. Parsing must not depend on the split, and hyper's client
//! must agree on every response that is accepted.

/// The first byte gives the number of pieces and whether the request was a `HEAD`. The next bytes give their lengths.
pub fn run(bytes: &[u8]) {
    quorate::fuzzing::answers(bytes);
}

/// Mutation dictionary for responses.
pub const WORDS: &[&str] = &[
    "HTTP/1.1 200 OK\r\n",
    "HTTP/1.0 404 No\r\n",
    "HTTP/1.1 103 Early Hints\r\n\r\n",
    "HTTP/1.1 304 Not Modified\r\n",
    "Content-Length: 5\r\n",
    "Transfer-Encoding: chunked\r\n",
    "Connection: close\r\n",
    "x-a : b\r\n",
    "5\r\nhello\r\n",
    "0\r\n\r\n",
    "  ;a=b",
    "\r\n",
    "\n",
    "\r",
    "\0",
    "\t",
];
