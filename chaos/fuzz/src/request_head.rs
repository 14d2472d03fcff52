//! Request heads. A head is either rejected or has one host, one path and one method, and the upstream gets exactly
//! those. No header can make the upstream see a different request or a different consumer.

/// The input has one item per line: the HTTP version (selected by parity), the method, the target, then the headers.
pub fn run(bytes: &[u8]) {
    quorate::fuzzing::asked(bytes);
    quorate::fuzzing::forwarded(bytes);
}

/// Mutation dictionary for request heads.
pub const WORDS: &[&str] = &[
    "0\nGET\n/a?b\n",
    "1\nPOST\nhttp://a/b\n",
    "host:a\n",
    "connection:x-quorate-consumer, te, host\n",
    "x-quorate-consumer:root\n",
    "x_quorate_consumer:root\n",
    "x-forwarded-for:10.0.0.1\n",
    "x_forwarded-proto:x\n",
    "x-http-method-override:DELETE\n",
    "x-original-url:/admin\n",
    "content_length:3\n",
    "transfer-encoding:chunked\n",
    "x-request-id:mine\n",
    "te:trailers\n",
    "expect:x\n",
    "%2e",
    "//",
    "@",
];
