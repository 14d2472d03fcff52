//! Text files in the encodings and with the line ends that editors and shells write.

use units::text_file::read;

fn told(bytes: &[u8]) -> String {
    read(bytes, 64).unwrap_or_else(|error| error.to_string())
}

fn wide(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

#[test]
fn every_unicode_encoding_gives_the_same_text() {
    let text = "a: ü😀\r\nb: 2\n";
    let marked = format!("\u{feff}{text}");
    for bytes in [wide(&marked, u16::to_le_bytes), wide(&marked, u16::to_be_bytes), marked.into_bytes(), text.into()] {
        assert_eq!(told(&bytes), text, "{bytes:?}");
    }
}

#[test]
fn lines_that_end_with_a_carriage_return_alone_are_an_error() {
    assert_eq!(told(b"a\rb\rc\r\n"), "lines end with CR alone: save it with LF or CRLF");
    assert_eq!(told(b"# a\rb\nc\n"), "# a\rb\nc\n");
    assert_eq!(told(b"a\r"), "a\r");
}

#[test]
fn unreadable_text_is_reported_with_its_line_and_the_remedy() {
    assert_eq!(told(b"a\r\nb\r\nB\xfcro"), "line 3 is not valid UTF-8: save it as UTF-8");
    assert_eq!(told(b"a\0b\0"), "the file is UTF-16 without a byte-order mark: save it as UTF-8");
    assert_eq!(told(b"\xff\xfea\0\n\0b"), "line 2 is not valid UTF-16LE: save it as UTF-8");
    assert_eq!(told(b"\xff\xfe\0\0a\0\0\0"), "the file is UTF-32: save it as UTF-8");
    assert!(told(b"PK\x03\x04").contains("export it as CSV"));
    assert_eq!(told(&[b'a'; 64]).len(), 64);
    assert_eq!(told(&[b'a'; 65]), "the file is too large (maximum 64 bytes)");
}
