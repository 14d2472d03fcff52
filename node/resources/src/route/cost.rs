//! The cost of a request in its route's limits.

use crate::{
    document::Route,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    route::CompiledRoute,
    tree::{Value, YamlNode},
};
use costs::{Amount, Decimal, Preset, PriceTable, Quantity, Term, ValuePath};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::str::FromStr;

/// Maximum fixed cost of a request. More is a mistake.
pub(super) const COST_MAX: i64 = 1_000_000;
/// Maximum terms in an amount.
const TERMS_MAX: usize = 8;
/// Maximum models in a price table.
const MODELS_MAX: usize = 256;
/// Maximum bytes of a model's name.
const MODEL_BYTES_MAX: usize = 128;

pub(crate) const COST: FieldTable = FieldTable::new(
    "cost",
    &[
        FieldSpec::new("limit", Is::Name, "The limit to charge.").or("the route's only limit"),
        FieldSpec::new(
            "preset",
            Is::Choice(&["openai", "anthropic", "gemini"]),
            "Replaces `reserve`, `settle` and `model`.",
        ),
        FieldSpec::new(
            "default_max_tokens",
            Is::Integer(1, COST_MAX.unsigned_abs()),
            "The output tokens that a preset reserves if a request states no maximum.",
        )
        .or("4096"),
        FieldSpec::new(
            "reserve",
            Is::Either(&[Is::Numeric, Is::List(&Is::Numeric)]),
            "The maximum cost of a call, read from the request. Required without `preset`.",
        ),
        FieldSpec::new(
            "settle",
            Is::Either(&[Is::Numeric, Is::List(&Is::Numeric)]),
            "The actual cost, read from the response.",
        )
        .or("the reservation"),
        FieldSpec::new(
            "prices",
            Is::Map(&Is::Either(&[Is::Numeric, Is::List(&Is::Numeric)])),
            "The unit price of each term, by model.",
        )
        .or("1 each"),
        FieldSpec::new("model", Is::Text, "The request field that names the model.").or("`model`"),
        FieldSpec::new(
            "on_overrun",
            Is::Choice(&["finish", "cut"]),
            "Whether a response that exceeds its reservation completes or is aborted.",
        )
        .or("`finish`"),
        FieldSpec::new(
            "on_disconnect",
            Is::Choice(&["finish", "cut"]),
            "Whether a preset reads the rest of a response whose client has left, or closes it.",
        )
        .or("`finish`"),
    ],
);

/// The cost of a request in its route's limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cost {
    /// The same number of tokens in each limit.
    Fixed(u64),
    /// Metered costs for some limits. A request costs 1 in each other limit.
    Told(Vec<MeteredCost>),
}

/// How calls are metered against one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeteredCost {
    /// The limit, or `None` for the route's only limit.
    pub limit: Option<Name>,
    /// The language model API that takes the place of `reserve`, `settle` and `model`, which are then empty.
    pub preset: Option<Preset>,
    /// The output tokens that a preset reserves for a request that states no maximum.
    pub default_max_tokens: Option<u64>,
    /// The maximum expected cost of a call. The call is admitted only if this much is available.
    pub reserve: Amount,
    /// The actual cost, read from the response. If empty, the call costs what it reserved.
    pub settle: Amount,
    /// The unit price of each term, by model. With `None`, every price is 1.
    pub prices: Option<PriceTable>,
    /// The request field that names the model, if there are prices.
    pub model: Option<ValuePath>,
    /// What happens to a response that costs more than was reserved.
    pub on_overrun: OnOverrun,
    /// Whether a model's response is closed when its client leaves, although its usage is then unknown.
    pub cuts_on_disconnect: bool,
}

/// What happens to a response that costs more than was reserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnOverrun {
    /// The response continues, and the difference becomes a debt.
    #[default]
    Finish,
    /// The response is cut off.
    Cut,
}

impl Default for Cost {
    fn default() -> Self {
        Self::Fixed(1)
    }
}

impl Cost {
    /// Whether a model's preset meters the calls.
    #[inline]
    #[must_use]
    pub fn has_preset(&self) -> bool {
        self.told().iter().any(|told| told.preset.is_some())
    }

    /// The cost in limits that are not metered.
    #[must_use]
    pub const fn fixed(&self) -> u64 {
        match self {
            Self::Fixed(cost) => *cost,
            Self::Told(_) => 1,
        }
    }

    /// The metered costs.
    #[must_use]
    pub fn told(&self) -> &[MeteredCost] {
        match self {
            Self::Fixed(_) => &[],
            Self::Told(told) => told,
        }
    }

    /// The metered cost for one limit, if it has one.
    #[must_use]
    pub fn of(&self, limit: &Name) -> Option<&MeteredCost> {
        self.told().iter().find(|told| told.limit.as_ref().is_none_or(|named| named == limit))
    }

    /// Whether this is the default cost.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl MeteredCost {
    /// The default request field that names the model.
    pub const MODEL: &str = "model";

    /// The minimum that any request reserves.
    #[must_use]
    pub fn least(&self) -> u64 {
        if self.prices.is_some() { 1 } else { self.reserve.least().max(1) }
    }

    /// [`Self::default_max_tokens`], or its default.
    #[must_use]
    pub fn default_max(&self) -> u64 {
        self.default_max_tokens.unwrap_or(Preset::DEFAULT_MAX_TOKENS)
    }

    /// What an empty request reserves if it states no maximum, at the prices of the most expensive model.
    pub(crate) fn default_reservation(&self) -> u64 {
        let at = |prices: Option<&[Decimal]>| match (self.preset, prices.and_then(<[Decimal]>::first)) {
            (Some(_), Some(price)) => Decimal::whole(self.default_max()).times(*price).rounded_up(),
            (Some(_), None) => self.default_max(),
            (None, _) => self.reserve.so_far(prices, |_| None),
        };
        self.prices.iter().flat_map(PriceTable::iter).map(|(_, prices)| at(Some(prices))).max().unwrap_or(at(None))
    }
}

impl Serialize for Cost {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Fixed(cost) => serializer.serialize_u64(*cost),
            Self::Told(told) => match told.as_slice() {
                [only] => only.serialize(serializer),
                several => several.serialize(serializer),
            },
        }
    }
}

/// A number or a string, as written in a resource file.
#[derive(Serialize)]
#[serde(untagged)]
enum WrittenAmount {
    Whole(u64),
    Number(f64),
    Text(String),
}

impl WrittenAmount {
    fn of(text: String) -> Self {
        // Outside these bounds a number would be written with an exponent or lose digits.
        const DIGITS_MAX: usize = 15;
        match (text.parse::<u64>(), text.parse::<f64>()) {
            (Ok(number), _) if text.len() <= DIGITS_MAX => Self::Whole(number),
            (_, Ok(number)) if text.len() <= DIGITS_MAX && number >= 0.001 => Self::Number(number),
            _ => Self::Text(text),
        }
    }
}

impl Serialize for MeteredCost {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if let Some(limit) = &self.limit {
            map.serialize_entry("limit", limit)?;
        }
        if let Some(preset) = self.preset {
            map.serialize_entry("preset", preset.name())?;
        }
        if let Some(tokens) = self.default_max_tokens {
            map.serialize_entry("default_max_tokens", &tokens)?;
        }
        for (key, amount) in [("reserve", &self.reserve), ("settle", &self.settle)] {
            let mut terms: Vec<WrittenAmount> =
                amount.0.iter().map(|term| WrittenAmount::of(term.to_string())).collect();
            match terms.len() {
                0 => {}
                1 => map.serialize_entry(key, &terms.pop())?,
                _ => map.serialize_entry(key, &FlowSeq(terms))?,
            }
        }
        if let Some(prices) = &self.prices {
            map.serialize_entry("prices", &Prices(prices))?;
        }
        if let Some(model) = &self.model {
            map.serialize_entry("model", &model.to_string())?;
        }
        if self.on_overrun != OnOverrun::default() {
            map.serialize_entry("on_overrun", &self.on_overrun)?;
        }
        if self.cuts_on_disconnect {
            map.serialize_entry("on_disconnect", "cut")?;
        }
        map.end()
    }
}

struct Prices<'p>(&'p PriceTable);

impl Serialize for Prices<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = |price: &Decimal| WrittenAmount::of(price.to_string());
        let mut map = serializer.serialize_map(None)?;
        for (model, prices) in self.0.iter() {
            match prices {
                [only] => map.serialize_entry(model, &written(only))?,
                several => map.serialize_entry(model, &FlowSeq(several.iter().map(written).collect::<Vec<_>>()))?,
            }
        }
        map.end()
    }
}

/// Whether this quantity can be read from a request. Requests have no trailers and no events.
pub(crate) const fn is_request_quantity(quantity: &Quantity) -> bool {
    !matches!(quantity, Quantity::Trailer(_) | Quantity::Events)
}

impl DocumentReader<'_> {
    /// `3`, `{ reserve: 4000, settle: usage.total_tokens }`, or a list of such maps, each with its limit.
    pub(crate) fn cost(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Cost> {
        match &node.value {
            Value::Map(_) => self.metered_cost(node, path).map(|told| Cost::Told(vec![told])),
            Value::List(_) => {
                let told = self.list(node, path, Self::metered_cost)?;
                if told.is_empty() {
                    self.wrong(node.position, path, "the list is empty: without `cost`, a request costs 1");
                }
                Some(Cost::Told(told))
            }
            _ => self.fixed_cost(node, path).map(Cost::Fixed),
        }
    }

    fn fixed_cost(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<u64> {
        let cost = self.integer(node, path)?;
        let cost = u64::try_from(cost).ok().filter(|_| (1..=COST_MAX).contains(&cost));
        if cost.is_none() {
            self.wrong(node.position, path, format!("must be from 1 to {COST_MAX}"));
        }
        cost
    }

    fn metered_cost(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<MeteredCost> {
        let fields = self.fields(node, path, &COST)?;
        let before = self.places.len();
        let has_preset = fields.get("preset").is_some();
        if !has_preset && fields.get("reserve").is_none() {
            let message = "is missing: set the maximum cost of a call, or name a `preset`";
            self.wrong(node.position, &Path::Key(path, "reserve"), message);
        }
        let told = MeteredCost {
            limit: self.field(&fields, path, "limit", Self::name),
            preset: self.field(&fields, path, "preset", |reader, node, path| {
                reader.one_of(node, path, &Preset::ALL.map(|preset| (preset.name(), preset)))
            }),
            default_max_tokens: self.field(&fields, path, "default_max_tokens", Self::fixed_cost),
            reserve: self.field(&fields, path, "reserve", Self::amount).unwrap_or_default(),
            settle: self.field(&fields, path, "settle", Self::amount).unwrap_or_default(),
            prices: self.field(&fields, path, "prices", Self::prices),
            model: self
                .field(&fields, path, "model", |reader, node, path| reader.parsed(node, path, ValuePath::from_str)),
            on_overrun: self
                .field(&fields, path, "on_overrun", |reader, node, path| {
                    reader.one_of(node, path, &[("finish", OnOverrun::Finish), ("cut", OnOverrun::Cut)])
                })
                .unwrap_or_default(),
            cuts_on_disconnect: self
                .field(&fields, path, "on_disconnect", |reader, node, path| {
                    reader.one_of(node, path, &[("finish", false), ("cut", true)])
                })
                .unwrap_or_default(),
        };
        let mut belongs = |key: &str, to: &str, is_there: bool| {
            if let Some(node) = fields.get(key).filter(|_| !is_there) {
                self.wrong(node.position, &Path::Key(path, key), format!("has no effect without `{to}`"));
            }
        };
        belongs("model", "prices", told.prices.is_some());
        belongs("on_overrun", "settle", has_preset || !told.settle.0.is_empty());
        belongs("default_max_tokens", "preset", has_preset);
        belongs("on_disconnect", "preset", has_preset);
        for key in ["reserve", "settle", "model"] {
            if let Some(node) = fields.get(key).filter(|_| has_preset) {
                self.wrong(
                    node.position,
                    &Path::Key(path, key),
                    "cannot be combined with `preset`: remove one of them",
                );
            }
        }
        if let Some(node) = fields.get("reserve").filter(|_| !told.reserve.quantities().all(is_request_quantity)) {
            let message = "a request has neither trailers nor events";
            self.wrong(node.position, &Path::Key(path, "reserve"), message);
        }
        let terms = if has_preset { Preset::PRICES } else { told.reserve.0.len().max(told.settle.0.len()) };
        if let Some((model, _)) = told.prices.iter().flat_map(PriceTable::iter).find(|(_, prices)| prices.len() > terms)
        {
            let position = fields.get("prices").map_or(node.position, |node| node.position);
            let message = if has_preset {
                format!("a preset has at most {terms} prices: output, input, cache read, cache write, long cache write")
            } else {
                format!("more prices than terms: `reserve` and `settle` have at most {terms}")
            };
            self.wrong(position, &Path::Key(&Path::Key(path, "prices"), model), message);
        }
        (self.places.len() == before).then_some(told)
    }

    /// One term, or a list of them.
    fn amount(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Amount> {
        let term = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.written(node, path, Term::from_str);
        if !matches!(node.value, Value::List(_)) {
            return term(self, node, path).map(|only| Amount(vec![only]));
        }
        let terms = self.list(node, path, term)?;
        if terms.is_empty() || terms.len() > TERMS_MAX {
            self.wrong(node.position, path, format!("an amount must have 1 to {TERMS_MAX} terms"));
        }
        Some(Amount(terms))
    }

    /// `{ gpt-4o: [10, 2.5], "*": 30 }`
    fn prices(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<PriceTable> {
        let price = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.written(node, path, Decimal::from_str);
        let entries = self.entries(node, path)?;
        let mut table = Vec::new();
        for entry in entries {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            if entry.key.is_empty() || entry.key.len() > MODEL_BYTES_MAX {
                self.wrong(entry.key_position, &path, format!("a model name must have 1 to {MODEL_BYTES_MAX} bytes"));
            }
            let prices = match &entry.value.value {
                Value::List(_) => self.list(&entry.value, &path, price)?,
                _ => vec![price(self, &entry.value, &path)?],
            };
            if prices.is_empty() {
                self.wrong(entry.value.position, &path, "the list is empty: give a price for each term");
            }
            table.push((entry.key.clone(), prices));
        }
        if table.is_empty() || table.len() > MODELS_MAX {
            self.wrong(node.position, path, format!("must list 1 to {MODELS_MAX} models; \"*\" stands for all others"));
        }
        Some(PriceTable::new(table))
    }

    /// Checks that each metered cost refers to exactly one limit of the route.
    pub(crate) fn check_cost(&mut self, route: &Route, node: &YamlNode, path: &Path<'_>) {
        let (cost, limits, path) = (&route.cost, Vec::from_iter(route.charged_limits()), Path::Key(path, "cost"));
        let answers_itself = route.destination.parts().is_empty();
        let names = || limits.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let first_preset = cost.told().iter().find_map(|told| told.preset);
        for (place, told) in cost.told().iter().enumerate() {
            let is_double = cost.told().iter().take(place).any(|other| other.limit == told.limit);
            let message = match &told.limit {
                _ if answers_itself => {
                    "a metered cost needs an upstream: use a fixed number on a route without one".to_owned()
                }
                _ if limits.is_empty() => "the route has no limits to charge this cost to".to_owned(),
                None if limits.len() > 1 || place > 0 => {
                    format!("does not name its limit: add `limit:` with one of {}", names())
                }
                Some(limit) if !limits.contains(&limit) => {
                    format!("{limit:?} is not one of the route's limits: {}", names())
                }
                _ if is_double => "is a second cost for the same limit".to_owned(),
                _ if told.preset.is_some() && told.preset != first_preset => {
                    "names two presets: use a route for each API".to_owned()
                }
                _ if told.preset.is_some() && route.translate.is_some() => {
                    "a preset needs JSON in both directions: remove `translate`".to_owned()
                }
                _ => continue,
            };
            self.wrong(node.position, &path, message);
        }
    }
}

impl CompiledRoute {
    /// Whether each WebSocket message is charged to the route's limits like a request.
    pub fn limits_messages(&self) -> bool {
        self.source.1.limit_messages
    }

    /// Whether its upstreams get the caller's name only if they ask for it. A model's provider is usually another company.
    pub fn withholds_caller(&self) -> bool {
        self.metered_costs().has_preset()
    }

    /// The route's cost settings, including metered costs.
    pub fn metered_costs(&self) -> &Cost {
        &self.source.1.cost
    }

    /// The request headers from which a reservation is read.
    #[must_use]
    pub fn reserving_headers(&self) -> Vec<&http::HeaderName> {
        let quantities = self.metered_costs().told().iter().flat_map(|cost| cost.reserve.quantities());
        quantities
            .filter_map(|quantity| if let costs::Quantity::Header(name) = quantity { Some(name) } else { None })
            .collect()
    }
}
