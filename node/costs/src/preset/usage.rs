//! Where each provider reports usage and streams text. The names are those of the providers' SDKs.

use super::{BYTES_PER_TOKEN, Preset, TokenCounts, models::ModelRole};
use crate::{Decimal, FoundValue, ValuePath, ValueScanner};
use std::sync::LazyLock;

/// The fields of one API. Each list has alternatives, of which the first above zero is used.
#[derive(Default)]
struct UsageFields {
    total: Vec<ValuePath>,
    output: Vec<ValuePath>,
    input: Vec<ValuePath>,
    /// Input that `input` does not include.
    tool_input: Vec<ValuePath>,
    cache_read: Vec<ValuePath>,
    cache_write: Vec<ValuePath>,
    /// A part of `cache_write`.
    long_cache_write: Vec<ValuePath>,
    /// The generated text in a stream.
    text: Vec<ValuePath>,
    /// The model that did the work.
    model: Vec<ValuePath>,
    /// The type of a step.
    kind: Vec<ValuePath>,
}

/// One step of a call, as its response reports it.
pub(super) struct ReportedStep<'v> {
    pub(super) tokens: TokenCounts,
    pub(super) model: Option<&'v str>,
    /// Whether it is the work of an advisor or a fallback, and not a turn of the conversation or its compaction.
    pub(super) is_further: bool,
    /// The role of a further model, if the step's type tells it.
    pub(super) role: Option<ModelRole>,
}

static OPENAI: LazyLock<UsageFields> = LazyLock::new(|| {
    let usage = |names: &[&str]| paths(&["usage.", "response.usage."], names);
    let input =
        |name: &str| usage(&[&format!("prompt_tokens_details.{name}"), &format!("input_tokens_details.{name}")]);
    let chat = ["content", "refusal", "reasoning", "reasoning_content", "tool_calls.function.arguments"];
    UsageFields {
        total: usage(&["total_tokens"]),
        output: usage(&["completion_tokens", "output_tokens"]),
        input: usage(&["prompt_tokens", "input_tokens"]),
        tool_input: Vec::new(),
        cache_read: input("cached_tokens"),
        cache_write: input("cache_write_tokens"),
        long_cache_write: usage(&["input_tokens_details.cache_write_tokens_details.ttl_12h_tokens"]),
        text: [
            paths(&["choices.delta."], &chat),
            paths(&[""], &["choices.delta.function_call.arguments", "choices.text", "delta"]),
        ]
        .concat(),
        model: paths(&["", "response."], &["model"]),
        kind: Vec::new(),
    }
});

/// The image generation tool, and the model that writes an SVG. The totals omit both.
static OPENAI_TOOLS: LazyLock<[UsageFields; 2]> = LazyLock::new(|| {
    let tool = |places: &[&str]| UsageFields {
        output: paths(places, &["output_tokens"]),
        input: paths(places, &["input_tokens"]),
        ..UsageFields::default()
    };
    let svg = ["svg_usage.", "output.svg_usage.", "response.output.svg_usage."];
    [
        tool(&["tool_usage.image_gen.", "response.tool_usage.image_gen."]),
        UsageFields { model: paths(&svg, &["model"]), ..tool(&svg) },
    ]
});

static ANTHROPIC: LazyLock<UsageFields> = LazyLock::new(|| UsageFields {
    // The first event of a stream has the input, and an output count that is only a start.
    output: paths(&["usage."], &["output_tokens"]),
    text: paths(&["delta."], &["text", "thinking", "partial_json"]),
    model: paths(&["", "message."], &["model"]),
    ..anthropic(&["usage.", "message.usage."])
});

/// The steps of a call. Their sum includes compaction, which the totals omit.
static ANTHROPIC_STEPS: LazyLock<UsageFields> = LazyLock::new(|| UsageFields {
    model: paths(&["usage.iterations."], &["model"]),
    kind: paths(&["usage.iterations."], &["type"]),
    ..anthropic(&["usage.iterations."])
});
static ANTHROPIC_STEPS_PATH: LazyLock<Vec<ValuePath>> = LazyLock::new(|| paths(&["usage."], &["iterations"]));

static GEMINI: LazyLock<UsageFields> = LazyLock::new(|| {
    // In a stream, `usage` is that of a step, and the final figures are in `interaction`.
    let usage = |of_content: &str, of_interaction: &str| {
        [paths(&["usageMetadata."], &[of_content]), paths(&["interaction.usage.", "usage."], &[of_interaction])]
            .concat()
    };
    UsageFields {
        total: usage("totalTokenCount", "total_tokens"),
        output: usage("candidatesTokenCount", "total_output_tokens"),
        input: usage("promptTokenCount", "total_input_tokens"),
        tool_input: usage("toolUsePromptTokenCount", "total_tool_use_tokens"),
        cache_read: usage("cachedContentTokenCount", "total_cached_tokens"),
        cache_write: Vec::new(),
        long_cache_write: Vec::new(),
        model: paths(&[""], &["modelVersion", "model", "interaction.model"]),
        text: paths(&[""], &["candidates.content.parts.text", "delta.text"]),
        ..UsageFields::default()
    }
});

/// Vertex AI reports the tokens of each embedding.
static GEMINI_STEPS: LazyLock<UsageFields> = LazyLock::new(|| UsageFields {
    input: paths(&["predictions.embeddings.statistics."], &["token_count"]),
    ..UsageFields::default()
});

fn anthropic(places: &[&str]) -> UsageFields {
    UsageFields {
        total: Vec::new(),
        output: paths(places, &["output_tokens"]),
        input: paths(places, &["input_tokens"]),
        tool_input: Vec::new(),
        cache_read: paths(places, &["cache_read_input_tokens"]),
        cache_write: paths(places, &["cache_creation_input_tokens"]),
        long_cache_write: paths(places, &["cache_creation.ephemeral_1h_input_tokens"]),
        ..UsageFields::default()
    }
}

fn paths(places: &[&str], names: &[&str]) -> Vec<ValuePath> {
    let texts = places.iter().flat_map(|place| names.iter().map(move |name| format!("{place}{name}")));
    texts.filter_map(|text| text.parse().ok()).collect()
}

impl Preset {
    /// The fields that a [`crate::ResponseScanner`] must find for this preset.
    pub(crate) fn response_fields(self) -> impl Iterator<Item = &'static ValuePath> {
        [self.fields()].into_iter().chain(self.steps()).chain(self.tools()).flat_map(|fields| {
            let UsageFields {
                total,
                output,
                input,
                tool_input,
                cache_read,
                cache_write,
                long_cache_write,
                text,
                model,
                kind,
            } = fields;
            [total, output, input, tool_input, cache_read, cache_write, long_cache_write, text, model, kind]
                .into_iter()
                .flatten()
        })
    }

    fn fields(self) -> &'static UsageFields {
        match self {
            Self::OpenAi => &OPENAI,
            Self::Anthropic => &ANTHROPIC,
            Self::Gemini => &GEMINI,
        }
    }

    /// The fields that are repeated for each part of a call, and must be summed.
    fn steps(self) -> Option<&'static UsageFields> {
        match self {
            Self::OpenAi => None,
            Self::Anthropic => Some(&ANTHROPIC_STEPS),
            Self::Gemini => Some(&GEMINI_STEPS),
        }
    }

    fn tools(self) -> &'static [UsageFields] {
        if self == Self::OpenAi { OPENAI_TOOLS.as_slice() } else { &[] }
    }

    /// The tokens of tools that a response has reported so far, each with its model if that is reported too. They are
    /// no part of [`Self::reported`].
    pub(super) fn reported_tools(self, values: &ValueScanner) -> impl Iterator<Item = (TokenCounts, Option<&str>)> {
        let tools = self.tools().iter().map(|fields| {
            let sum = |paths: &[ValuePath]| paths.iter().map(|path| values.sum(path).rounded_up()).max().unwrap_or(0);
            let tokens =
                TokenCounts { output: sum(&fields.output), input: sum(&fields.input), ..TokenCounts::default() };
            (tokens, fields.model.iter().find_map(|path| text_of(values.found(path))))
        });
        tools.filter(|(tokens, _)| *tokens != TokenCounts::default())
    }

    /// The array of steps that name their own models.
    pub(crate) fn steps_path(self) -> Option<&'static ValuePath> {
        ANTHROPIC_STEPS_PATH.first().filter(|_| self == Self::Anthropic)
    }

    /// The model that a response says has served it.
    pub(super) fn reported_model(self, values: &ValueScanner) -> Option<&str> {
        self.fields().model.iter().find_map(|path| text_of(values.found(path)))
    }

    /// The steps that a response has reported so far. They are part of [`Self::reported`].
    pub(super) fn reported_steps(values: &ValueScanner) -> impl Iterator<Item = ReportedStep<'_>> {
        values.items().map(|step| {
            let fields = &*ANTHROPIC_STEPS;
            let found = |paths: &[ValuePath]| paths.first().and_then(&step);
            let number = |paths: &[ValuePath]| match found(paths) {
                Some(FoundValue::Number(number)) => number.rounded_up(),
                _ => 0,
            };
            let written = number(&fields.cache_write);
            let long_cache_write = number(&fields.long_cache_write).min(written);
            let tokens = TokenCounts {
                output: number(&fields.output),
                input: number(&fields.input),
                cache_read: number(&fields.cache_read),
                cache_write: written - long_cache_write,
                long_cache_write,
            };
            let kind = text_of(found(&fields.kind));
            let is_further = !matches!(kind, Some("message" | "compaction"));
            let role = match kind {
                Some("advisor_message") => Some(ModelRole::Helper),
                Some("fallback_message") => Some(ModelRole::Substitute),
                _ => None,
            };
            ReportedStep { tokens, model: text_of(found(&fields.model)), is_further, role }
        })
    }

    /// The usage that a response has reported so far.
    pub(super) fn reported(self, values: &ValueScanner) -> TokenCounts {
        let number = |of: fn(&UsageFields) -> &Vec<ValuePath>| {
            let numbers = of(self.fields()).iter().filter_map(|path| values.number(path));
            let stated = numbers.map(Decimal::rounded_up).find(|number| *number > 0).unwrap_or(0);
            let steps = self.steps().and_then(|steps| of(steps).first());
            stated.max(steps.map_or(0, |path| values.sum(path).rounded_up()))
        };
        let (cache_read, written) = (number(|of| &of.cache_read), number(|of| &of.cache_write));
        let long_cache_write = number(|of| &of.long_cache_write).min(written);
        let (total, mut output) = (number(|of| &of.total), number(|of| &of.output));
        let mut input = number(|of| &of.input) + number(|of| &of.tool_input);
        if input == 0 {
            output = if output == 0 { self.delivered(values).min(total) } else { output };
            input = total.saturating_sub(output);
        }
        // Gemini, and some servers that imitate OpenAI, count thinking in the total but not in the output.
        output = output.max(total.saturating_sub(input));
        // Only Anthropic counts cached tokens apart from the input.
        if self != Self::Anthropic {
            input = input.saturating_sub(cache_read + written);
        }
        TokenCounts { output, input, cache_read, cache_write: written - long_cache_write, long_cache_write }
    }

    /// The estimated tokens of the text in a response. Each piece of text is at least one token.
    pub(super) fn delivered(self, values: &ValueScanner) -> u64 {
        let (pieces, bytes) = self.text(values);
        pieces.max(bytes.div_ceil(BYTES_PER_TOKEN))
    }

    /// The number of pieces of text in a response, and their total length.
    pub(super) fn text(self, values: &ValueScanner) -> (u64, u64) {
        let texts = self.fields().text.iter().map(|path| values.texts(path));
        texts.fold((0, 0), |(pieces, bytes), (more_pieces, more_bytes)| (pieces + more_pieces, bytes + more_bytes))
    }
}

fn text_of(value: Option<&FoundValue>) -> Option<&str> {
    match value? {
        FoundValue::Text(text) => Some(text),
        FoundValue::Number(_) => None,
    }
}
