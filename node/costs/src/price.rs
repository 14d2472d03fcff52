//! Decimal numbers, and prices by model.

use std::{fmt, str::FromStr};

/// The fixed-point scale. Anything smaller than one part is rounded up.
const PARTS: u64 = 1_000_000;

/// A non-negative number with up to six decimal places. Saturates on overflow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decimal(u64);

impl Decimal {
    /// One.
    pub const ONE: Self = Self(PARTS);

    /// A whole number.
    #[must_use]
    pub const fn whole(number: u64) -> Self {
        Self(number.saturating_mul(PARTS))
    }

    /// The product, rounded up.
    #[must_use]
    pub fn times(self, other: Self) -> Self {
        // Most amounts have no prices.
        if other == Self::ONE {
            return self;
        }
        let product = (u128::from(self.0) * u128::from(other.0)).div_ceil(u128::from(PARTS));
        Self(u64::try_from(product).unwrap_or(u64::MAX))
    }

    /// The sum.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// Rounds up to a whole number.
    #[must_use]
    pub const fn rounded_up(self) -> u64 {
        self.0.div_ceil(PARTS)
    }

    /// Parses a cost that an upstream reports: an unsigned number of any size and precision, with or without an
    /// exponent. An unread cost would be charged as its reservation, so this rounds up and saturates instead.
    #[must_use]
    #[inline]
    pub fn reported(text: &[u8]) -> Option<Self> {
        Self::read(text).or_else(|| Self::read_rounded(str::from_utf8(text).ok()?))
    }

    #[cold]
    fn read_rounded(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, places) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let shift = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        if [whole, places, shift].iter().any(|it| it.is_empty() || !it.bytes().all(|byte| byte.is_ascii_digit())) {
            return None;
        }
        let (kept, shift) = (whole.len() + 6, shift.parse().unwrap_or(usize::MAX));
        let kept = if exponent.starts_with('-') { kept.saturating_sub(shift) } else { kept.saturating_add(shift) };
        // Twenty more zeros saturate every number but 0.
        let mut digits = whole.bytes().chain(places.bytes()).map(|byte| u64::from(byte - b'0')).chain([0; 20]);
        let parts = digits.by_ref().take(kept).fold(0_u64, |sum, digit| sum.saturating_mul(10).saturating_add(digit));
        Some(Self(parts.saturating_add(digits.any(|digit| digit > 0).into())))
    }

    /// Parses up to 12 digits, optionally followed by a point and up to 6 more. Returns `None` for anything else.
    #[inline]
    fn read(text: &[u8]) -> Option<Self> {
        let number = |digits: &[u8], digits_max: usize| {
            let add = |sum: u64, byte: &u8| byte.is_ascii_digit().then(|| sum * 10 + u64::from(byte - b'0'));
            (1..=digits_max).contains(&digits.len()).then(|| digits.iter().try_fold(0, add))?
        };
        if let Some(whole) = number(text, 12) {
            return Some(Self::whole(whole));
        }
        let mut halves = text.splitn(2, |byte| *byte == b'.');
        let (whole, places) = (Self::whole(number(halves.next()?, 12)?), halves.next()?);
        Some(whole.plus(Self((places.len()..6).fold(number(places, 6)?, |parts, _| parts * 10))))
    }

    /// Parses a JSON number. A negative number counts as zero.
    pub(crate) fn of_json(text: &str) -> Option<Self> {
        if let Ok(number) = text.parse::<u64>() {
            return Some(Self::whole(number));
        }
        if let Some(number) = Self::read(text.as_bytes()) {
            return Some(number);
        }
        let number: f64 = text.parse().ok()?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "such a cast stays within bounds")]
        #[expect(clippy::cast_precision_loss, reason = "a million is exact")]
        number.is_finite().then(|| Self((number.max(0.0) * PARTS as f64).ceil() as u64))
    }
}

impl FromStr for Decimal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::read(text.as_bytes())
            .ok_or_else(|| format!("{text:?} is not a number such as 15 or 0.25, with up to six decimal places"))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0 / PARTS)?;
        let rest = format!("{:06}", self.0 % PARTS);
        let rest = rest.trim_end_matches('0');
        if rest.is_empty() { Ok(()) } else { write!(f, ".{rest}") }
    }
}

/// The unit price of each term, by model. A trailing `*` in a model name matches any suffix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PriceTable(Vec<(String, Vec<Decimal>)>);

impl PriceTable {
    /// Creates the table from prices by model, in any order.
    #[must_use]
    pub fn new(mut prices: Vec<(String, Vec<Decimal>)>) -> Self {
        prices.sort();
        Self(prices)
    }

    /// All entries, sorted by model name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[Decimal])> {
        self.0.iter().map(|(model, prices)| (model.as_str(), prices.as_slice()))
    }

    /// The prices of a model: the exact name if it is listed, otherwise the longest matching prefix.
    #[must_use]
    pub fn of(&self, model: &str) -> Option<&[Decimal]> {
        self.entry(model).map(|(_, prices)| prices)
    }

    /// Like [`Self::of`], with the name or pattern under which the prices are listed.
    pub(crate) fn entry(&self, model: &str) -> Option<(&str, &[Decimal])> {
        let fit = |name: &str| match name.strip_suffix('*') {
            Some(beginning) => model.starts_with(beginning).then_some(beginning.len()),
            None => (name == model).then_some(usize::MAX),
        };
        let fitting = self.iter().filter_map(|entry| Some((fit(entry.0)?, entry)));
        fitting.max_by_key(|(length, _)| *length).map(|(_, entry)| entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_exact_and_rounded_up() {
        for (text, written, whole) in
            [("0", "0", 0), ("15", "15", 15), ("0.150", "0.15", 1), ("2.000001", "2.000001", 3)]
        {
            let number: Decimal = text.parse().unwrap();
            assert_eq!((number.to_string().as_str(), number.rounded_up()), (written, whole));
        }
        for text in ["", ".", "1.", ".5", "-1", "1e3", "0.1234567", "1000000000000000"] {
            assert!(text.parse::<Decimal>().is_err(), "{text}");
        }
        for (json, whole) in
            [("12", 12), ("12.5", 13), ("1e3", 1_000), ("-4", 0), ("2.3e-4", 1), ("1e300", u64::MAX / PARTS + 1)]
        {
            assert_eq!(Decimal::of_json(json).unwrap().rounded_up(), whole, "{json}");
        }
        let price: Decimal = "0.15".parse().unwrap();
        assert_eq!(Decimal::whole(1_000).times(price).rounded_up(), 150);
    }

    #[test]
    fn only_an_unsigned_number_is_a_reported_cost() {
        for text in ["", "-1", ".", "e3", "1e", "1e+-3", "1.2.3", "inf", "NaN", "12 tokens"] {
            assert_eq!(Decimal::reported(text.as_bytes()), None, "{text}");
        }
        let endless = "9".repeat(40);
        for (start, parts) in [("1", u64::MAX), ("1E+", u64::MAX), ("1e-", 1), ("0e", 0), ("0.", PARTS)] {
            assert_eq!(Decimal::reported(format!("{start}{endless}").as_bytes()), Some(Decimal(parts)), "{start}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_reported_cost_is_rounded_up_at_any_size_and_precision(bits: u128, shift in 28..128_u32, places in 1..20_u32) {
            let (digits, scale, width) = (bits >> shift, 10_u128.pow(places), places as usize);
            let parts = u64::try_from((digits * u128::from(PARTS)).div_ceil(scale)).unwrap_or(u64::MAX);
            for text in [format!("{}.{:0width$}", digits / scale, digits % scale), format!("{digits}e-{places:02}")] {
                assert_eq!(Decimal::reported(text.as_bytes()), Some(Decimal(parts)), "{text}");
            }
        }
    }

    #[test]
    fn a_model_gets_the_price_of_the_longest_matching_name() {
        let prices = |text: &str| vec![text.parse().unwrap()];
        let table = PriceTable::new(vec![
            ("*".into(), prices("9")),
            ("gpt-4o".into(), prices("3")),
            ("gpt-4o*".into(), prices("4")),
            ("gpt-4o-mini*".into(), prices("1")),
        ]);
        for (model, price) in [("gpt-4o", "3"), ("gpt-4o-2024", "4"), ("gpt-4o-mini-2", "1"), ("o3", "9"), ("", "9")] {
            assert_eq!(table.of(model).unwrap()[0].to_string(), price, "{model}");
        }
        assert_eq!(PriceTable::default().of("o3"), None);
    }
}
