//! Node settings as editors save them.

use std::{fs, process::Command};
use tests::programs;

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
