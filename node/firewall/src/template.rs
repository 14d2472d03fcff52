//! Texts with variables in them, `%{tx.1}`, as arguments of operators and values that rules set.

use crate::variable::{RuleTarget, Selection};

/// A text, or a variable whose value comes in its place.
#[derive(Clone, Debug)]
pub(crate) enum TemplatePiece {
    Text(Vec<u8>),
    /// A variable of the rules, by its number.
    Slot(usize),
    Variable(RuleTarget),
}

/// A text with variables in it.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    pub(crate) pieces: Vec<TemplatePiece>,
    /// If it is one.
    pub(crate) number: Option<i64>,
}

/// The variables that rules set, `TX:name`, have numbers: most are named in the rules, and looked up thousands of times a second.
#[derive(Debug, Default)]
pub(crate) struct VariableSlots {
    numbers: std::collections::HashMap<String, usize>,
    names: Vec<String>,
}

impl VariableSlots {
    /// With the captures of patterns, `TX:0` to `TX:9`, as the first ten.
    pub(crate) fn new() -> Self {
        let mut slots = Self::default();
        for number in 0..10 {
            slots.of(&number.to_string());
        }
        slots
    }

    pub(crate) fn of(&mut self, name: &str) -> usize {
        let name = name.to_ascii_lowercase();
        if let Some(known) = self.numbers.get(&name) {
            return *known;
        }
        self.numbers.insert(name.clone(), self.names.len());
        self.names.push(name);
        self.names.len() - 1
    }

    /// Its number, if a rule names it.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.numbers.get(name).copied()
    }

    /// Their names, by their numbers.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }
}

impl Template {
    /// Reads a text.
    ///
    /// # Errors
    /// If it has a variable that there is not.
    pub(crate) fn read(text: &str, slots: &mut VariableSlots) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("%{") {
            let (name, after) = after.split_once('}').ok_or("a variable does not end")?;
            if !before.is_empty() {
                pieces.push(TemplatePiece::Text(before.as_bytes().to_vec()));
            }
            pieces.push(match name.get(..3) {
                Some(start) if start.eq_ignore_ascii_case("tx.") => {
                    TemplatePiece::Slot(slots.of(name.get(3..).unwrap_or("")))
                }
                _ => TemplatePiece::Variable(RuleTarget::read(name)?),
            });
            rest = after;
        }
        if !rest.is_empty() || pieces.is_empty() {
            pieces.push(TemplatePiece::Text(rest.as_bytes().to_vec()));
        }
        Ok(Self { pieces, number: text.trim().parse().ok() })
    }
}

/// The slot of a variable of the rules that is named in full.
pub(crate) fn slot_of(target: &RuleTarget, slots: &mut VariableSlots) -> Option<usize> {
    match &target.selection {
        Selection::Name(name) if target.collection == crate::variable::Collection::Tx => {
            Some(slots.of(&String::from_utf8_lossy(name)))
        }
        _ => None,
    }
}
