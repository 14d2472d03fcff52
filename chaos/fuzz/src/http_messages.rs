//! HTTP/1 requests, split at arbitrary points. Parsing must not depend on the split, and hyper must find the same
//! requests in the same bytes, with the same headers and bodies.

/// The first byte gives the number of pieces. The next bytes give their lengths.
pub fn run(bytes: &[u8]) {
    quorate::fuzzing::messages(bytes);
}

/// Mutation dictionary for message framing.
pub const WORDS: &[&str] = &[
    "GET / HTTP/1.1\r\n",
    "POST /a HTTP/1.0\r\n",
    "Host: a\r\n",
    "Content-Length: 5\r\n",
    "Transfer-Encoding: chunked\r\n",
    "Connection: close\r\n",
    "Connection: keep-alive, x\r\n",
    "TE: trailers\r\n",
    "X-A: \t b \r\n",
    "Expect: 100-continue\r\n",
    "5\r\nhello\r\n",
    "0\r\n\r\n",
    ";a=b",
    "\r\n",
    "\n",
    "\r",
    "\0",
    "\t",
];
