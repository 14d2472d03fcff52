//! Logs of earlier feature levels must give the states and replies that they gave then. Each file in
//! `tests/logs/` has a first state, and entries with the digest after each. `UPDATE_GOLDEN=1` writes missing files, and
//! never changes an existing one.

use super::{moves::Dice, *};
use bincode::{
    config::standard,
    serde::{decode_from_slice, encode_to_vec},
};
use machine::{Record, RecordKey};
use sha2::{Digest, Sha256};
use std::{fs, path::Path};

type FrozenLog = (Vec<(RecordKey, Record)>, Vec<(Entry, [u8; 4])>);

#[test]
fn logs_of_older_levels_replay_unchanged() {
    for (level, raised) in [(14, 15), (16, 17), (18, 19), (20, 20), (21, 21), (22, 22), (23, 23), (24, 24)] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/logs/level-{level}.bin"));
        if !path.exists() && std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, encode_to_vec(generated(level, raised), standard()).unwrap()).unwrap();
        }
        let (first, entries): FrozenLog = decode_from_slice(&fs::read(path).unwrap(), standard()).unwrap().0;
        let mut state = State::from_records(first).unwrap();
        for (number, (entry, digest)) in entries.iter().enumerate() {
            assert_eq!(digest_after(&mut state, entry), *digest, "level {level}, entry {number}: {entry:?}");
        }
    }
}

/// Applies an entry, and digests its replies and all records that it has changed.
fn digest_after(state: &mut State, entry: &Entry) -> [u8; 4] {
    let before = state.clone();
    let answers = state.apply_entry(2, entry).answers;
    let bytes = encode_to_vec((answers, state.changes_since(&before)), standard()).unwrap();
    Sha256::digest(bytes)[..4].try_into().unwrap()
}

fn generated(level: u32, raised: u32) -> FrozenLog {
    let (mut shop, mut dice) = (Shop::at_level(level, 5, Window::Hour, ""), Dice::new(level.into()));
    let (mut state, mut held) = (shop.state.clone(), Vec::new());
    shop.log.clear();
    for number in 0..600 {
        match number {
            200 => shop.write(Command::RaiseFeatureLevel { level: raised }),
            550 => shop.restore(8),
            _ => shop.play(&mut dice, &mut held),
        }
    }
    let first = state.records().collect();
    (first, shop.log.iter().map(|entry| (entry.clone(), digest_after(&mut state, entry))).collect())
}
