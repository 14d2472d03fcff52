//! A number of a body. Rounding to a double makes `3e-999` whole, so `type: integer` reads the number's text.

use jsonschema::json::JsonNumber;
use serde_json::Number;
use std::borrow::Cow;

/// A number and its text.
pub(crate) struct WrittenNumber<'a> {
    pub(crate) value: Number,
    pub(crate) text: &'a [u8],
}

impl JsonNumber for WrittenNumber<'_> {
    fn as_u64(&self) -> Option<u64> {
        self.value.as_u64()
    }

    fn as_i64(&self) -> Option<i64> {
        self.value.as_i64()
    }

    fn as_f64(&self) -> Option<f64> {
        self.value.as_f64()
    }

    fn as_str(&self) -> Cow<'_, str> {
        JsonNumber::as_str(&self.value)
    }

    fn to_number(&self) -> Cow<'_, Number> {
        Cow::Borrowed(&self.value)
    }

    fn is_integer(&self) -> bool {
        !self.value.is_f64() || str::from_utf8(self.text).is_ok_and(is_whole)
    }

    fn is_written_as_integer(&self) -> bool {
        self.value.is_written_as_integer() && self.is_integer()
    }
}

/// Whether the exponent moves the point behind the last digit that is not 0.
fn is_whole(text: &str) -> bool {
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let Some(last) = digits.rfind(|digit| matches!(digit, '1'..='9')) else { return true };
    let point = digits.find('.').unwrap_or(digits.len());
    let needed = last as i64 - point as i64 + i64::from(last < point);
    exponent.parse().map_or(!exponent.starts_with('-'), |exponent: i64| exponent >= needed)
}
