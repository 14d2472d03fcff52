//! Limits and the counters of the old gateway that they stand for. Names do not identify a counter: a route and a service
//! may have the same name, and two pairs of names may be spelled alike once they are joined.

use super::{Draft, Section};
use crate::budget::BYTES_PER_OUTPUT_BYTE;
use serde_json::{Map, Value};

impl Draft {
    /// Returns the name of the limit for a counter, creating it if necessary. `counter` is a text that all uses of one
    /// counter have, and no others. Uses with different fields get a limit each.
    pub fn limit_for(&mut self, counter: &str, wanted: &str, fields: Map<String, Value>) -> String {
        let fields = Value::Object(fields);
        let key = (counter.to_owned(), fields.to_string());
        if let Some(name) = self.counters.get(&key) {
            return name.clone();
        }
        self.budget.spend(key.0.len() + key.1.len() + wanted.len(), BYTES_PER_OUTPUT_BYTE);
        let name = self.name(Section::Limits, &self.name_in_site(wanted));
        self.counters.insert(key, name.clone());
        self.put(Section::Limits, name.clone(), fields, Vec::new());
        name
    }

    /// The counter that a limit stands for.
    pub fn counter_of(&self, limit: &str) -> Option<&str> {
        let mut all = self.counters.iter().take_while(|_| self.budget.spend(1, 1));
        all.find(|(_, name)| *name == limit).map(|((counter, _), _)| counter.as_str())
    }
}
