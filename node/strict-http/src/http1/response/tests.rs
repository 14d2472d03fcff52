//! Tests of which responses are accepted or rejected, however their bytes are split, and that hyper's client parses
//! them the same way.

use super::{oracle, *};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;

/// Parses the head of a response to a `GET` that arrives in pieces of `piece` bytes. `None` if the head is incomplete.
fn head(text: &str, piece: usize) -> Result<Option<ResponseHead>, ResponseFault> {
    let (mut reader, mut come) = (ResponseReader::default(), Bytes::new());
    for piece in text.as_bytes().chunks(piece) {
        let mut joined = BytesMut::from(come);
        joined.extend_from_slice(piece);
        come = joined.freeze();
        if let Some(head) = reader.read(&mut come, false)? {
            return Ok(Some(head));
        }
    }
    Ok(None)
}

#[test]
fn a_head_parses_the_same_however_it_is_split() {
    use ResponseFault::*;
    let many = |count| format!("HTTP/1.1 200 OK\r\n{}\r\n", "a: b\r\n".repeat(count));
    let hints = "HTTP/1.1 103 Early Hints\r\nlink: a\r\n\r\n";
    for (text, expected) in [
        ("HTTP/1.1 200 OK\r\n\r\n", Ok(true)),
        ("HTTP/1.1 200\r\n\r\n", Ok(true)),
        ("\r\n\r\nHTTP/1.1 200 OK\r\na: b\tc\r\nd: \u{e4}\r\ne:\r\n\r\n", Ok(true)),
        ("HTTP/1.1 200 OK\r\na: b\r\n", Ok(false)),
        ("HTTP/1.1 103 Early Hints\r\nlink: a\r\n\r\n", Ok(false)),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 E\r\nlink: a\r\n\r\nHTTP/1.0 404 No\r\n\r\n", Ok(true)),
        ("HTTP/1.1 200 OK\r\na \t : b\r\n\r\n", Ok(true)),
        (&many(1000), Ok(true)),
        (&many(1001), Err(TooMuch)),
        (&format!("{}HTTP/1.1 200 OK\r\n\r\n", hints.repeat(32)), Ok(true)),
        (&hints.repeat(33), Err(TooMuch)),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\na: b\n\r\n", Err(LineEnd)),
        ("HTTP/1.1 200 OK\n", Err(LineEnd)),
        ("HTTP/1.1 200 OK\r\na: b\nc: d\r\n\r\n", Err(LineEnd)),
        ("HTTP/1.1 200 OK\r\na: b\rc: d\r\n\r\n", Err(LineEnd)),
        ("HTTP/1.1 200 OK\r\na: b\r\r\n\r\n", Err(LineEnd)),
        ("HTTP/1.1 200 OK\r\na: b\0\r\n\r\n", Err(ControlByte)),
        ("HTTP/1.1 200 OK\r\na: b\x0b\r\n\r\n", Err(ControlByte)),
        ("HTTP/1.1 200 OK\r\na: b\r\n c: d\r\n\r\n", Err(Field)),
        ("HTTP/1.1 200 OK\r\n a: b\r\n\r\n", Err(Field)),
        ("HTTP/1.1 200 OK\r\na\r\n\r\n", Err(Field)),
        ("HTTP/1.1 200 OK\r\n: a\r\n\r\n", Err(Field)),
        ("HTTP/1.1 200 OK\r\na b: c\r\n\r\n", Err(Field)),
        ("HTTP/1.1 103 E\r\na b: c\r\n\r\n", Err(Field)),
        ("HTTP/1.2 200 OK\r\n", Err(StatusLine)),
        ("HTTP/2 200 OK\r\n", Err(StatusLine)),
        ("HTTP/1.1 20 OK\r\n", Err(StatusLine)),
        ("HTTP/1.1 2000 OK\r\n", Err(StatusLine)),
        ("HTTP/1.1  200 OK\r\n", Err(StatusLine)),
        ("SSH-2.0", Err(StatusLine)),
        ("<html>", Err(StatusLine)),
        ("HTTP/1.1 200 OK\r\ncontent-length: 5, 6\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ncontent-length: +5\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ncontent-length: 5,\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ncontent-length:\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ncontent-length: 99999999999999999999\r\n\r\n", Err(ContentLength)),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n", Err(TransferEncoding)),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: xchunked\r\n\r\n", Err(TransferEncoding)),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n\r\n", Err(TransferEncoding)),
        ("HTTP/1.0 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", Err(TransferEncoding)),
    ] {
        for piece in [1, 2, 3, 7, 1_000_000] {
            let found = head(text, piece).map(|head| head.is_some());
            assert_eq!(found, expected, "{:?} in pieces of {piece}", text.get(..100).unwrap_or(text));
        }
    }
    let long = format!("HTTP/1.1 200 OK\r\na: {}", "b".repeat(128 * 1024));
    assert_eq!(head(&long, 10_000).map(|head| head.is_some()), Err(TooMuch));
}

#[test]
fn headers_are_forwarded_as_normalized_lines() {
    let text = "HTTP/1.1 200 OK\r\nServer:a\r\nX-Own \t: 1\r\nSet-Cookie: \t a=B \r\nset-cookie: c\r\nx-empty:\r\n\r\n";
    let fields = head(text, 1000).unwrap().unwrap().fields;
    let mut out = b"before\r\n".to_vec();
    fields.write(&mut out, |name| name != b"X-Own");
    let expected = "before\r\nserver: a\r\nset-cookie: a=B\r\nset-cookie: c\r\nx-empty: \r\n";
    assert_eq!(String::from_utf8(out).unwrap(), expected);
}

#[test]
fn keep_alive_is_derived_from_the_response_head() {
    for (text, keeps_alive) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n", true),
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: keep-alive, x\r\n\r\n", true),
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: x, Close\r\n\r\n", false),
        ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\nconnection: keep-alive\r\n\r\n", false),
        ("HTTP/1.1 200 OK\r\n\r\n", false),
        ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ("HTTP/1.1 304 Not Modified\r\ncontent-length: 9\r\n\r\n", true),
        ("HTTP/1.1 101 Switching Protocols\r\n\r\n", false),
        ("HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n", false),
        ("HTTP/1.0 200 OK\r\ncontent-length: 0\r\nconnection: Keep-Alive\r\n\r\n", true),
    ] {
        assert_eq!(head(text, 1000).unwrap().unwrap().keeps_alive, keeps_alive, "{text:?}");
    }
}

#[test]
fn chunked_bodies_are_parsed_strictly_and_their_end_is_detected() {
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\ncontent-length: 3\r\n\r\n";
    let read = |text: &str| {
        let whole = oracle::read(text.as_bytes(), false, &[]).unwrap().body;
        whole.map(|(data, trailers)| (String::from_utf8(data).unwrap(), trailers.map_or(0, |fields| fields.len())))
    };
    for (body, expected) in [
        ("0\r\n\r\n", Some(("", 0))),
        ("5\r\nhello\r\n0\r\n\r\n", Some(("hello", 0))),
        ("5  \r\nhello\r\n000a;x=\"y\"\r\n0123456789\r\n0 ; z\r\na: b\r\nc: d\r\n\r\n", Some(("hello0123456789", 2))),
        ("0\r\na : b\r\n\r\n", None),
        ("5\r\nhello\r\n", None),
        ("9\r\nhello", None),
        ("5\r\nhello\r\nzz\r\n", None),
        ("5\r\nhelloo\r\n", None),
        ("5\nhello\n0\n\n", None),
        ("5\r\nhello\r\n0\r\na: b\n\r\n\r\n", None),
        ("5\r\nhello\r\n0\r\nx: y", None),
        ("\r\n", None),
        (" 5\r\nhello\r\n0\r\n\r\n", None),
        ("5 5\r\nhello\r\n0\r\n\r\n", None),
        ("10000000000000005\r\nhello\r\n0\r\n\r\n", None),
        (&format!("5;{}\r\nhello\r\n0\r\n\r\n", "x".repeat(16 * 1024 + 1)), None),
        (&format!("0\r\na: {}\r\n\r\n", "x".repeat(16 * 1024)), None),
        (&format!("0\r\n{}\r\n", "a: b\r\n".repeat(101)), None),
    ] {
        let expected = expected.map(|(data, trailers)| (data.to_owned(), trailers));
        assert_eq!(read(&format!("{chunked}{body}")), expected, "{:?}", body.get(..50).unwrap_or(body));
    }
    // The last chunk arrived together with the data, so the body is complete without another read.
    let mut come = Bytes::from_static(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\nrest");
    let head = ResponseReader::default().read(&mut come, false);
    let mut body = head.unwrap().unwrap().body;
    assert_eq!(body.read(&mut come), Ok(Some(ResponsePiece::Data(Bytes::from_static(b"ok")))));
    assert!(body.is_over() && come == "rest");
}

/// Generates streams of valid responses, response fragments and noise.
fn stream() -> impl Strategy<Value = Vec<u8>> {
    let good = prop_oneof![
        "[a-z\r\n]{0,12}"
            .prop_map(|body| format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nx-a : b\r\n\r\n{body}", body.len())),
        ("[a-z\r\n ]{1,20}", "( *;[a-z=]{0,5})?", "(t: u\r\n)?").prop_map(|(data, extension, trailer)| {
            let size = data.len();
            format!(
                "HTTP/1.1 404 Gone Away\r\ntransfer-encoding: chunked\r\n\r\n{size:x}{extension}\r\n{data}\r\n0\r\n{trailer}\r\n"
            )
        }),
        Just("HTTP/1.0 200 OK\r\nserver: a\r\n\r\nuntil the end".to_owned()),
        Just("HTTP/1.1 204 No Content\r\ncontent-length: 5\r\n\r\n".to_owned()),
        Just("HTTP/1.1 304 \r\netag: \"a\"\r\n\r\n".to_owned()),
        Just("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n".to_owned()),
        Just("HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\n\r\n".to_owned()),
    ];
    // Responses with arbitrary framing headers, which need not match the body.
    let status = prop::sample::select(vec!["HTTP/1.1 200 OK", "HTTP/1.1 200 Fine", "HTTP/1.0 200 OK", "HTTP/1.1 304 "]);
    let field = prop::sample::select(vec![
        "content-length: 3\r\n",
        "Content-Length : 3, 3\r\n",
        "content-length: 5\r\n",
        "content-length: 0\r\n",
        "Transfer-Encoding: Chunked\r\n",
        "transfer-encoding: gzip\r\n",
        "connection: close\r\n",
    ]);
    let body =
        prop::sample::select(vec!["", "abc", "hello", "3\r\nabc\r\n0\r\n\r\n", "5 \r\nhello\r\n0\r\na: b\r\n\r\n"]);
    let composed = (status, prop::collection::vec(field, 0..4), body)
        .prop_map(|(status, fields, body)| format!("{status}\r\n{}\r\n{body}", fields.concat()));
    let piece = prop::sample::select(vec![
        "HTTP/1.1 200 OK\r\n",
        "HTTP/1.1 299 \u{e4}\r\n",
        "HTTP/1.0 500\r\n",
        "HTTP/1.1 ",
        "200",
        "\r\n",
        "\r\n\r\n",
        "\n",
        "\r",
        " ",
        "\t",
        "\0",
        ":",
        ",",
        "content-length: 3\r\n",
        "Content-Length: 3, 3\r\n",
        "content-length: 0\r\n",
        "transfer-encoding: chunked\r\n",
        "connection: close\r\n",
        "a:b\r\n",
        "0",
        "3",
        "abc",
        ";x",
        "0\r\n\r\n",
        "5\r\nhello\r\n",
    ])
    .prop_map(str::to_owned);
    let noise = prop::collection::vec(any::<u8>(), 0..6).prop_map(|noise| String::from_utf8_lossy(&noise).into_owned());
    let part = prop_oneof![4 => good, 4 => composed, 5 => piece, 1 => noise];
    let change = (any::<prop::sample::Index>(), any::<u8>(), 0_u8..4);
    (prop::collection::vec(part, 1..8), prop::option::weighted(0.5, change)).prop_map(|(parts, change)| {
        let mut bytes = parts.concat().into_bytes();
        if let Some((place, byte, how)) = change
            && !bytes.is_empty()
        {
            let place = place.index(bytes.len());
            match how {
                0 => bytes[place] = byte,
                1 => bytes.insert(place, byte),
                2 => drop(bytes.remove(place)),
                _ => bytes.truncate(place),
            }
        }
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn hyper_parses_responses_the_same_way(
        bytes in stream(),
        is_bare in prop::bool::weighted(0.1),
        pieces in prop::collection::vec(0_usize..24, 0..40),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(oracle::check(&bytes, is_bare, &pieces));
    }
}
