//! The models that a request names, and their prices. Besides its own model, a request can name substitutes that may
//! serve it instead, and helpers that run as its tools. Each must have a price.

use super::{Preset, all_prices, json::JsonSpan, request::VALUE_BYTES_MAX};
use crate::{Decimal, PriceTable, scan::folded};

/// Maximum models of a request besides its own. Each is looked up in every price table of the route.
const FURTHER_MAX: usize = 32;
/// Maximum depth of arrays and objects at which models are found. Each level reads its content once more.
const LEVELS_MAX: usize = 12;
/// The longest member name that leads to a model, in bytes, with room for letters outside ASCII.
const NAME_BYTES_MAX: usize = 64;

/// All prices of one model.
pub(super) type ModelPrices = [Decimal; Preset::PRICES];

/// The part that a further model plays in a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModelRole {
    /// It may serve the call in place of the request's model.
    Substitute,
    /// It runs as a tool.
    Helper,
}

/// The models of one request.
#[derive(Clone, Debug, Default)]
pub(super) struct NamedModels {
    pub(super) in_body: Option<String>,
    pub(super) in_path: Option<String>,
    /// An empty name stands for a model that the provider chooses. Only `"*"` gives it a price.
    further: Vec<(String, ModelRole)>,
}

impl NamedModels {
    /// Adds a further model.
    pub(super) fn add(&mut self, name: &str, role: ModelRole) -> Result<(), String> {
        if self.further.iter().any(|(known, of)| known == name && *of == role) {
            return Ok(());
        }
        if self.further.len() == FURTHER_MAX || name.len() > VALUE_BYTES_MAX {
            return Err(format!(
                "a request may name {FURTHER_MAX} further models, each of at most {VALUE_BYTES_MAX} bytes"
            ));
        }
        self.further.push((name.to_owned(), role));
        Ok(())
    }

    /// Adds the further models of a body. Every repetition and spelling of a member counts, because parsers differ.
    pub(super) fn find_further(&mut self, preset: Preset, body: JsonSpan<'_>) -> Result<(), String> {
        for (name, value) in body.members() {
            match plain(&name).as_str() {
                // `"fallbacks": "default"` leaves the choice to the provider.
                "fallbacks" if value.raw_string().is_some() => self.add("", ModelRole::Substitute)?,
                "fallbacks" | "models" => {
                    for model in value.items().filter_map(JsonSpan::string) {
                        self.add(&model, ModelRole::Substitute)?;
                    }
                    self.search(preset, value, Some(ModelRole::Substitute), LEVELS_MAX)?;
                }
                // Deeper down, `input` holds the arguments of a function.
                "input" => self.search(preset, value, None, LEVELS_MAX)?,
                name => self.follow(preset, name, value, LEVELS_MAX)?,
            }
        }
        Ok(())
    }

    /// Searches a member that can lead to a model. Schemas and arguments are not searched: their `model` is only data.
    fn follow(&mut self, preset: Preset, name: &str, value: JsonSpan<'_>, levels: usize) -> Result<(), String> {
        let role = match name {
            "requests" | "agentconfig" | "manualmode" => Some(ModelRole::Substitute),
            "tools" | "definition" | "svg" | "llmranker" => Some(ModelRole::Helper),
            // A conversation can add tools.
            "messages" | "content" | "toolchanges" | "tool" => None,
            "generationconfig" | "routingconfig" => None,
            "retrieval" | "vertexragstore" | "ragretrievalconfig" | "ranking" => None,
            _ => return Ok(()),
        };
        self.search(preset, value, role, levels)
    }

    /// `role` is that of a model which `value` itself names, if it can name one.
    fn search(
        &mut self,
        preset: Preset,
        value: JsonSpan<'_>,
        role: Option<ModelRole>,
        levels: usize,
    ) -> Result<(), String> {
        let Some(levels) = levels.checked_sub(1) else { return Ok(()) };
        value.items().try_for_each(|item| self.search(preset, item, role, levels))?;
        for (name, member) in value.members() {
            match (plain(&name).as_str(), role) {
                ("model" | "modelname", Some(role)) if member.text != b"null" => {
                    let model = member.string().ok_or("each model must be a string")?;
                    let short = model.rsplit_once("models/").filter(|_| preset == Preset::Gemini);
                    self.add(short.map_or(&*model, |(_, short)| short), role)?;
                }
                (name, _) => self.follow(preset, name, member, levels)?,
            }
        }
        Ok(())
    }

    /// The highest prices of all models, or `None` if one has no price.
    pub(super) fn highest(&self, table: &PriceTable) -> Option<ModelPrices> {
        self.further.iter().try_fold(self.own(table)?, |so_far, (name, _)| Some(higher(so_far, listed(table, name)?)))
    }

    /// The prices of tokens that the request's model or a substitute has used. `reported` is the model that the response
    /// names, which can be a dated version of a requested one. If it matches none, the highest prices apply.
    pub(super) fn of_serving(&self, table: &PriceTable, reported: Option<&str>) -> Option<ModelPrices> {
        let substitutes = self.further.iter().filter(|(_, role)| *role == ModelRole::Substitute);
        let mut substitutes = substitutes.map(|(name, _)| name.as_str());
        // A path names a deployment, which the response does not.
        let reported = reported.filter(|_| self.in_path.is_none());
        let all = self.in_body.as_deref().into_iter().chain(substitutes.clone());
        match reported.and_then(|reported| closest(all, reported)) {
            Some(name) => listed(table, name),
            None => substitutes.try_fold(self.own(table)?, |so_far, name| Some(higher(so_far, listed(table, name)?))),
        }
    }

    /// The prices of a step that the response attributes to a further model. A stored conversation can run a model that
    /// the request does not name.
    pub(super) fn of_further(&self, table: &PriceTable, reported: &str) -> Option<ModelPrices> {
        let named = closest(self.further.iter().map(|(name, _)| name.as_str()), reported);
        let prices = [named.and_then(|name| listed(table, name)), listed(table, reported)];
        prices.into_iter().flatten().reduce(higher).or_else(|| self.highest(table))
    }

    /// The prices of a tool whose model the response does not name: the highest of the request's helpers. Without any,
    /// the provider has chosen the model.
    pub(super) fn of_helpers(&self, table: &PriceTable) -> Option<ModelPrices> {
        let helpers = self.further.iter().filter(|(_, role)| *role == ModelRole::Helper);
        helpers.filter_map(|(name, _)| listed(table, name)).reduce(higher).or_else(|| self.of_further(table, ""))
    }

    /// If path and body name different models, the upstream may use either, so the higher prices apply.
    fn own(&self, table: &PriceTable) -> Option<ModelPrices> {
        match (&self.in_path, &self.in_body) {
            (Some(one), Some(other)) => Some(higher(listed(table, one)?, listed(table, other)?)),
            (one, other) => listed(table, one.as_deref().or(other.as_deref()).unwrap_or_default()),
        }
    }
}

/// The longest of the names with which `reported` begins.
fn closest<'n>(names: impl Iterator<Item = &'n str>, reported: &str) -> Option<&'n str> {
    names.filter(|name| !name.is_empty() && reported.starts_with(name)).max_by_key(|name| name.len())
}

fn listed(table: &PriceTable, model: &str) -> Option<ModelPrices> {
    table.of(model).map(|prices| all_prices(Some(prices)))
}

fn higher(mut prices: ModelPrices, others: ModelPrices) -> ModelPrices {
    prices.iter_mut().zip(others).for_each(|(price, other)| *price = other.max(*price));
    prices
}

/// A member name without letter case and underscores, which covers both of Google's spellings.
fn plain(name: &str) -> String {
    if name.len() > NAME_BYTES_MAX {
        return String::new();
    }
    folded(name).filter(|letter| *letter != '_').collect()
}
