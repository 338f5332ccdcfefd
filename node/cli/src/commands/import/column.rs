//! The type of a column of CSV. It has numbers only if every cell is one, and if none of them loses anything by that.

use super::record::quote;
use serde_json::{Number, Value};

/// Longer integers are identifiers, which programs that read JSON as doubles would round.
const MAX_INTEGER_DIGITS: usize = 15;

/// As many digits as a document keeps.
const MAX_DIGITS: usize = 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Boolean,
    Number,
}

impl Kind {
    /// The value of a cell. A blank one is null, unless the column has text.
    pub(super) fn value(self, cell: String) -> Value {
        match self {
            Self::Text => Value::String(cell),
            Self::Boolean => boolean(cell.trim()).into(),
            Self::Number => Decimal::parse(cell.trim()).map(|decimal| decimal.number).into(),
        }
    }
}

/// What the cells of a column have shown so far.
#[derive(Default)]
pub(super) struct Column {
    cells: u64,
    booleans: u64,
    /// Cells that look like numbers.
    numeric: u64,
    /// The first cell that is no number, with its line.
    other: Option<String>,
    /// The decimal separator and the number of decimals of the first cell with any.
    first: Option<(char, usize)>,
    has_two_separators: bool,
    has_varying_decimals: bool,
    /// A cell has an exponent, or more decimals than a version has.
    is_measure: bool,
    /// The first cell such as `1.10`, with its line.
    padded: Option<String>,
    /// A separator was seen that cannot be one of thousands.
    is_separator_certain: bool,
}

impl Column {
    pub(super) fn add(&mut self, line: u64, cell: &str) {
        let cell = cell.trim();
        if cell.is_empty() {
            return;
        }
        self.cells += 1;
        self.booleans += u64::from(boolean(cell).is_some());
        self.numeric += u64::from(
            cell.trim_start_matches(['-', '+']).chars().all(is_part_of_number) || Decimal::parse(cell).is_some(),
        );
        let place = || format!("line {line} has {}", quote(cell));
        let Some(Decimal { whole, separator, decimals, .. }) = Decimal::parse(cell) else {
            self.other.get_or_insert_with(place);
            return;
        };
        let Some(separator) = separator else { return };
        let first = *self.first.get_or_insert((separator, decimals.len()));
        self.has_two_separators |= first.0 != separator;
        self.has_varying_decimals |= first.1 != decimals.len();
        self.is_separator_certain |= decimals.len() != 3 || !(1..=3).contains(&whole.len()) || whole == "0";
        self.is_measure |= decimals.len() > 3 || cell.contains(['e', 'E']);
        if decimals.len() > 1 && decimals.ends_with('0') {
            self.padded.get_or_insert_with(place);
        }
    }

    /// The type, and the reason if the column looks like numbers but stays text. `is_id`: ids are made of its values.
    pub(super) fn kind(self, delimiter: u8, is_id: bool) -> (Kind, Option<String>) {
        let is_numeric = self.numeric * 2 > self.cells;
        let obstacle = match self.first {
            _ if self.cells == 0 || (is_id && (self.first.is_some() || self.booleans > 0)) => {
                return (Kind::Text, None);
            }
            _ if self.booleans == self.cells => return (Kind::Boolean, None),
            _ if self.other.is_some() => self.other,
            _ if self.has_two_separators => Some("it has both decimal points and commas".to_owned()),
            Some((separator, _)) if !is_usual_separator(separator, delimiter) && !self.is_separator_certain => {
                Some(format!("its `{separator}` could mark decimals or thousands"))
            }
            Some((',', _)) if delimiter == b',' => Some("its `,` could mark decimals or join a list".to_owned()),
            // Prices all have two decimals. Versions do not, and 1.10 is not 1.1.
            _ if self.has_varying_decimals && !self.is_measure => self.padded,
            _ => None,
        };
        match obstacle {
            None => (Kind::Number, None),
            Some(_) if is_numeric => (Kind::Text, obstacle),
            Some(_) => (Kind::Text, None),
        }
    }
}

/// Whether `separator` can be assumed to mark decimals. In files with semicolons, `.` often marks thousands.
fn is_usual_separator(separator: char, delimiter: u8) -> bool {
    separator == '.' && delimiter != b';'
}

/// Whether `c` occurs in numbers as people write them, with separators, a currency or a percent sign.
fn is_part_of_number(c: char) -> bool {
    c.is_numeric() || c.is_whitespace() || ".,eE$€£%".contains(c)
}

fn boolean(cell: &str) -> Option<bool> {
    [true, false].into_iter().find(|value| cell.eq_ignore_ascii_case(if *value { "true" } else { "false" }))
}

/// A number as spreadsheets write it.
struct Decimal<'a> {
    number: Number,
    whole: &'a str,
    separator: Option<char>,
    decimals: &'a str,
}

impl<'a> Decimal<'a> {
    /// None also for what is rather a code: `007`, `+47`, `12E3`, `12.`.
    fn parse(cell: &'a str) -> Option<Self> {
        let unsigned = cell.strip_prefix('-').unwrap_or(cell);
        let (mantissa, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
        let (whole, decimals) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
        let separator = mantissa[whole.len()..].chars().next();
        let digits = [whole, decimals].concat();
        let is_code = (whole.len() > 1 && whole.starts_with('0')) || (separator.is_some() && decimals.is_empty());
        if is_code || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let number = if separator.is_none() && exponent.is_empty() {
            if whole.len() > MAX_INTEGER_DIGITS || cell == "-0" {
                return None;
            }
            cell.parse::<i64>().ok()?.into()
        } else {
            let significant = digits.trim_matches('0').len();
            let double = cell.replace(',', ".").parse().ok().filter(|double| keeps_all_digits(*double, significant))?;
            if separator.is_none() && !exponent.contains(['+', '-']) {
                return None;
            }
            Number::from_f64(double)?
        };
        Some(Self { number, whole, separator, decimals })
    }
}

/// Whether `double` has all `significant` digits of its cell. It loses some if they are too many, or if the number is
/// too large or too small.
fn keeps_all_digits(double: f64, significant: usize) -> bool {
    significant <= MAX_DIGITS && (double.is_normal() || significant == 0)
}
