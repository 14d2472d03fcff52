//! Reads the two text files, and draws the commands of a seed. `world.rs` runs them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// The sections from which a seed draws.
const SOURCES: [Source; 8] = [
    Source { section: "own", in_turn: 2, at_random: 1, expectation: Expectation::Same, is_write: true },
    Source { section: "own-file", in_turn: 2, at_random: 1, expectation: Expectation::Same, is_write: true },
    Source { section: "foreign", in_turn: 2, at_random: 0, expectation: Expectation::Refused, is_write: true },
    Source { section: "foreign-file", in_turn: 3, at_random: 0, expectation: Expectation::Refused, is_write: true },
    Source { section: "read", in_turn: 2, at_random: 1, expectation: Expectation::Same, is_write: false },
    Source { section: "foreign-read", in_turn: 2, at_random: 0, expectation: Expectation::Same, is_write: false },
    Source { section: "timed-read", in_turn: 1, at_random: 0, expectation: Expectation::Unmarked, is_write: false },
    Source { section: "others", in_turn: 1, at_random: 0, expectation: Expectation::ByOthers, is_write: false },
];

/// The lines of each section.
pub struct Script(BTreeMap<String, Vec<String>>);

/// A line without choices. It still has its variables, whose values differ between the worlds.
pub struct Command {
    pub line: String,
    pub expectation: Expectation,
    pub is_write: bool,
}

/// What must hold for the output of a command. No output for the team may have the others' marker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expectation {
    /// It is the same in both worlds.
    Same,
    /// It is also a refusal.
    Refused,
    /// Nothing more, because it depends on when nodes report their counts.
    Unmarked,
    /// The command is not the team's, and succeeds.
    ByOthers,
}

struct Source {
    section: &'static str,
    /// The lines that each seed takes in the order of the file, so that a few seeds take all.
    in_turn: u64,
    at_random: u64,
    expectation: Expectation,
    is_write: bool,
}

/// `SplitMix64`.
struct Dice(u64);

impl Script {
    pub fn read() -> Self {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("admin/teams/interference");
        let text = ["worlds.txt", "commands.txt"].map(|name| fs::read_to_string(folder.join(name)).unwrap()).concat();
        let (mut sections, mut section) = (BTreeMap::<String, Vec<String>>::new(), "");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                section = name;
                continue;
            }
            let lines = sections.entry(section.to_owned()).or_default();
            if line.starts_with(' ') {
                lines.last_mut().unwrap().extend([" ", line.trim_start()]);
            } else {
                lines.push(line.to_owned());
            }
        }
        Self(sections)
    }

    pub fn lines(&self, section: &str) -> &[String] {
        self.0.get(section).unwrap_or_else(|| panic!("there is no section [{section}]"))
    }

    /// The methods that the team uses within its boundary.
    pub fn admitted_methods(&self) -> BTreeSet<String> {
        let lines = ["own", "read", "timed-read"].into_iter().flat_map(|section| self.lines(section));
        lines.flat_map(|line| line.split(" ; ")).map(|line| line.split(' ').next().unwrap().to_owned()).collect()
    }

    /// Checks that the seeds below `end` take every line.
    pub fn assert_taken_by(&self, end: u64) {
        for Source { section, in_turn, .. } in SOURCES {
            assert!(self.lines(section).len() as u64 <= in_turn * end, "[{section}] needs more seeds");
        }
    }

    pub fn commands(&self, seed: u64) -> Vec<Command> {
        let (mut dice, mut commands) = (Dice(seed), Vec::new());
        for Source { section, in_turn, at_random, expectation, is_write } in SOURCES {
            let lines = self.lines(section);
            for turn in 0..in_turn + at_random {
                let line = item(lines, if turn < in_turn { seed * in_turn + turn } else { dice.roll() });
                let line = match section {
                    "others" => line.clone(),
                    "own-file" => format!("shop <apply-own> + {line}"),
                    "foreign-file" => format!("shop <apply-foreign> + {line}"),
                    _ => format!("shop {line}"),
                };
                commands.push(Command { line: self.choose(line, &mut dice), expectation, is_write });
            }
        }
        commands.sort_by_cached_key(|_| dice.roll());
        let parts = |Command { line, expectation, is_write }| {
            let lines = line.replace(" ; ", "\nshop ");
            Vec::from_iter(lines.lines().map(|line| Command { line: line.to_owned(), expectation, is_write }))
        };
        commands.into_iter().flat_map(parts).collect()
    }

    /// Replaces each `<one|other>` with one of its parts, and each `<section>` with one of its lines.
    fn choose(&self, mut line: String, dice: &mut Dice) -> String {
        while let Some(start) = line.rfind('<') {
            let end = start + line[start..].find('>').unwrap_or_else(|| panic!("an open choice: {line}"));
            let choice = &line[start + 1..end];
            let chosen = if choice.contains('|') {
                (*item(&Vec::from_iter(choice.split('|')), dice.roll())).to_owned()
            } else {
                item(self.lines(choice), dice.roll()).clone()
            };
            line.replace_range(start..=end, &chosen);
        }
        line
    }
}

impl Command {
    pub fn method(&self) -> &str {
        self.line.split(' ').nth(1).unwrap()
    }
}

impl Dice {
    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

fn item<T>(items: &[T], number: u64) -> &T {
    &items[usize::try_from(number % items.len() as u64).unwrap()]
}
