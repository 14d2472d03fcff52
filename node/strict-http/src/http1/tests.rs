//! Tests of which requests are accepted or rejected, however their bytes are split, and that hyper finds the same
//! requests in a stream.

use super::{oracle, *};
use proptest::prelude::*;

const BOUNDS: Bounds = Bounds { head_bytes_max: 1024, fields_max: 8 };

/// Returns the number of bytes accepted, and the fault that follows them, if any.
fn judge(text: &[u8]) -> (usize, Option<Fault>) {
    let read = oracle::read(text, BOUNDS, &[]);
    (read.taken, read.fault)
}

fn fault(text: &str) -> Option<Fault> {
    judge(text.as_bytes()).1
}

#[test]
fn well_formed_requests_are_accepted_in_full() {
    for text in [
        "GET / HTTP/1.1\r\n\r\n",
        "\r\nGET / HTTP/1.1\r\nhost: a\r\n\r\n",
        "GET /a?b=c HTTP/1.0\r\nHost: a\r\n\r\n",
        "GET http://a/b HTTP/1.1\r\nhost: a\r\n\r\n",
        "OPTIONS * HTTP/1.1\r\nhost: a\r\n\r\n",
        "CONNECT a:443 HTTP/1.1\r\nhost: a\r\n\r\n",
        "VERSION-CONTROL / HTTP/1.1\r\n\r\n",
        "GET / HTTP/1.1\r\nempty:\r\nblank: \t \r\ntab: a\tb\r\nhigh: \u{e4}\r\n\r\n",
        "GET /?q=\u{e4}{}|^` HTTP/1.1\r\n\r\n",
        "GET / HTTP/1.1\r\n\r\nPOST / HTTP/1.1\r\ncontent-length: 3\r\n\r\nabcGET / HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\nContent-Length: \t 003 \r\n\r\na\nb",
        "POST / HTTP/1.1\r\ncontent-length: 0\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\nTransfer-Encoding: CHUNKED\r\n\r\n0\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\ntransfer-encoding:chunked\r\n\r\n000a;x=\"y\";z\r\n0123456789\r\n1\r\n\n\r\n00\r\na: b\r\nc:\r\n\r\n",
    ] {
        assert_eq!(judge(text.as_bytes()), (text.len(), None), "{text:?}");
    }
}

#[test]
fn ambiguous_or_malformed_heads_are_rejected() {
    use Fault::*;
    let many = "a: b\r\n".repeat(9);
    let long = "a".repeat(1024);
    for (text, expected) in [
        ("GET / HTTP/1.1\nhost: a\n\n", LineEnd),
        ("GET / HTTP/1.1\r\nhost: a\n\r\n", LineEnd),
        ("GET / HTTP/1.1\r\nhost: a\rb: c\r\n\r\n", LineEnd),
        ("GET / HTTP/1.1\r\r\n\r\n", LineEnd),
        ("\n", LineEnd),
        ("GET / HTTP/1.1\r\nhost: a\0\r\n\r\n", ControlByte),
        ("GET / HTTP/1.1\r\nhost: a\x0b\r\n\r\n", ControlByte),
        ("\x16\x03\x01\x02\0", TlsHandshake),
        ("GET /\x7f HTTP/1.1\r\n\r\n", ControlByte),
        ("GET / HTTP/1.1\r\na: b\r\n c\r\n\r\n", FoldedLine),
        ("GET / HTTP/1.1\r\na: b\r\n\tc\r\n\r\n", FoldedLine),
        ("GET / HTTP/1.1\r\n a: b\r\n\r\n", FoldedLine),
        ("GET /\r\n", RequestLine),
        ("GET  / HTTP/1.1\r\n", RequestLine),
        (" GET / HTTP/1.1\r\n", RequestLine),
        ("GET / HTTP/1.1 \r\n", RequestLine),
        ("GET /a b HTTP/1.1\r\n", RequestLine),
        ("GET\t/ HTTP/1.1\r\n", RequestLine),
        ("\r\n\r\n", RequestLine),
        ("get / HTTP/1.1\r\n", Method),
        ("G@T / HTTP/1.1\r\n", Method),
        ("GETTTTTTTTTTTTTTTTTTTTTTTTTTTTTTTT / HTTP/1.1\r\n", Method),
        ("GET a HTTP/1.1\r\n", Target),
        ("GET a:80 HTTP/1.1\r\n", Target),
        ("GET ftp://a/ HTTP/1.1\r\n", Target),
        ("GET /#a HTTP/1.1\r\n", Target),
        ("GET http://a/#a HTTP/1.1\r\n", Target),
        ("GET /<a> HTTP/1.1\r\n", Target),
        ("GET /?a=<b>#c HTTP/1.1\r\n", Target),
        ("GET http:///a HTTP/1.1\r\n", Target),
        ("GET http://a?b HTTP/1.1\r\n", Target),
        ("GET / HTTP/1.2\r\n", Version),
        ("GET / HTTP/2.0\r\n", Version),
        ("GET / http/1.1\r\n", Version),
        ("GET / HTTP/1.1\r\nhost : a\r\n\r\n", FieldName),
        ("GET / HTTP/1.1\r\n: a\r\n\r\n", FieldName),
        ("GET / HTTP/1.1\r\nhost\r\n\r\n", FieldName),
        ("GET / HTTP/1.1\r\nh\u{e4}: a\r\n\r\n", FieldName),
        ("GET / HTTP/1.1\r\nh(: a\r\n\r\n", FieldName),
        ("POST / HTTP/1.1\r\ncontent-length: 3\r\ncontent-length: 3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: 3, 3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: +3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: -3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: 0x3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: 3 3\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length:\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: 1234567890123456789\r\n\r\nabc", ContentLength),
        ("POST / HTTP/1.1\r\ncontent-length: 3\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", TwoLengths),
        ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 0\r\n\r\n0\r\n\r\n", TwoLengths),
        ("POST / HTTP/1.0\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding: chunked, chunked\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding: xchunked\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding: \"chunked\"\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding: chunked;a=b\r\n\r\n0\r\n\r\n", TransferEncoding),
        ("POST / HTTP/1.1\r\ntransfer-encoding:\r\n\r\n0\r\n\r\n", TransferEncoding),
        (
            "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\ntransfer-encoding: identity\r\n\r\n0\r\n\r\n",
            TransferEncoding,
        ),
        (&format!("GET / HTTP/1.1\r\n{many}\r\n"), TooManyFields),
        (&format!("GET / HTTP/1.1\r\na: {long}\r\n\r\n"), HeadTooLong),
        (&format!("GET / HTTP/1.1\r\na: {long}{long}"), HeadTooLong),
        (&format!("GET /{long}{long} HTTP/1.1\r\n\r\n"), TargetTooLong),
        (&format!("GET / HTTP/1.1\r\n{}: b\r\n\r\n", &long[..257]), FieldName),
    ] {
        assert_eq!(fault(text), Some(expected), "{text:?}");
        assert_eq!(judge(text.as_bytes()).0, 0, "nothing of {text:?} passes");
        // It is also rejected when pipelined after a valid request.
        let good = "POST / HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(judge(format!("{good}{text}").as_bytes()), (good.len(), Some(expected)), "{text:?}");
    }
}

#[test]
fn a_control_byte_is_found_anywhere_in_a_long_value() {
    for place in 0..100 {
        let head =
            |odd: char| format!("GET / HTTP/1.1\r\na: {}{odd}{}\r\n\r\n", "v".repeat(place), "v".repeat(99 - place));
        for control in ['\0', '\x1f', '\x7f'] {
            assert_eq!(fault(&head(control)), Some(Fault::ControlByte), "{place}");
        }
        assert_eq!([fault(&head('\t')), fault(&head('é')), fault(&head('\n'))], [None, None, Some(Fault::LineEnd)]);
    }
}

#[test]
fn a_target_over_65534_bytes_is_rejected() {
    let bounds = Bounds { head_bytes_max: 200_000, fields_max: 8 };
    let of = |length: usize| {
        let text = format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(length - 1));
        oracle::read(text.as_bytes(), bounds, &[]).fault
    };
    assert_eq!(of(65_534), None);
    assert_eq!(of(65_535), Some(Fault::TargetTooLong));
}

#[test]
fn malformed_chunks_abort_the_body() {
    use Fault::*;
    let head = "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n";
    let extension = format!("1;{}\r\n", "x".repeat(8193));
    let trailer = format!("0\r\na: {}\r\n\r\n", "x".repeat(8192));
    let trailers = format!("0\r\n{}\r\n", "a: b\r\n".repeat(33));
    let name = format!("0\r\n{}: b\r\n\r\n", "a".repeat(257));
    for (body, expected) in [
        ("\r\n", ChunkSize),
        ("g\r\n", ChunkSize),
        ("0x1\r\n", ChunkSize),
        ("-1\r\n", ChunkSize),
        (" 1\r\n", ChunkSize),
        ("1 \r\n", ChunkSize),
        ("1\n", ChunkSize),
        ("1000000000000000\r\n", ChunkSize),
        ("1\rx", LineEnd),
        ("1;a\nb\r\n", ChunkExtension),
        ("1;\0\r\n", ChunkExtension),
        (&extension, ChunkExtension),
        ("1\r\nabc\r\n", ChunkEnd),
        ("1\r\na\n", ChunkEnd),
        ("1\r\na\r\r", ChunkEnd),
        ("0\r\n\n", Trailer),
        ("0\r\n\rx", LineEnd),
        ("0\r\n a: b\r\n\r\n", Trailer),
        ("0\r\na : b\r\n\r\n", Trailer),
        ("0\r\na\r\n\r\n", Trailer),
        ("0\r\na: \0\r\n\r\n", Trailer),
        ("0\r\na: b\n\r\n", Trailer),
        ("0\r\na: b\rc\r\n\r\n", LineEnd),
        ("0\r\nGET / HTTP/1.1\r\n\r\n", Trailer),
        (&trailer, Trailer),
        (&trailers, Trailer),
        (&name, Trailer),
    ] {
        let text = format!("{head}{body}");
        let read = oracle::read(text.as_bytes(), BOUNDS, &[]);
        assert_eq!(read.fault, Some(expected), "{body:?}");
        assert!(read.requests.len() == 1 && read.requests[0].body.is_none(), "{body:?} has no end");
        assert!((head.len()..text.len()).contains(&read.taken), "{body:?}");
    }
}

#[test]
fn a_malformed_request_reports_its_request_line_if_valid() {
    let line = |text: &str| {
        let malformed = RequestReader::new(BOUNDS).read(&mut text.as_bytes().into()).unwrap_err();
        format!("{} {} {:?}", malformed.head.method(), malformed.head.uri(), malformed.head.version())
    };
    assert_eq!(line("\r\nPOST /x?y HTTP/1.0\r\na : b\r\n\r\n"), "POST /x?y HTTP/1.0");
    assert_eq!(line("nothing\r\n"), "- * HTTP/1.1");
}

#[test]
fn keep_alive_expect_and_te_are_parsed_from_the_head() {
    let read = |text: &str| {
        let request = RequestReader::new(BOUNDS).read(&mut text.as_bytes().into()).unwrap().unwrap();
        (request.keeps_alive, request.expects_continue, request.takes_trailers)
    };
    let one = "POST / HTTP/1.1\r\ncontent-length: 1\r\n";
    assert_eq!(read(&format!("{one}\r\n")), (true, false, false));
    assert_eq!(read(&format!("{one}connection: te, Close\r\nconnection: keep-alive\r\n\r\n")), (false, false, false));
    assert_eq!(read(&format!("{one}Expect: 100-Continue\r\nTE: gzip\r\nte: trailers\r\n\r\n")), (true, true, true));
    assert_eq!(read("POST / HTTP/1.1\r\nexpect: 100-continue\r\n\r\n"), (true, false, false));
    let old = "POST / HTTP/1.0\r\ncontent-length: 1\r\nexpect: 100-continue\r\n";
    assert_eq!(read(&format!("{old}\r\n")), (false, false, false));
    assert_eq!(read(&format!("{old}connection: Keep-Alive\r\n\r\n")), (true, false, false));
}

#[test]
fn values_and_bodies_are_not_copied() {
    let mut come =
        bytes::BytesMut::from("POST /abc HTTP/1.1\r\nx-a: value\r\ncontent-length: 4\r\n\r\nbody".as_bytes());
    let room = come.as_ptr_range();
    let mut request = RequestReader::new(BOUNDS).read(&mut come).unwrap().unwrap();
    let Ok(Some(BodyPiece::Data(data))) = request.body.read(&mut come) else { panic!("no body") };
    for part in [request.head.headers()["x-a"].as_bytes(), request.head.uri().path().as_bytes(), &data] {
        assert!(room.contains(&part.as_ptr()), "{part:?}");
    }
}

#[test]
fn every_fault_has_a_unique_reason() {
    let words: std::collections::BTreeSet<&str> = Fault::ALL.iter().map(|fault| fault.reason().code()).collect();
    assert_eq!(words.len(), Fault::ALL.len());
    assert!(Fault::ALL.iter().all(|fault| !fault.detail().is_empty()));
}

/// Generates streams of valid requests, request fragments and bytes that attackers insert between them.
fn stream() -> impl Strategy<Value = Vec<u8>> {
    let good = prop_oneof![
        Just("GET /a HTTP/1.1\r\nhost: a\r\n\r\n".to_owned()),
        Just("GET http://h/a?b HTTP/1.0\r\nconnection: keep-alive\r\n\r\n".to_owned()),
        "[a-z\r\n]{0,12}".prop_map(|body| format!("POST /b HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len())),
        ("[a-z\r\n ]{1,20}", "(;[a-z=]{0,5})?", "(t: u\r\n)?").prop_map(|(data, extension, trailer)| {
            let size = data.len();
            format!(
                "PUT /c HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n{size:x}{extension}\r\n{data}\r\n0\r\n{trailer}\r\n"
            )
        }),
    ];
    let piece = prop::sample::select(vec![
        "GET",
        "POST ",
        "/",
        "/a",
        "*",
        "http://",
        " HTTP/1.1",
        " HTTP/1.0",
        "\r\n",
        "\r\n\r\n",
        "\n",
        "\r",
        " ",
        "\t",
        "\0",
        ":",
        "host: a",
        "content-length: 3",
        "Content-Length: 0",
        "transfer-encoding: chunked",
        "a:b",
        ",",
        "0",
        "3",
        "abc",
        ";x",
        "0\r\n\r\n",
        "5\r\nhello\r\n",
        "connection: close\r\n",
        "expect: 100-continue\r\n",
        "#",
        "?",
        "te: trailers\r\n",
        "connection: keep-alive, x\r\n",
        "connection: close, \u{e4}\r\n",
        "upgrade: h2c\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ])
    .prop_map(str::to_owned);
    let noise = prop::collection::vec(any::<u8>(), 0..6).prop_map(|noise| String::from_utf8_lossy(&noise).into_owned());
    let part = prop_oneof![6 => good, 3 => piece, 1 => noise];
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
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    #[test]
    fn hyper_finds_the_same_requests(bytes in stream(), pieces in prop::collection::vec(0_usize..24, 0..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(oracle::check(&bytes, BOUNDS, &pieces));
    }
}

/// `cargo test -p quorate --release -- --ignored --nocapture cost_of_a_head`
#[test]
#[ignore = "by-hand: a measurement"]
fn cost_of_a_head() {
    let plain = b"GET /orders/17 HTTP/1.1\r\nHost: api.example.com\r\nX-Api-Key: qk_0123456789abcdef_0123456789abcdef0123456789abcdef0123456789abcdef\r\nUser-Agent: curl/8.5.0\r\nAccept: */*\r\n\r\n";
    let bounds = Bounds { head_bytes_max: 64 * 1024, fields_max: 100 };
    let mut reader = RequestReader::new(bounds);
    let mut best = std::time::Duration::MAX;
    for _ in 0..20 {
        let began = std::time::Instant::now();
        for _ in 0..100_000 {
            let mut come = bytes::BytesMut::from(std::hint::black_box(&plain[..]));
            let read = reader.read(&mut come);
            assert!(std::hint::black_box(read).is_ok_and(|request| request.is_some()));
        }
        best = best.min(began.elapsed());
    }
    println!("{} bytes: {:.0} ns", plain.len(), best.as_nanos() as f64 / 100_000.0);
}

#[test]
fn header_name_comparison_ignores_only_ascii_case() {
    for known in (b'a'..=b'z').chain(b'0'..=b'9').chain(*b"-") {
        for byte in (b' '..=u8::MAX).chain(*b"\t") {
            assert_eq!(is_named(&[b'X', byte], &[b'x', known]), byte.eq_ignore_ascii_case(&known), "{byte} {known}");
        }
    }
    assert!(!is_named(b"t", b"te") && !is_named(b"tea", b"te"));
}
