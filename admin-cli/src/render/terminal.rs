//! What the terminal can show, and which states and lines get which colour. Colour is chosen only from this program's own
//! words: no text of a user or of the cluster reaches a terminal with its control characters.

use clap::builder::styling::{AnsiColor, Style};
use comfy_table::{Attribute, Cell, Color, Table};
use std::io::{self, IsTerminal};

/// The columns, and the names of pairs, whose values are states.
const STATE_FIELDS: [&str; 8] =
    ["action", "allowed", "enabled", "reachable", "rollback", "severity", "state", "status"];

/// The terminal on standard output.
#[derive(Clone, Copy, Debug)]
pub struct Terminal {
    /// In columns. `u16::MAX` if the terminal does not tell it.
    pub width: u16,
    /// Whether text may be coloured.
    pub has_colours: bool,
}

/// How a piece of text stands out on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Not at all.
    Plain,
    /// Bold.
    Heading,
    /// Green: healthy, or added.
    Good,
    /// Yellow: needs attention, or changed.
    Warning,
    /// Red: failing, or removed.
    Bad,
}

impl Terminal {
    /// `None` if standard output is a pipe or a file.
    pub fn of_stdout() -> Option<Self> {
        io::stdout().is_terminal().then(|| Self {
            width: Table::new().width().filter(|width| *width > 0).unwrap_or(u16::MAX),
            has_colours: understands_escapes() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
        })
    }

    /// Colours one line, which must be free of control characters.
    pub(super) fn paint(self, tone: Tone, line: &str) -> String {
        let style = match tone {
            _ if !self.has_colours || line.is_empty() => Style::new(),
            Tone::Plain => Style::new(),
            Tone::Heading => Style::new().bold(),
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Warning => AnsiColor::Yellow.on_default(),
            Tone::Bad => AnsiColor::Red.on_default(),
        };
        format!("{style}{line}{style:#}")
    }

    /// The same for the cell of a table.
    pub(super) fn cell(self, tone: Tone, text: &str) -> Cell {
        let cell = Cell::new(text);
        match tone {
            _ if !self.has_colours => cell,
            Tone::Plain => cell,
            Tone::Heading => cell.add_attribute(Attribute::Bold),
            Tone::Good => cell.fg(Color::DarkGreen),
            Tone::Warning => cell.fg(Color::DarkYellow),
            Tone::Bad => cell.fg(Color::DarkRed),
        }
    }
}

/// Whether `TERM` names a terminal that can show colours and erase a line.
pub(super) fn understands_escapes() -> bool {
    std::env::var_os("TERM").is_some_and(|name| !name.is_empty() && name != "dumb")
}

impl Tone {
    /// The tone of a value in a column or pair with this name. A route that is named `active` stays plain.
    pub(super) fn of_field(field: &str, value: &str) -> Self {
        if STATE_FIELDS.iter().any(|name| name.eq_ignore_ascii_case(field)) {
            Self::of_state(value)
        } else {
            Self::Plain
        }
    }

    /// The tone of a state, a severity, an action or an HTTP status.
    pub fn of_state(state: &str) -> Self {
        match state {
            "active" | "applied" | "create" | "healthy" | "ok" | "yes" => Self::Good,
            "adopt" | "degraded" | "outdated" | "paused" | "pending" | "rotating" | "serving_isolated" | "slow"
            | "update" | "warning" => Self::Warning,
            "critical" | "delete" | "ejected" | "error" | "expired" | "failing" | "no" | "no response" | "revoked" => {
                Self::Bad
            }
            _ if state.starts_with("ejected by ") => Self::Warning,
            _ => match state.parse::<u16>() {
                Ok(400..500) => Self::Warning,
                Ok(500..600) => Self::Bad,
                _ => Self::Plain,
            },
        }
    }

    /// The tone of a line of a diff.
    pub fn of_diff(line: &str) -> Self {
        match line.chars().next() {
            Some('+') => Self::Good,
            Some('-') => Self::Bad,
            _ => Self::Plain,
        }
    }
}
