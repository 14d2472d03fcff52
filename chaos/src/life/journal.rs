//! What the operator has done, step by step, for the report of a failure.

use crate::run::report::say;
use std::{collections::BTreeSet, time::Instant};

/// How many of the last entries a shortened list has in full.
const LAST: usize = 12;
/// How many earlier entries it has at most, without those that are routine.
const EARLIER_MAX: usize = 40;

/// The entries so far.
#[derive(Debug)]
pub struct Journal {
    /// The number of the current step.
    pub number: u64,
    /// Whether notes are left out, as those of a probe's own commands are.
    pub is_muted: bool,
    entries: Vec<Entry>,
    taken: BTreeSet<&'static str>,
    /// When the run began, if notes are printed as they are made.
    verbose_since: Option<Instant>,
}

#[derive(Debug)]
struct Entry {
    number: u64,
    day: u64,
    name: &'static str,
    is_routine: bool,
    notes: Vec<String>,
}

impl Journal {
    pub fn new(verbose: bool) -> Self {
        let verbose_since = verbose.then(Instant::now);
        Self { number: 0, is_muted: false, entries: Vec::new(), taken: BTreeSet::new(), verbose_since }
    }

    /// Starts an entry. A routine one changes no node, member or CA, so a shortened list may leave it out.
    pub fn begin(&mut self, name: &'static str, is_routine: bool, day: u64) {
        self.entries.pop_if(|entry| entry.notes.is_empty());
        self.entries.push(Entry { number: self.number, day, name, is_routine, notes: Vec::new() });
    }

    /// Adds an action to the current entry. A step without one found nothing to do, and does not count as taken.
    pub fn note(&mut self, note: impl Into<String>) {
        let Some(entry) = self.entries.last_mut().filter(|_| !self.is_muted) else { return };
        let note = note.into();
        if let Some(since) = self.verbose_since {
            let seconds = since.elapsed().as_secs_f64();
            say(&format!("{seconds:7.1} s {:5} day {:<5} {}: {note}", entry.number, entry.day, entry.name));
        }
        self.taken.insert(entry.name);
        entry.notes.push(note);
    }

    /// Whether this step was taken.
    pub fn has(&self, name: &str) -> bool {
        self.taken.contains(name)
    }

    pub fn whole(&self) -> String {
        lines(self.entries.iter())
    }

    /// The last entries, after the earlier ones that are not routine.
    pub fn shortened(&self) -> String {
        let (earlier, last) = self.entries.split_at(self.entries.len().saturating_sub(LAST));
        let lasting: Vec<&Entry> = earlier.iter().filter(|entry| !entry.is_routine).collect();
        let shown = lasting.iter().copied().skip(lasting.len().saturating_sub(EARLIER_MAX));
        format!("The steps, shortened:\n{}", lines(shown.chain(last)))
    }
}

fn lines<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    let line =
        |entry: &Entry| format!("{:5} day {:<5} {}: {}\n", entry.number, entry.day, entry.name, entry.notes.join("; "));
    entries.filter(|entry| !entry.notes.is_empty()).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_list_omits_early_routine_steps() {
        let mut journal = Journal::new(false);
        for number in 1..=100 {
            journal.number = number;
            journal.begin(if number == 3 { "rotate-ca" } else { "create-key" }, number != 3, number);
            journal.note("done");
            journal.begin("idle", false, number);
        }
        let shortened = journal.shortened();
        assert!(shortened.contains("3 day 3     rotate-ca: done") && shortened.contains("100 day 100"), "{shortened}");
        assert!(!shortened.contains("day 4 ") && journal.whole().contains("day 4 "), "{shortened}");
        assert!(journal.has("rotate-ca") && !journal.has("idle"));
    }
}
