//! The billing job: it reads the usage records through a stored cursor, and compares them with what the upstream
//! received. [`account`] has the bounds for one customer.

mod account;

use super::{
    operator::{Life, list, output, string},
    probe::Promise,
    site::COMMAND_LIMIT,
};
use ::tests::{client::get, process::Process};
use account::{Account, Figures};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
/// The quota keeps 120 months. No record of a month expires within this many calendar years of its window's end.
const KEPT_YEARS: i64 = 9;
const YEAR_MS: i64 = 31_556_952_000;
const EXPIRED: &str = "cursor_expired";
const RESTORED: &str = "cursor_restored";
/// The types of the errors that no later try ends.
const CURSOR_ERRORS: [&str; 3] = [EXPIRED, RESTORED, "cursor_foreign"];

/// What the billing job has stored, and what the clients know of their requests.
#[derive(Debug, Default)]
pub struct Billing {
    /// The day on which the quota last had a window of a minute, until a later day's read. Such records expire early.
    pub short_window_day: Option<u64>,
    /// Empty before the first read.
    pub cursor: String,
    /// Every record that the cursor has delivered, by id.
    pub records: BTreeMap<String, Value>,
    accounts: BTreeMap<String, Account>,
}

/// Why the records and the upstream do not agree.
#[derive(Debug, PartialEq, Eq)]
enum Mismatch {
    /// A node's report, or a command's next try, may end it.
    Transient(String),
    Permanent(String),
}

/// The records after a cursor, and the cursor after them.
struct Batch {
    records: Vec<Value>,
    cursor: String,
}

/// Checks the records and every customer's account. The periods of the customers in `closed` must all have records.
pub fn check(life: &mut Life, closed: &[&str]) -> anyhow::Result<()> {
    note_crashes(life);
    if life.billing.cursor.is_empty() && life.calendar.days.cast_signed() > KEPT_YEARS * 365 {
        // The upgrade was so late that the first months may have expired.
        for (customer, account) in &mut life.billing.accounts {
            account.lost += life.backend.received(&paid_path(customer)).cast_signed();
        }
    }
    let outcome = life.under(Promise::Bill, |life| {
        life.until("the records agree with the upstream", |life| match compare(life, closed) {
            Ok(()) => Ok(Ok(())),
            Err(Mismatch::Permanent(evidence)) => Ok(Err(evidence)),
            Err(Mismatch::Transient(found)) => Err(found),
        })
    })?;
    outcome.map_err(|evidence| Promise::Bill.broken(evidence))
}

fn compare(life: &mut Life, closed: &[&str]) -> Result<(), Mismatch> {
    let kept = read(life, "")?.records;
    let report = life.ask("limits report monthly --window all")?;
    follow_cursor(life)?;
    let year = 1970 + life.now_ms() / YEAR_MS;
    life.billing.compare_kept(&kept, year)?;

    let mut deficits = Vec::new();
    for (customer, account) in &life.billing.accounts {
        let is_own = |row: &&Value| row["subject"] == customer.as_str();
        let is_compared = |row: &&Value| is_own(row) && !is_of_expired_window(row, &kept);
        let rows: Vec<&Value> = list(&report).iter().filter(is_own).collect();
        let open =
            Figures::open(&rows, Figures::sum(kept.iter().filter(is_compared)), closed.contains(&customer.as_str()));
        let billed = Figures::sum(life.billing.records.values().filter(is_own));
        let received = life.backend.received(&paid_path(customer)).cast_signed();
        let deficit = open.and_then(|open| account.check(billed + open, received)).map_err(|why| {
            let records: Value = life.billing.records.values().filter(is_own).cloned().collect();
            let rows: Value = rows.into_iter().cloned().collect();
            format!("{customer}: {why}\nits records: {records}\nits report: {rows}")
        })?;
        deficits.push(deficit);
    }
    for (account, deficit) in life.billing.accounts.values_mut().zip(deficits) {
        account.tighten(deficit);
    }
    Ok(())
}

/// Whether only an operator's late correction is left of the window of a record. The report has no such window.
fn is_of_expired_window(row: &Value, kept: &[Value]) -> bool {
    let corrections = kept.iter().filter(|it| !it["reason"].is_null() && it["subject"] == row["subject"]);
    corrections
        .filter(|it| (it["window_start"].as_str()..it["window_end"].as_str()).contains(&row["window_start"].as_str()))
        .any(|it| kept.iter().all(|original| original["id"] != it["corrects"]))
}

/// Stores the records after the stored cursor. It may have expired only after a window of a minute.
fn follow_cursor(life: &mut Life) -> Result<(), Mismatch> {
    let batch = match read(life, &life.billing.cursor) {
        Err(Mismatch::Permanent(error)) if life.billing.short_window_day.is_some() && is_type(&error, EXPIRED) => {
            read(life, resume_cursor(&error).ok_or_else(|| Mismatch::Permanent(format!("no way on: {error}")))?)?
        }
        batch => batch?,
    };
    life.billing.short_window_day.take_if(|day| *day < life.calendar.days);
    life.billing.store(batch)
}

fn read(life: &Life, after: &str) -> Result<Batch, Mismatch> {
    let reply = life.ask(&records_command(after)).map_err(|error| {
        let is_refused = CURSOR_ERRORS.iter().any(|kind| is_type(&error, kind));
        if is_refused { Mismatch::Permanent(format!("the cursor {after}: {error}")) } else { error.into() }
    })?;
    match (reply["records"].as_array(), reply["cursor"].as_str()) {
        (Some(records), Some(cursor)) => Ok(Batch { records: records.clone(), cursor: cursor.to_owned() }),
        _ => Err(Mismatch::Permanent(format!("`usage records` prints {reply}"))),
    }
}

/// Checks the stored cursor on a restored copy of the cluster. It must fail if, and only if, it has delivered records
/// that the backup lacks. The error must then name a cursor that works.
pub fn check_restored(life: &mut Life, context: &str, has_lost_records: bool) -> anyhow::Result<()> {
    let ask = |life: &Life, after: &str| {
        let ran = life.site.quoratectl(context, &[], &records_command(after), "", COMMAND_LIMIT);
        output(&ran.map_err(|error| format!("{error:#}"))?)
    };
    life.under(Promise::Bill, |life| {
        life.until("a restored cluster judges the stored cursor", |life| {
            let reply = match (ask(life, &life.billing.cursor), has_lost_records) {
                (Ok(reply), true) => return Err(format!("records are lost, and it responds with {reply}")),
                (Err(error), true) if is_type(&error, RESTORED) => {
                    ask(life, resume_cursor(&error).ok_or_else(|| format!("no way on: {error}"))?)?
                }
                (reply, _) => reply?,
            };
            let is_known = |record: &&Value| life.billing.records.contains_key(&string(&record["id"]));
            list(&reply["records"]).iter().find(is_known).map_or(Ok(()), |record| Err(format!("it repeats {record}")))
        })
    })
}

/// Writes a correction that a recovery will lose, and returns the cursor after it. Neither is stored. `None` if there is
/// no record to correct.
pub fn read_a_doomed_record(life: &mut Life) -> anyhow::Result<Option<String>> {
    let Some((record, _)) = life.pick(&life.billing.correctable(life.now_ms())) else { return Ok(None) };
    let ticket = life.fresh("doomed");
    life.write(&format!("usage correct {} --by=1 --id {ticket} --reason {ticket}", string(&record["id"])))?;
    life.until("the correction can be read", |life| {
        let reply = life.ask(&records_command(&life.billing.cursor))?;
        let is_there = list(&reply["records"]).iter().any(|record| record["reason"] == ticket.as_str());
        if is_there { Ok(Some(string(&reply["cursor"]))) } else { Err(reply.to_string()) }
    })
}

fn records_command(after: &str) -> String {
    if after.is_empty() { "usage records".to_owned() } else { format!("usage records --after {after}") }
}

fn is_type(error: &str, kind: &str) -> bool {
    error.contains(&format!("\"{kind}\""))
}

/// The cursor that an error's hint offers.
fn resume_cursor(error: &str) -> Option<&str> {
    let (_, rest) = error.rsplit_once("continue after the cursor ")?;
    rest.split('"').next()
}

/// Sends a request that counts against a customer's quota. Returns its status; 0 without a response.
pub fn send(life: &mut Life, place: usize, customer: &str, key: &str) -> u16 {
    let status = life.send(place, get(&paid_path(customer)).key(key)).map_or(0, |answer| answer.status);
    let process = life.site.machines[place].process.as_ref().map(Process::pid);
    let account = life.billing.account(customer);
    match status {
        401 | 429 => {}
        200 => account.admit(process),
        _ => {
            account.admit(process);
            // The upstream never fails, so a 503 is the gateway's own. The ledger must not bill it.
            account.doubtful += i64::from(status != 503);
        }
    }
    status
}

/// The path under which the upstream counts a customer's requests.
pub fn paid_path(customer: &str) -> String {
    format!("/paid/{customer}")
}

/// Stops expecting reports from processes that have died or have a fault.
pub fn note_crashes(life: &mut Life) {
    let machines = life.site.healthy().into_iter().map(|place| &life.site.machines[place]);
    let healthy: BTreeSet<u32> = machines.filter_map(|machine| Some(machine.process.as_ref()?.pid())).collect();
    for account in life.billing.accounts.values_mut() {
        account.keep_processes(&healthy);
    }
}

/// Waits until every node knows that the calendar has moved, and so has closed its shares of the old window.
pub fn follow_date(life: &mut Life) -> anyhow::Result<()> {
    let payer = life.bill.payer.clone();
    // Any write does it, because it is fenced.
    life.quietly(|life| life.write(&format!("limits grant monthly --subject {payer} --amount 1")))?;
    Ok(())
}

/// Allows for the unreported use that a recovery or a restore gives away.
pub fn note_disaster(life: &mut Life) {
    life.billing.accounts.values_mut().for_each(Account::lose_unreported);
}

impl Billing {
    /// Expects all use of a process that has stopped in a healthy cluster.
    pub fn note_stop(&mut self, process: u32) {
        for account in self.accounts.values_mut() {
            account.expect_report(process);
        }
    }

    /// Expects an operator's correction in a customer's records.
    pub fn note_correction(&mut self, customer: &str, by: i64) {
        self.account(customer).corrected += by;
    }

    /// The records that can be corrected in this year of the calendar, each with its use after corrections.
    pub fn correctable(&self, now_ms: i64) -> Vec<(Value, i64)> {
        let is_followed = |record: &Value| self.accounts.contains_key(&string(&record["subject"]));
        let originals = self.records.values().filter(|record| {
            record["corrects"].is_null() && is_followed(record) && must_be_kept(record, 1970 + now_ms / YEAR_MS)
        });
        let with_use = |record: &Value| {
            let corrections = self.records.values().filter(|other| other["corrects"] == record["id"]);
            (record.clone(), Figures::sum(corrections.chain([record])).used)
        };
        originals.map(with_use).collect()
    }

    fn account(&mut self, customer: &str) -> &mut Account {
        self.accounts.entry(customer.to_owned()).or_default()
    }

    fn store(&mut self, batch: Batch) -> Result<(), Mismatch> {
        for record in batch.records {
            if !record["consumer"].is_null() && record["consumer"] != record["subject"] {
                return Err(Mismatch::Permanent(format!("a record names another consumer: {record}")));
            }
            if let Some(first) = self.records.insert(string(&record["id"]), record.clone()) {
                return Err(Mismatch::Permanent(format!("the cursor delivers an id twice: {first}, then {record}")));
            }
        }
        self.cursor = batch.cursor;
        Ok(())
    }

    /// Compares the delivered records with all that the cluster kept before the cursor's last move.
    fn compare_kept(&self, kept: &[Value], year: i64) -> Result<(), Mismatch> {
        let mut ids = BTreeSet::new();
        for record in kept {
            let id = string(&record["id"]);
            let evidence = match self.records.get(&id) {
                None => format!("the cursor has skipped {record}"),
                Some(first) if first != record => format!("a record has changed from {first} to {record}"),
                Some(_) if !ids.insert(id) => format!("an id is listed twice: {record}"),
                Some(_) => continue,
            };
            return Err(Mismatch::Permanent(evidence));
        }
        // Transient, because it may have been written between the two reads.
        match self.records.iter().find(|(id, record)| !ids.contains(*id) && must_be_kept(record, year)) {
            Some((_, record)) => Err(Mismatch::Transient(format!("a record is gone before its time: {record}"))),
            None => Ok(()),
        }
    }
}

/// Whether a record is of a whole month, and too young to have expired.
fn must_be_kept(record: &Value, year: i64) -> bool {
    let (start, end) = (string(&record["window_start"]), string(&record["window_end"]));
    let end_year: i64 = end.get(..4).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    start.get(..7) != end.get(..7) && year < end_year + KEPT_YEARS
}

impl From<String> for Mismatch {
    fn from(found: String) -> Self {
        Self::Transient(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record(id: &str, used: i64) -> Value {
        json!({
            "id": id, "subject": "acme", "consumer": "acme", "used": used,
            "window_start": "2027-01-01T00:00:00Z", "window_end": "2027-02-01T00:00:00Z",
        })
    }

    fn has(outcome: Result<(), Mismatch>, words: &str) -> bool {
        format!("{outcome:?}").contains(words)
    }

    #[test]
    fn a_window_is_compared_until_its_corrected_record_expires() {
        let (original, mut correction, mut later) = (record("a", 3), record("b", -1), record("c", 2));
        (correction["corrects"], correction["reason"]) = ("a".into(), "ticket".into());
        later["window_start"] = original["window_end"].clone();
        let kept = [original, correction, later];
        assert!(!is_of_expired_window(&kept[1], &kept));
        assert!(is_of_expired_window(&kept[1], &kept[1..]) && !is_of_expired_window(&kept[2], &kept[1..]));
    }

    #[test]
    fn a_repeated_changed_skipped_or_missing_record_is_found() {
        let (mut billing, batch) = (Billing::default(), || Batch { records: vec![record("a", 3)], cursor: "c".into() });
        assert_eq!(billing.store(batch()), Ok(()));
        assert_eq!(billing.compare_kept(&[record("a", 3)], 2027), Ok(()));
        assert!(has(billing.compare_kept(&[record("a", 4)], 2027), "has changed"));
        assert!(has(billing.compare_kept(&[record("a", 3), record("b", 1)], 2027), "has skipped"));
        assert!(has(billing.compare_kept(&[record("a", 3), record("a", 3)], 2027), "listed twice"));
        assert!(has(billing.compare_kept(&[], 2035), "is gone"));
        assert_eq!(billing.compare_kept(&[], 2036), Ok(()));
        assert!(has(billing.store(batch()), "an id twice"));
    }
}
