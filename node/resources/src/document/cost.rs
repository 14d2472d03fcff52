//! What a request takes of the limits of its route.

use costs::{Amount, Decimal, PriceTable, Quantity, ValuePath};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;

/// What a request takes of the limits of its route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cost {
    /// So much of each.
    Fixed(u64),
    /// Of some limits as much as the calls themselves tell; of each other one 1.
    Told(Vec<MeteredCost>),
}

/// What calls take of one limit, told by them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeteredCost {
    /// Of which limit; without it, of the only one of the route.
    pub limit: Option<Name>,
    /// The most that a call is expected to cost: it begins only if there is as much.
    pub reserve: Amount,
    /// What it has cost, by its answer. Empty if that is what it has reserved.
    pub settle: Amount,
    /// What one of each term costs, by model; none if it costs one.
    pub prices: Option<PriceTable>,
    /// The field of a request that names its model, if there are prices.
    pub model: Option<ValuePath>,
    /// What becomes of an answer that costs more than was reserved.
    pub on_overrun: OnOverrun,
}

/// What becomes of an answer that costs more than was reserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnOverrun {
    /// It goes on; the difference is owed.
    #[default]
    Finish,
    /// It is ended.
    Cut,
}

impl Default for Cost {
    fn default() -> Self {
        Self::Fixed(1)
    }
}

impl Cost {
    /// What is not told costs so much.
    #[must_use]
    pub const fn fixed(&self) -> u64 {
        match self {
            Self::Fixed(cost) => *cost,
            Self::Told(_) => 1,
        }
    }

    /// What calls tell.
    #[must_use]
    pub fn told(&self) -> &[MeteredCost] {
        match self {
            Self::Fixed(_) => &[],
            Self::Told(told) => told,
        }
    }

    /// What calls tell of a limit.
    #[must_use]
    pub fn of(&self, limit: &Name) -> Option<&MeteredCost> {
        self.told().iter().find(|told| told.limit.as_ref().is_none_or(|named| named == limit))
    }

    /// Whether it says nothing that a route without it would not say.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl MeteredCost {
    /// Where the model of a request stands if nothing is said.
    pub const MODEL: &str = "model";

    /// What is reserved whatever the request holds.
    #[must_use]
    pub fn least(&self) -> u64 {
        if self.prices.is_some() { 1 } else { self.reserve.least().max(1) }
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

/// A number or a text, as a file has it.
#[derive(Serialize)]
#[serde(untagged)]
enum WrittenAmount {
    Whole(u64),
    Number(f64),
    Text(String),
}

impl WrittenAmount {
    fn of(text: String) -> Self {
        // Beyond these bounds a number is written with an exponent, or loses digits.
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

/// Whether a request can tell this: it has no trailers and no events.
pub(crate) const fn is_of_request(quantity: &Quantity) -> bool {
    !matches!(quantity, Quantity::Trailer(_) | Quantity::Events)
}
