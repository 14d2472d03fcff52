//! Frozen encodings: later releases must read what this release writes to logs, checkpoints and snapshots. Each file in
//! `tests/frozen/` holds one value of `frozen/values.rs`, in hexadecimal. A failure here means that nodes of two
//! releases would not understand each other. A new variant needs a new value: `UPDATE_GOLDEN=1` writes missing files
//! and never changes an existing one.

#![allow(clippy::unwrap_used, clippy::panic, clippy::expect_used, reason = "a test fails by panicking")]

mod accounts;
mod addresses;
mod barred;
mod billing;
mod crowds;
mod keys;
mod owners;
mod packed;
mod places;
mod quota;
mod revocations;
mod suspensions;
mod teams;
mod upkeep;
mod usage_ledger;
mod values;
mod zones;

use bincode::config::standard;
use machine::outcome::{Field, ObjectKind};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, fmt::Debug, fs, path::PathBuf};

/// Checks values against their files.
struct Frozen {
    folder: PathBuf,
    seen: BTreeSet<String>,
    wrong: Vec<String>,
}

impl Frozen {
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        let file = format!("{name}.hex");
        let path = self.folder.join(&file);
        let bytes = bincode::serde::encode_to_vec(value, standard()).unwrap();
        assert!(self.seen.insert(file), "two values are called {name}");
        if !path.exists() && std::env::var_os("UPDATE_GOLDEN").is_some_and(|value| value == "1") {
            fs::write(&path, to_hex(&bytes)).unwrap();
        }
        let Ok(text) = fs::read_to_string(&path) else {
            self.wrong.push(format!("{name}: there is no {}", path.display()));
            return;
        };
        let frozen = from_hex(&text);
        match bincode::serde::decode_from_slice::<T, _>(&frozen, standard()) {
            Ok((read, length)) if read == *value && length == frozen.len() => {}
            Ok((read, _)) => self.wrong.push(format!("{name}: reads as {read:?}")),
            Err(error) => self.wrong.push(format!("{name}: cannot be read: {error}")),
        }
        if bytes != frozen {
            self.wrong.push(format!("{name}: is written as\n{}", to_hex(&bytes)));
        }
    }

    /// Checks one value of each variant of an enum, in order.
    fn check_variants<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, values: &[T]) {
        for (number, value) in values.iter().enumerate() {
            let bytes = bincode::serde::encode_to_vec(value, standard()).unwrap();
            assert_eq!(bytes.first().copied(), u8::try_from(number).ok(), "{name}: {value:?} is not variant {number}");
            self.check(&format!("{name}-{number:02}"), value);
        }
        // The next variant number must fail to decode, which proves that no variant was left out.
        let mut next = vec![u8::try_from(values.len()).unwrap()];
        next.extend([0; 1024]);
        let read = bincode::serde::decode_from_slice::<T, _>(&next, standard());
        let problem = read.map(drop).expect_err(&format!("{name}: a variant has no value here")).to_string();
        assert!(problem.contains("variant"), "{name}: a variant has no value here: {problem}");
    }
}

#[test]
fn encodings_match_the_frozen_files() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/frozen");
    let mut frozen = Frozen { folder, seen: BTreeSet::new(), wrong: Vec::new() };
    frozen.check("entry", &values::entry());
    frozen.check_variants("actor", &values::actors());
    frozen.check_variants("precondition", &values::preconditions());
    frozen.check_variants(
        "command",
        &[
            values::commands(),
            billing::commands(),
            owners::commands(),
            upkeep::commands(),
            usage_ledger::commands(),
            teams::commands(),
            packed::commands(),
            accounts::commands(),
            vec![zones::command()],
            barred::commands(),
            addresses::commands(),
            vec![revocations::command()],
            keys::commands(),
        ]
        .concat(),
    );
    frozen.check_variants(
        "change",
        &[
            values::later_changes(),
            vec![billing::change()],
            owners::changes(),
            vec![teams::change(), suspensions::change()],
        ]
        .concat(),
    );
    frozen.check_variants("suspended", &values::suspended());
    frozen.check_variants("suspension_notice", &suspensions::notices());
    frozen.check_variants("revoked", &values::revoked());
    frozen.check_variants("outcome", &values::outcomes());
    frozen.check_variants(
        "refusal",
        &[values::refusals(), vec![billing::rejections().remove(0).into()], teams::rejections(), vec![keys::REJECTION]]
            .concat(),
    );
    frozen
        .check_variants("object", &[values::nouns(), vec![ObjectKind::BarredName, ObjectKind::AddressReport]].concat());
    frozen.check_variants(
        "field",
        &[values::fields(), upkeep::fields(), vec![zones::FIELD, suspensions::FIELD, Field::Addresses]].concat(),
    );
    frozen.check_variants(
        "kind",
        &[values::kinds(), vec![machine::resource::Kind::Team, machine::resource::Kind::Listener]].concat(),
    );
    frozen.check_variants("team_item", &teams::items());
    frozen.check_variants("suspension_target", &teams::targets());
    frozen.check_variants("role", &[values::roles(), owners::roles()].concat());
    frozen.check_variants("standing", &values::standings());
    frozen.check_variants("phase", &values::phases());
    frozen.check_variants("key_pause", &keys::PAUSES);
    frozen.check_variants("key_origin", &values::key_origins());
    frozen.check_variants(
        "record_key",
        &[
            values::record_keys(),
            vec![billing::record_key()],
            owners::record_keys(),
            upkeep::record_keys(),
            places::record_keys(),
            teams::record_keys(),
            vec![zones::RECORD_KEY],
            suspensions::record_keys(),
            vec![crowds::record_key()],
            vec![suspensions::rule_record_key()],
            barred::record_keys(),
            addresses::record_keys(),
        ]
        .concat(),
    );
    frozen.check_variants(
        "record",
        &[
            values::records(),
            vec![billing::record()],
            owners::records(),
            upkeep::records(),
            places::records(),
            teams::records(),
            vec![zones::record()],
            suspensions::records(),
            vec![crowds::record()],
            barred::records(),
            vec![crowds::shrunk_record()],
            addresses::records(),
            vec![keys::record()],
        ]
        .concat(),
    );
    frozen.check("record-quota_bucket", &quota::plain_record());
    frozen.check_variants("rule", &[values::rules(), vec![places::RULE]].concat());
    frozen.check_variants("window", &[values::windows(), billing::windows()].concat());
    frozen.check_variants("adjustment_action", &[billing::actions(), usage_ledger::actions()].concat());
    frozen.check_variants("adjustment_rejection", &[billing::rejections(), usage_ledger::rejections()].concat());
    frozen.check_variants("billing_key", &[billing::keys(), usage_ledger::keys(), accounts::keys()].concat());
    frozen.check_variants("book_step", &accounts::steps());
    frozen.check_variants(
        "billing_record",
        &[
            billing::records(),
            usage_ledger::records(),
            packed::records(),
            accounts::records(),
            vec![accounts::jumps()],
            accounts::minutes_and_lag(),
        ]
        .concat(),
    );
    frozen.check("token_plan_report", &billing::token_plan().report());
    frozen.check("timed_use_report", &accounts::report());
    frozen.check("use_reports", &usage_ledger::reports());
    frozen.check_variants("consumer_part", &usage_ledger::consumer_parts());
    frozen.check("answer", &values::answer());
    frozen.check("share_grants", &values::share_grants());
    frozen.check("quota_reports", &quota::reports());
    frozen.check("refill-reported", &machine::allowance::Refill::Reported { ttl_us: 2_000_004 });
    frozen.check_variants("consumer_edit", &owners::consumer_edits());
    frozen.check_variants("ownable", &owners::ownables());
    frozen.check("recall", &values::recall());
    frozen.check("place_reports", &places::reports());
    frozen.check("crowd_reports", &crowds::reports());
    frozen.check("shrunk_report", &crowds::shrunk_report());
    frozen.check("lowered_meter", &crowds::lowered_meter());
    frozen.check("place_grants", &places::grants());
    frozen.check("place_recall", &places::recall());
    for entry in fs::read_dir(&frozen.folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.ends_with(".hex") && !frozen.seen.contains(&name) {
            frozen.wrong.push(format!("{name}: no value belongs to it; what was once written must still be read"));
        }
    }
    assert!(frozen.wrong.is_empty(), "\n{}", frozen.wrong.join("\n"));
}

fn to_hex(bytes: &[u8]) -> String {
    let line = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    bytes.chunks(32).map(line).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let pairs = digits.chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
    pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
}
