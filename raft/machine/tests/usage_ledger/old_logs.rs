//! Logs of earlier feature levels must give the states and replies that they gave then. A log in `tests/logs/` has a
//! first state, and entries with the digest after each. `UPDATE_GOLDEN=1` writes missing files, and never changes an
//! existing one.

mod conversions;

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
    let levels = [(14, 15), (16, 17), (18, 19)].into_iter().chain((20..=27).map(|level| (level, level)));
    // These go from the usage history, and from the first ledger, to books in one step.
    for (level, raised) in levels.chain([(15, 25), (17, 25)]) {
        let bytes = frozen(&format!("level-{level}"), || encode_to_vec(generated(level, raised), standard()).unwrap());
        replay(&format!("level {level}"), decode_from_slice(&bytes, standard()).unwrap().0);
    }
}

fn frozen(name: &str, generate: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/logs/{name}.bin"));
    if !path.exists() && std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, generate()).unwrap();
    }
    fs::read(path).unwrap()
}

fn replay(name: &str, (first, entries): FrozenLog) {
    let mut state = State::from_records(first).unwrap();
    for (number, (entry, digest)) in entries.iter().enumerate() {
        assert_eq!(digest_after(&mut state, entry), *digest, "{name}, entry {number}: {entry:?}");
    }
}

/// The log of what `play` does to a shop.
fn recorded(mut shop: Shop, play: impl FnOnce(&mut Shop)) -> FrozenLog {
    let mut state = shop.state.clone();
    shop.log.clear();
    play(&mut shop);
    let first = state.records().collect();
    (first, shop.log.iter().map(|entry| (entry.clone(), digest_after(&mut state, entry))).collect())
}

/// Applies an entry, and digests its replies and all records that it has changed.
fn digest_after(state: &mut State, entry: &Entry) -> [u8; 4] {
    let before = state.clone();
    let answers = state.apply_entry(2, entry).answers;
    let bytes = encode_to_vec((answers, state.changes_since(&before)), standard()).unwrap();
    Sha256::digest(bytes)[..4].try_into().unwrap()
}

fn generated(level: u32, raised: u32) -> FrozenLog {
    let (mut dice, mut held) = (Dice::new(level.into()), Vec::new());
    recorded(Shop::at_level(level, 5, Window::Hour, ""), |shop| {
        for number in 0..600 {
            match number {
                200 => shop.write(Command::RaiseFeatureLevel { level: raised }),
                550 => shop.restore(8),
                _ => shop.play(&mut dice, &mut held),
            }
        }
    })
}
