//! Arithmetic with resource quantities such as `250m` and `64Mi`.

use std::ops::{Add, Sub};

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Billionths in one unit. The API server distinguishes no smaller amounts.
const UNIT: i128 = 1_000_000_000;
/// Billionths in one mebibyte.
const MEBIBYTE: i128 = UNIT << 20;
/// Digits after the decimal point that count.
const FRACTION_DIGITS: usize = 9;

/// A resource quantity, in billionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Amount(i128);

impl Amount {
    /// Nothing.
    pub(crate) const ZERO: Self = Self(0);

    /// 8 MiB.
    pub(crate) const EIGHT_MEBIBYTES: Self = Self(8 * MEBIBYTE);

    /// Thousandths of a unit, as processor time is measured.
    pub(crate) const fn milli(amount: i128) -> Self {
        Self(amount * UNIT / 1000)
    }

    /// Mebibytes.
    pub(crate) const fn mebibytes(amount: i128) -> Self {
        Self(amount * MEBIBYTE)
    }

    /// The amount times `ratio`, rounded down to a multiple of `step`.
    pub(crate) fn times(self, ratio: Self, step: Self) -> Self {
        Self(self.0.saturating_mul(ratio.0) / UNIT / step.0 * step.0)
    }

    /// The amount divided by `ratio`, which is positive, rounded up to a multiple of `step`.
    pub(crate) fn divided_by(self, ratio: Self, step: Self) -> Self {
        let exact = self.0.saturating_mul(UNIT) / ratio.0;
        Self(exact.saturating_add(step.0 - 1) / step.0 * step.0)
    }

    /// The whole units of a text such as `500Mi`. `None` if it is malformed or negative.
    pub(crate) fn units_of(text: &str) -> Option<u64> {
        (Self::parse(&Quantity(text.to_owned()))?.0 / UNIT).try_into().ok()
    }

    /// Whether the amount is a whole number of units.
    pub(crate) fn is_whole(self) -> bool {
        self.0 % UNIT == 0
    }

    /// Parses a quantity. `None` if it is malformed or absurdly large.
    pub(crate) fn parse(quantity: &Quantity) -> Option<Self> {
        let text = quantity.0.as_str();
        let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
        let (number, suffix) = text.split_at(end);
        let factor = factor(suffix)?;
        let digits = number.trim_start_matches(['+', '-']);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        if whole.len() + fraction.len() == 0 || number.len() > digits.len() + 1 {
            return None;
        }
        let fraction: String =
            fraction.chars().chain("0".repeat(FRACTION_DIGITS).chars()).take(FRACTION_DIGITS).collect();
        let billionths: i128 = format!("{whole}{fraction}").parse().ok()?;
        let amount = billionths.checked_mul(factor)? / UNIT;
        Some(Self(if number.starts_with('-') { -amount } else { amount }))
    }
}

/// The value of a suffix, in billionths.
fn factor(suffix: &str) -> Option<i128> {
    const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    let power = |base: i128, exponent: usize| base.checked_pow(u32::try_from(exponent).ok()?);
    if let Some(place) = DECIMAL.iter().position(|known| *known == suffix) {
        return power(1000, place);
    }
    if let Some(place) = BINARY.iter().position(|known| *known == suffix) {
        return power(1024, place + 1)?.checked_mul(UNIT);
    }
    let exponent: i32 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    power(10, usize::try_from(exponent.checked_add(9)?).ok()?)
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl From<Amount> for Quantity {
    fn from(Amount(amount): Amount) -> Self {
        let units = [(MEBIBYTE, "Mi"), (UNIT, ""), (UNIT / 1000, "m"), (UNIT / 1_000_000, "u")];
        let (unit, suffix) = units.into_iter().find(|(unit, _)| amount % unit == 0).unwrap_or((1, "n"));
        Self(format!("{}{suffix}", amount / unit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<Amount> {
        Amount::parse(&Quantity(text.into()))
    }

    #[test]
    fn equal_quantities_have_equal_amounts() {
        for (one, other) in [
            ("1", "1000m"),
            ("0.5", "500m"),
            (".5", "+500m"),
            ("1.", "1"),
            ("1Gi", "1073741824"),
            ("1.5Mi", "1536Ki"),
            ("1E", "1e18"),
            ("2e3", "2k"),
            ("25E-1", "2500m"),
            ("-1", "-1000m"),
        ] {
            assert!(parse(one).is_some() && parse(one) == parse(other), "{one} and {other}");
        }
        assert!(parse("999m") < parse("1") && parse("-1") < Some(Amount::ZERO));
    }

    #[test]
    fn malformed_quantities_have_no_amount() {
        for text in ["", "Mi", "1mi", "1 Gi", "1e", "--1", "1.2.3", "e3", ".", "9999999999999999999999999999Ei"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn sums_are_written_with_the_largest_suffix() {
        for (one, other, sum) in
            [("4Gi", "64Mi", "4160Mi"), ("2", "20m", "2020m"), ("1", "1", "2"), ("1n", "1m", "1000001n")]
        {
            assert_eq!(Quantity::from(parse(one).unwrap() + parse(other).unwrap()).0, sum);
        }
    }
}
