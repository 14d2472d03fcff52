//! Finds the models that a request's path names. If it names several, the upstream may use any.

use super::{
    Preset,
    models::{ModelRole, NamedModels, check_name},
    operation::{is_version, without_parameters, word},
};

/// The segments of a path, each with its [`word`].
pub(super) struct ModelPath<'p>(Vec<(&'p str, String)>);

impl<'p> ModelPath<'p> {
    pub(super) fn new(segments: &[&'p str]) -> Self {
        Self(segments.iter().map(|segment| (*segment, word(without_parameters(segment)))).collect())
    }

    /// The API of a model on Vertex AI, where only the publisher tells it.
    pub(super) fn api(&self) -> Option<Preset> {
        let at = self.0.len().checked_sub(4).filter(|at| self.word(*at) == "publishers")?;
        match self.word(at + 1) {
            "anthropic" => Some(Preset::Anthropic),
            "google" if self.0.last().is_some_and(|(last, _)| last.ends_with(":predict")) => Some(Preset::Gemini),
            _ => None,
        }
    }

    /// Whether the path is that at which Vertex AI counts the tokens of the Anthropic model in the body.
    pub(super) fn only_counts(&self) -> bool {
        self.api() == Some(Preset::Anthropic)
            && self.0.last().is_some_and(|(last, _)| *last == "count-tokens:rawPredict")
    }

    /// Whether a segment before the last is `models`.
    pub(super) fn has_models(&self) -> bool {
        self.0.iter().rev().skip(1).any(|(_, word)| word == "models")
    }

    /// Adds the models in `/deployments/NAME/…` of Azure, and in the older `/engines/NAME/…`.
    pub(super) fn add_deployments(&self, models: &mut NamedModels) -> Result<(), String> {
        let last = self.0.len().saturating_sub(1);
        let is_grouped = last.checked_sub(1).is_some_and(|at| matches!(self.word(at), "chat" | "images" | "audio"));
        for (at, (name, _)) in self.0.iter().enumerate().skip(1) {
            // Other servers have `/engines/v1/…` and `/engines/llama.cpp/v1/…`, which name no model.
            let is_engine = self.word(at - 1) == "engines"
                && (at.checked_sub(2).is_some_and(|before| self.word(before) == "v1")
                    || !(is_version(self.word(at)) || is_version(self.word(at + 1))));
            if is_engine || self.word(at - 1) == "deployments" {
                if models.in_path.is_none() {
                    models.across_segments = self.joined(at, last - usize::from(is_grouped));
                }
                add(models, name)?;
            }
        }
        Ok(())
    }

    /// Adds the model in `/models/NAME:OPERATION` of Google.
    pub(super) fn add_resource(&self, models: &mut NamedModels) -> Result<(), String> {
        let Some((name, _)) = self.0.last().and_then(|(last, _)| last.rsplit_once(':')) else { return Ok(()) };
        let start = self.0.iter().position(|(_, word)| word == "models");
        let rest = start.and_then(|at| self.joined(at + 1, self.0.len()));
        if let Some((longer, _)) = rest.as_deref().and_then(|rest| rest.rsplit_once(':')) {
            models.across_segments = Some(longer.to_owned());
        }
        add(models, name)
    }

    fn word(&self, at: usize) -> &str {
        self.0.get(at).map_or("", |(_, word)| word.as_str())
    }

    /// The segments from `start` to before `end`, if there are several.
    fn joined(&self, start: usize, end: usize) -> Option<String> {
        let segments = self.0.get(start..end).filter(|segments| segments.len() > 1)?;
        Some(segments.iter().map(|(segment, _)| *segment).collect::<Vec<_>>().join("/"))
    }
}

fn add(models: &mut NamedModels, name: &str) -> Result<(), String> {
    if models.in_path.is_some() {
        return models.add(name, ModelRole::Substitute);
    }
    check_name(name)?;
    models.in_path = Some(name.to_owned());
    Ok(())
}
