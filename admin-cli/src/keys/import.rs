//! `quoratectl keys import`: imports keys by their SHA-256 hashes, from CSV or JSON lines. The whole file is validated,
//! locally and by the cluster, before any key is imported. An interrupted import can be repeated: existing keys are
//! left unchanged. If one of them has another secret, the command fails once it has imported the others.

use super::{csv::CsvColumns, keys, users};
use crate::exit::{Exit, Failure};
use crate::file;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use proto::admin::{ImportKey, ImportKeysRequest, Place, StatusRequest, cluster_client::ClusterClient};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::path::Path;

/// Enough for one line for each of the two million keys that a cluster can hold.
const FILE_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Keys per write. The cluster accepts more, but log entries should be small.
const BATCH_KEYS: usize = 2_000;
/// Maximum errors reported at once. A file with more is probably in a different format.
const PLACES_MAX: usize = 100;
/// The hint for an interrupted import.
const AGAIN: &str = "repeat the same import: existing keys are left unchanged";
const COLUMNS: CsvColumns =
    CsvColumns { known: &["sha256", "consumer", "name", "scopes", "expires"], required: ["sha256", "consumer"] };

/// A key and its position in the file.
#[derive(Debug)]
struct Row {
    key: ImportKey,
    line: u32,
    /// The column at which each field begins, in characters, 1-based.
    columns: Vec<(&'static str, u32)>,
}

/// Imports a file.
pub async fn run(session: &Session, path: &Path) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        imported: usize,
        existing: usize,
        ids: Vec<String>,
        #[serde(flatten)]
        written: Written,
    }
    let (text, name) = file::read_text(path, FILE_BYTES_MAX)?;
    if users::is_list(&text) {
        return users::run(session, &text, &name).await;
    }
    let rows = parse(&text, &name)?;
    if rows.iter().any(|row| !row.key.paused_by.is_empty()) {
        check_pauses_are_known(session).await?;
    }
    if rows.len() > BATCH_KEYS {
        // The import may take several writes, so validate all batches before writing the first.
        for batch in rows.chunks(BATCH_KEYS) {
            session.client.restart();
            let request = ImportKeysRequest { dry_run: true, ..request(batch) };
            let checked = session.client.read(async |channel| keys(channel).import(request.clone()).await).await;
            checked.map_err(|failure| placed(failure, &name, batch))?;
        }
    }
    let mut ids: Vec<String> = Vec::with_capacity(rows.len());
    let (mut existing, mut revoked) = (0, 0);
    let mut last = None;
    let mut kept = Vec::new();
    let mut wider = Vec::new();
    for batch in rows.chunks(BATCH_KEYS) {
        session.client.restart();
        let request = request(batch);
        let reply = session
            .client
            .write(AGAIN, async |channel, write| {
                keys(channel).import(ImportKeysRequest { write: Some(write), ..request.clone() }).await
            })
            .await
            .map_err(|failure| partly(placed(failure, &name, batch), ids.len(), rows.len()))?;
        let places = |differing: &[String], field: &str, what: &str| {
            let differing = HashSet::<&String>::from_iter(differing);
            let rows = batch.iter().zip(&reply.ids).filter(|(_, id)| differing.contains(id));
            Vec::from_iter(rows.map(|(row, id)| Place {
                file: name.clone(),
                line: row.line,
                field: field.to_owned(),
                message: format!("the key {id} exists {what}"),
                ..Place::default()
            }))
        };
        kept.extend(places(&reply.with_other_secret, "sha256", "with a different secret, which it keeps"));
        wider.extend(places(&reply.with_more_access, "id", "without this pause or with a further scope, and stays so"));
        ids.extend(reply.ids);
        existing += reply.existing as usize;
        revoked += reply.revoked as usize;
        last = Some(Written::from_answer(reply.result)?.after(last));
    }
    let written = last.ok_or_else(|| Failure::usage(format!("{name} contains no keys"), ""))?;
    let imported = ids.len().saturating_sub(existing);
    if !kept.is_empty() {
        return Err(kept_secrets(kept, imported));
    }
    if !wider.is_empty() {
        return Err(kept_access(wider, imported));
    }
    let there = if existing == 0 { String::new() } else { format!(" Already present and unchanged: {existing}.") };
    let people = vec![Block::Text(format!("Keys imported: {imported}.{there}")), Block::Text(written.sentence())];
    let mut notices = written.notices();
    if revoked > 0 {
        notices.push(format!("warning: {revoked} of the keys are revoked and remain revoked"));
    }
    Ok(CommandOutput::new(Data { imported, existing, ids, written }, people).with_notices(notices))
}

/// A node of an older release would ignore a pause, and import the key as a valid one.
async fn check_pauses_are_known(session: &Session) -> Result<(), Failure> {
    let call = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
    if session.client.read(call).await?.feature_level < proto::KEY_EDITS_LEVEL {
        let message = format!("importing a paused key needs feature level {}", proto::KEY_EDITS_LEVEL);
        let hint = "upgrade every node, then run `quoratectl cluster finalize-upgrade`";
        return Err(Failure::new(Exit::Refused, "feature_level", message, hint));
    }
    Ok(())
}

/// The failure for keys that keep their own secret. A key that was rotated after a leak would otherwise stay open here.
fn kept_secrets(mut places: Vec<Place>, imported: usize) -> Failure {
    let message = format!("keys that keep a different secret: {}; other keys imported: {imported}", places.len());
    let hint =
        "if the secret in this cluster must end, run `quoratectl keys revoke ID`, and import a new key in its place";
    places.truncate(PLACES_MAX);
    Failure { places, ..Failure::new(Exit::Refused, "other_secret", message, hint) }
}

/// The failure for keys that permit more here than in the cluster that exported them.
fn kept_access(mut places: Vec<Place>, imported: usize) -> Failure {
    let message =
        format!("keys that keep more access than the file has: {}; other keys imported: {imported}", places.len());
    let hint = "if the file is current, run `quoratectl keys pause ID` or `keys update ID --scopes` in this cluster";
    places.truncate(PLACES_MAX);
    Failure { places, ..Failure::new(Exit::Refused, "more_access", message, hint) }
}

fn request(rows: &[Row]) -> ImportKeysRequest {
    ImportKeysRequest { keys: rows.iter().map(|row| row.key.clone()).collect(), ..ImportKeysRequest::default() }
}

/// Maps a rejection's key numbers, which count within the request, to positions in the file.
fn placed(mut failure: Failure, file: &str, rows: &[Row]) -> Failure {
    for place in &mut failure.places {
        let Some(row) = usize::try_from(place.line).ok().and_then(|number| rows.get(number.checked_sub(1)?)) else {
            continue;
        };
        let column = row.columns.iter().find(|(field, _)| *field == place.field).map_or(0, |(_, column)| *column);
        (place.file, place.line, place.column) = (file.to_owned(), row.line, column);
    }
    if let Some(first) = failure.places.first() {
        failure.message = match failure.places.len() {
            1 => format!("{file} has a row that cannot be imported"),
            PLACES_MAX.. => format!("{file} has rows that cannot be imported; these are the first"),
            several => format!("{file} has {several} rows that cannot be imported"),
        };
        failure.hint = format!("no keys were imported; fix line {} first", first.line);
    }
    failure
}

fn partly(failure: Failure, done: usize, total: usize) -> Failure {
    if total <= BATCH_KEYS {
        return failure;
    }
    failure.with_hint(&format!("the first {done} of {total} keys of the file are imported; {AGAIN}"))
}

/// Parses either format. JSON lines are recognized by a leading brace.
fn parse(text: &str, file: &str) -> Result<Vec<Row>, Failure> {
    if text.trim_start().starts_with('[') {
        return Err(Failure::usage(
            format!("{file} is a JSON array"),
            "write one object on each line, as `jq -c '.[]'` does",
        ));
    }
    let mut places = Vec::new();
    let found = if text.trim_start().starts_with('{') {
        parse_json_lines(text, &mut places)
    } else {
        parse_csv(text, &mut places)
    };
    find_duplicate_keys(&found, &mut places);
    if places.is_empty() {
        return Ok(found);
    }
    let count = places.len();
    places.truncate(PLACES_MAX);
    let places = places.into_iter().map(|place: Place| Place { file: file.to_owned(), ..place }).collect::<Vec<_>>();
    let hint = "nothing was imported; the columns are sha256,consumer,name,scopes,expires";
    let message = format!("{file} has {count} error{}", if count == 1 { "" } else { "s" });
    Err(Failure { places, ..Failure::new(Exit::Usage, "invalid", message, hint) })
}

/// Reports rows that repeat an earlier key: two programs would share a key that could only be revoked for both.
fn find_duplicate_keys(rows: &[Row], places: &mut Vec<Place>) {
    let mut seen: HashMap<&str, u32> = HashMap::with_capacity(rows.len());
    for row in rows {
        if let Some(first) = seen.insert(&row.key.sha256, row.line) {
            let message = format!("duplicate of the key on line {first}");
            let column = row.columns.iter().find(|(field, _)| *field == "sha256").map_or(0, |(_, column)| *column);
            places.push(Place { line: row.line, column, field: "sha256".into(), message, ..Place::default() });
        }
    }
}

/// How a key of this product begins, and a length that only one with its secret exceeds.
const KEY_PREFIX: &str = "qk_";
const KEY_CHARS_MIN: usize = 40;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyRecord {
    sha256: String,
    consumer: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    scopes: Vec<String>,
    #[serde(default)]
    expires: Option<String>,
    /// Only in the lines of `keys export`.
    #[serde(default)]
    id: String,
    /// Only in the lines of `keys export`.
    #[serde(default)]
    paused_by: String,
}

fn parse_json_lines(text: &str, places: &mut Vec<Place>) -> Vec<Row> {
    let mut found = Vec::new();
    for (number, line) in (1u32..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        match serde_json::from_str::<KeyRecord>(line) {
            Ok(key) => {
                let column = |field: &&'static str| {
                    let begin = line.get(..line.find(&format!("\"{field}\""))?)?;
                    Some((*field, column_after(begin)))
                };
                found.extend(checked(key, number, COLUMNS.known.iter().filter_map(column).collect(), places));
            }
            Err(error) => {
                let column = u32::try_from(error.column()).unwrap_or(0);
                let message = error.to_string();
                let message = message.split(" at line ").next().unwrap_or_default();
                // The line may hold a key itself, so a value of the wrong type is not quoted.
                let message = match message.rsplit_once(", expected ").filter(|_| message.starts_with("invalid ")) {
                    Some((_, expected)) => format!("invalid type: expected {expected}"),
                    None => message.to_owned(),
                };
                places.push(Place { line: number, column, message, ..Place::default() });
            }
        }
    }
    found
}

fn parse_csv(text: &str, places: &mut Vec<Place>) -> Vec<Row> {
    let mut found = Vec::new();
    COLUMNS.read(text, places, |row, places| {
        let field = |name: &str| row.text(name).trim().to_owned();
        let scopes = row.text("scopes").split(|letter: char| letter.is_whitespace() || ";,|".contains(letter));
        let record = KeyRecord {
            sha256: field("sha256"),
            consumer: field("consumer"),
            name: field("name"),
            scopes: scopes.filter(|scope| !scope.is_empty()).map(str::to_owned).collect(),
            expires: Some(field("expires")),
            id: String::new(),
            paused_by: String::new(),
        };
        let columns = row.cells.iter().map(|(name, cell)| (*name, cell.column)).collect();
        found.extend(checked(record, row.line, columns, places));
    });
    found
}

fn checked(line: KeyRecord, number: u32, columns: Vec<(&'static str, u32)>, places: &mut Vec<Place>) -> Option<Row> {
    let mut wrong = |field: &str, message: String| {
        let column = columns.iter().find(|(name, _)| *name == field).map_or(0, |(_, column)| *column);
        places.push(Place { line: number, column, field: field.to_owned(), message, ..Place::default() });
    };
    let sha256 = line.sha256.to_ascii_lowercase();
    let mut good = true;
    if sha256.len() != 64 || !sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        wrong("sha256", "not 64 hexadecimal digits".into());
        good = false;
    }
    if line.consumer.is_empty() {
        wrong("consumer", "empty".into());
        good = false;
    }
    // The key would be printed in the row's error, or stored as its name.
    let expires = line.expires.as_deref().unwrap_or_default();
    let texts = [("consumer", &*line.consumer), ("name", &line.name), ("expires", expires)];
    let scopes = line.scopes.iter().map(|scope| ("scopes", &**scope));
    let is_key = |text: &str| text.starts_with(KEY_PREFIX) && text.len() > KEY_CHARS_MIN;
    if let Some((field, _)) = texts.into_iter().chain(scopes).find(|(_, text)| is_key(text)) {
        wrong(field, "this is an API key: the file must hold only its hash, in `sha256`".into());
        return None;
    }
    let expires_at_ms = match expiry(expires) {
        Ok(ms) => ms,
        Err(message) => {
            wrong("expires", message);
            good = false;
            0
        }
    };
    let KeyRecord { consumer, name, scopes, id, paused_by, .. } = line;
    let key = ImportKey { consumer, name, scopes, sha256, expires_at_ms, id, paused_by };
    good.then_some(Row { key, line: number, columns })
}

/// Parses an expiry. A plain date is midnight UTC, as in resource files.
fn expiry(text: &str) -> Result<u64, String> {
    let parsed =
        moment::parse_expiry(text).or_else(|error| moment::parse(&format!("{text}T00:00:00Z")).map_err(|_| error));
    let is_date = text.starts_with(|first: char| first.is_ascii_digit()) && text.matches(['/', '.', '-']).count() >= 2;
    match parsed {
        // 0 means that the key never expires.
        Ok(0) if is_date => Ok(1),
        Err(_) if text.parse::<jiff::civil::DateTime>().is_ok() && text.contains(':') => {
            Err(format!("`{text}` has no time zone: add Z for UTC, or an offset such as +01:00"))
        }
        Err(_) if is_date => {
            Err(format!("`{text}` is ambiguous or not a date: write year, month and day, as in 2026-01-31"))
        }
        other => other,
    }
}

/// The 1-based column that follows this line prefix.
fn column_after(begin: &str) -> u32 {
    u32::try_from(begin.chars().count()).unwrap_or(u32::MAX).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHA: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
    const OTHER: &str = "3cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";

    #[test]
    fn csv_in_any_order_with_quotes() {
        let text = format!(
            "consumer,sha256,name,scopes,expires\r\nacme,{SHA},\"a \"\"big\"\", key\",read write,2030-01-01T00:00:00Z\r\n\n\
             acme,{},,,\n",
            OTHER.to_uppercase()
        );
        let found = parse(&text, "f").unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!(
            found[0].key,
            ImportKey {
                consumer: "acme".into(),
                name: "a \"big\", key".into(),
                scopes: vec!["read".into(), "write".into()],
                sha256: SHA.into(),
                expires_at_ms: 1_893_456_000_000,
                ..ImportKey::default()
            }
        );
        assert_eq!((found[1].key.sha256.as_str(), found[1].key.expires_at_ms), (OTHER, 0));
        assert_eq!((found[0].line, found[1].line), (2, 4));
        assert_eq!(found[0].columns[2], ("name", 71));
        assert_eq!(found[0].columns[3], ("scopes", 88));
    }

    #[test]
    fn a_plain_date_is_midnight_utc_and_an_ambiguous_one_is_an_error() {
        let found = parse(&format!("sha256;consumer;expires\n{SHA};acme;2030-01-01\n"), "f").unwrap();
        assert_eq!(found[0].key.expires_at_ms, 1_893_456_000_000);
        assert_eq!(expiry("1970-01-01"), Ok(1));
        assert!(expiry("03/04/2030").unwrap_err().contains("write year, month and day"));
        assert!(expiry("2030-03-04 12:00:00").unwrap_err().contains("no time zone"));
    }

    #[test]
    fn json_lines() {
        let text = format!("{{\"sha256\":\"{SHA}\",\"consumer\":\"acme\",\"scopes\":[\"read\"]}}\n\n");
        assert_eq!(parse(&text, "f").unwrap()[0].key.scopes, ["read"]);
    }

    #[test]
    fn every_error_is_reported_with_its_position() {
        let text = format!("sha256,consumer,name,scopes,expires\nxyz,acme,,,\n{SHA},,,,tomorrow\n{SHA},acme\n");
        let failure = parse(&text, "keys.csv").unwrap_err();
        let places: Vec<String> = failure.places.iter().map(crate::render::place_text).collect();
        assert_eq!(failure.exit, Exit::Usage);
        assert_eq!(failure.message, "keys.csv has 4 errors");
        assert_eq!(places[0], "keys.csv:2:1: sha256: not 64 hexadecimal digits");
        assert_eq!(places[1], "keys.csv:3:66: consumer: empty");
        assert!(places[2].starts_with("keys.csv:3:69: expires: `tomorrow`"));
        assert_eq!(places[3], "keys.csv:4: 2 fields, but the header has 5");
        for (text, wanted) in [
            ("a,b\n", "unknown column `a`"),
            (&format!("sha256,consumer\n{},qk_{}\n", "a".repeat(64), "b".repeat(60)), "this is an API key"),
            ("sha256\n", "no column `consumer`"),
            ("sha256,consumer\n\"x", "unterminated quoted field"),
            ("{\"sha256\":1}\n", "invalid type"),
            ("{\"sha256\":\"\",\"consumer\":\"\",\"x\":1}\n", "unknown field"),
        ] {
            let failure = parse(text, "f").unwrap_err();
            let places: String = failure.places.iter().map(crate::render::place_text).collect();
            assert!(places.contains(wanted), "{text}: {places}");
        }
    }

    #[test]
    fn a_duplicate_key_is_reported() {
        let failure = parse(&format!("consumer,sha256\na,{SHA}\nb,{SHA}\n"), "f").unwrap_err();
        assert_eq!(crate::render::place_text(&failure.places[0]), "f:3:3: sha256: duplicate of the key on line 2");
    }

    #[test]
    fn cluster_errors_are_mapped_to_file_positions() {
        let rows = parse(&format!("consumer,sha256\na,{SHA}\nb,{OTHER}\n"), "f").unwrap();
        let place = Place { line: 2, field: "consumer".into(), message: "there is none".into(), ..Place::default() };
        let refused = Failure { places: vec![place], ..Failure::local("x") };
        let failure = placed(refused, "f", &rows);
        assert_eq!(crate::render::place_text(&failure.places[0]), "f:3:1: consumer: there is none");
    }

    #[test]
    fn the_number_of_listed_errors_is_capped() {
        let text = format!("sha256,consumer\n{}", "x,y\n".repeat(200));
        let failure = parse(&text, "f").unwrap_err();
        assert_eq!((failure.places.len(), failure.message.as_str()), (PLACES_MAX, "f has 200 errors"));
    }
}
