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
    for saved in [text.to_owned(), format!("\u{feff}{text}")] {
        for bytes in [wide(&saved, u16::to_le_bytes), wide(&saved, u16::to_be_bytes), saved.into_bytes()] {
            assert_eq!(told(&bytes), text, "{bytes:?}");
        }
    }
}

#[test]
fn a_carriage_return_ends_lines_only_where_most_lines_end_so() {
    assert_eq!(told(b"a\rb\rc\r\n"), "a\nb\nc\n");
    assert_eq!(told(b"# a\rb\nc\n"), "# a\rb\nc\n");
}

#[test]
fn unreadable_text_is_reported_with_its_line_and_the_remedy() {
    assert_eq!(told(b"a\r\nb\r\nB\xfcro"), "line 3 is not valid UTF-8: save it as UTF-8");
    assert_eq!(told(b"a\rB\xfcro"), "line 2 is not valid UTF-8: save it as UTF-8");
    assert_eq!(told(b"\xff\xfea\0\n\0b"), "line 2 is not valid UTF-16: save it as UTF-8");
    assert_eq!(told(b"\xff\xfe\0\0a\0\0\0"), "the file is UTF-32: save it as UTF-8");
    assert!(told(b"PK\x03\x04").contains("export it as CSV"));
    assert_eq!(told(&[b'a'; 64]).len(), 64);
    assert_eq!(told(&[b'a'; 65]), "the file is too large (maximum 64 bytes)");
}
