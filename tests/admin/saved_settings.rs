//! Node settings, and the files that they name, as editors save them.

use std::{fs, process::Command};
use tests::programs;

/// A text with CRLF and a byte-order mark, as UTF-16 and as UTF-8.
pub fn as_windows_saves(text: &str) -> [Vec<u8>; 2] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into()]
}

#[test]
fn every_file_that_settings_name_may_have_a_byte_order_mark() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let settings = r#"name = "a"
gateway = { bind = "off", firewall_rules = "firewall" }
gateway_tls = { certificates = [{ certificate = "own.pem", key = "own.key" }], client_ca = "clients.pem" }
"#;
    let files = [
        ("node.toml", settings.to_owned()),
        ("own.pem", made.cert.pem()),
        ("own.key", made.signing_key.serialize_pem()),
        ("clients.pem", made.cert.pem()),
        ("firewall/rules/own.conf", "SecRule ARGS \"@contains x\" \"id:1,phase:2,deny\"\n".to_owned()),
    ]
    .map(|(name, text)| (folder.path().join(name), text));
    fs::create_dir_all(folder.path().join("firewall/rules")).unwrap();
    for (file, text) in &files {
        fs::write(file, text).unwrap();
    }
    let check = || tests::cluster::quorate(&["check", files[0].0.to_str().unwrap()]);
    for (file, text) in &files {
        for bytes in as_windows_saves(text) {
            fs::write(file, bytes).unwrap();
            assert_eq!(check().code, 0, "{}", check());
        }
        fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        assert!(check().stderr.contains("UTF-16 without a byte-order mark"), "{}", check());
        fs::write(file, text).unwrap();
    }
}

#[test]
fn an_invalid_setting_is_reported_with_its_place_in_any_encoding() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    for (text, error) in [
        ("\u{feff}# Site A\r\nname = \"k\u{f6}ln\"\r\n", "node.toml:2:8: name: "),
        ("name = \"a\"\n[cluster]\nbind = \"off\"\n", "node.toml:3:8: cluster.bind: "),
        ("name =\u{a0}\"a\"\n", "column 7 has a no-break space"),
    ] {
        let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
        for bytes in [text.into(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()] {
            fs::write(&file, bytes).unwrap();
            let output = Command::new(programs::quorate()).arg("check").arg(&file).output().unwrap();
            assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
        }
    }
}
