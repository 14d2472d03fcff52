//! Files as editors, shells and other programs save them: read, or rejected with the place and the cause.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::{
    ImportChoices, ImportSource,
    command::{ImportOptions, ReportFormat, run},
};
use resources::tree;
use serde_json::json;
use std::fs;

/// The resource file and the key file, or the error.
fn imported(source: ImportSource, bytes: &[u8]) -> Result<String, String> {
    let folder = tempfile::tempdir().unwrap();
    let [file, output, keys] = ["input", "output", "keys"].map(|name| folder.path().join(name));
    fs::write(&file, bytes).unwrap();
    let options = ImportOptions {
        source,
        file,
        output: Some(output.clone()),
        keys: Some(keys.clone()),
        report: ReportFormat::Text,
        env: Vec::new(),
        choices: ImportChoices::default(),
    };
    run(&options).map_err(|error| error.to_string())?;
    Ok([output, keys].map(|file| fs::read_to_string(file).unwrap_or_default()).concat())
}

fn resource_errors(text: &str) -> Vec<String> {
    resources::parse("f", text).err().unwrap_or_default().iter().map(ToString::to_string).collect()
}

#[test]
fn every_user_of_a_password_file_is_found() {
    let wide: Vec<u8> = "\u{feff}ann:x\r\nbob:x\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [&wide[..], b"#\n#\nann:x\rbob:x\n", "\u{feff}ann:x\n\u{feff}bob:x".as_bytes()] {
        let text = imported(ImportSource::Htpasswd, bytes).unwrap();
        assert!(text.ends_with("\"ann\",ann@users\n\"bob\",bob@users\n"), "{text}");
    }
}

#[test]
fn nginx_may_have_another_encoding_only_in_comments() {
    let with = |line: &[u8]| {
        let text = [b"server { location / {\n", line, b"\nproxy_pass http://a.test; } }"].concat();
        imported(ImportSource::Nginx, &text)
    };
    assert!(with(b"# it's f\xfcr us\nproxy_set_header A 'b';# \xe4").unwrap().contains("a.test"));
    for line in [&b"proxy_set_header A \"b #\xfc\";"[..], b"proxy_set_header A b#\xfc;"] {
        assert!(with(line).unwrap_err().ends_with(":2:1: the line is not valid UTF-8: save the file as UTF-8"));
    }
}

#[test]
fn quoted_strings_of_other_products_need_no_indentation() {
    let text = "a:\n  b: \"one\n\ntwo's\nthree\"\n  c: ['x\ny', z]\nd: 1\n";
    let root = tree::read("f", text).unwrap();
    assert_eq!(tree::to_json(&root).unwrap(), json!({ "a": { "b": "one\ntwo's three", "c": ["x y", "z"] }, "d": 1 }));
    let z = tree::position_of(&root, "/a/c/1");
    assert_eq!((z.line, z.column, z.offset), (7, 5, text.find('z')));
    assert_eq!(tree::read("f", "a:\n  b: \"one\nc: 2\n").unwrap_err().line, 2);
}

#[test]
fn a_comment_in_json_is_an_error_and_hides_no_field() {
    for text in ["{\"a\": \"//\\\"\",\n  // b\n  \"c\": 1}", "{\"a\": 1,\n  /* b */ \"c\": 1}", "\n  // a\n{}"] {
        assert!(tree::read("f", text).unwrap_err().to_string().starts_with("f:2:3: JSON has no comments"), "{text}");
    }
    for text in ["{ a: [/*, /*/b] }", "{\"a\": \"http://b\"} # // c"] {
        assert!(tree::read("f", text).is_ok(), "{text}");
    }
}

#[test]
fn a_character_that_looks_like_a_space_is_named() {
    for text in ["consumers:\n  a:\n    x: y\n    plan:\u{a0}gold\n    z: y\n", "consumers: {}\n\u{a0}routes: {}\n"] {
        assert!(resource_errors(text).concat().contains("has a no-break space, U+00A0"), "{text}");
    }
}

#[test]
fn a_whole_number_may_have_a_decimal_point() {
    let errors = |burst| resource_errors(&format!("limits: {{ a: {{ rate: 10/s, burst: {burst}, per: key }} }}"));
    assert_eq!(errors("20.0"), [""; 0]);
    assert!(errors("20.5").concat().ends_with("must be a whole number, not 20.5"));
}
