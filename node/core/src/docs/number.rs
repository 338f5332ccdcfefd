//! Finds numbers that would come back with another value than they were written with.
//!
//! Documents keep 64-bit integers exactly, and any other number as a double. 17 significant digits are as many as a
//! program needs to write a double; others beyond them would be lost. RFC 8259 (section 6) lets a parser set such limits,
//! and I-JSON (RFC 7493, section 2.2) recommends strings for anything more precise.

/// Most significant digits of a number beyond 64 bits, or with decimals.
const MAX_DIGITS: usize = 17;

/// Most decimals that a double has.
const MAX_DECIMALS: usize = 1074;

/// Most bytes of a path or number in an error, which travels in HTTP headers.
const SHOWN: usize = 100;

/// A number that a document cannot keep.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{path} is {number}, which cannot be stored exactly: integers may have 64 bits, and other numbers \
     {MAX_DIGITS} digits within the range of a double. Write it as a string"
)]
pub struct InexactNumber {
    /// Where it is, such as `orders[2].amount`.
    path: String,
    /// As it was written.
    number: String,
}

/// The member or element of an open object or list that is being read.
enum Place<'a> {
    /// Its name in quotes.
    Member(&'a str),
    Element(usize),
}

/// Checks every number in `json`, which must be valid up to the first one that fails.
///
/// # Errors
/// [`InexactNumber`] for the first one that would change.
pub(super) fn check(json: &str) -> Result<(), InexactNumber> {
    let mut open = Vec::new();
    let mut at = 0;
    while let Some(byte) = json.as_bytes().get(at) {
        let length = match byte {
            b'"' => string_length(&json[at..]),
            b'-' | b'0'..=b'9' => number_length(&json[at..]),
            _ => 1,
        };
        match (byte, open.last_mut()) {
            (b'{', _) => open.push(Place::Member("\"\"")),
            (b'[', _) => open.push(Place::Element(0)),
            (b'}' | b']', _) => drop(open.pop()),
            (b',', Some(Place::Element(index))) => *index += 1,
            // If this is a value, the next name replaces it before it is used.
            (b'"', Some(Place::Member(name))) => *name = &json[at..at + length],
            (b'-' | b'0'..=b'9', _) if !is_kept(&json[at..at + length]) => {
                return Err(InexactNumber { path: path(&open), number: shorten(&json[at..at + length]) });
            }
            _ => {}
        }
        at += length;
    }
    Ok(())
}

fn string_length(json: &str) -> usize {
    let mut is_escaped = false;
    let end = json.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(json.len(), |end| end + 2)
}

fn number_length(json: &str) -> usize {
    json.find(|c: char| !matches!(c, '0'..='9' | '+' | '-' | '.' | 'e' | 'E')).unwrap_or(json.len())
}

/// Whether a document keeps this number: as an integer, or as the double that a program wrote with enough digits, with a
/// fixed number of decimals, or as an integer (JavaScript writes 1e20 as 21 digits).
fn is_kept(number: &str) -> bool {
    if number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.trim_start_matches(['-', '0', '.']).trim_end_matches(['0', '.']);
    let count = digits.bytes().filter(u8::is_ascii_digit).count();
    let decimals = number.split_once('.').map_or(0, |(_, decimals)| decimals.len());
    let Ok(double) = number.parse::<f64>() else { return false };
    // A number that is too large becomes infinite, and one that is too small becomes zero.
    let is_in_range = double.is_finite() && (double != 0.0 || count == 0);
    let has_all_digits = count <= MAX_DIGITS || (decimals <= MAX_DECIMALS && format!("{double:.decimals$}") == number);
    is_in_range && has_all_digits
}

fn path(open: &[Place<'_>]) -> String {
    let mut path = String::new();
    for place in open {
        match place {
            Place::Member(quoted) => {
                path.push_str(if path.is_empty() { "" } else { "." });
                path.push_str(quoted.get(1..quoted.len() - 1).unwrap_or_default());
            }
            Place::Element(index) => path.push_str(&format!("[{index}]")),
        }
    }
    shorten(&path)
}

fn shorten(text: &str) -> String {
    let end = text.floor_char_boundary(SHOWN);
    if end < text.len() { format!("{}…", &text[..end]) } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_kept_or_refused() {
        let kept = "0 -0 -0.0 0.0 1 1.0 0.1 100.0 1e2 1E+22 0e-999 0.10000000000000001 0.50000000000000000000 5e-324 \
                    -9223372036854775808 18446744073709551615 1.8446744073709552e+19 1.7976931348623157e308 \
                    18446744073709551616 100000000000000000000 0.10000000000000000555";
        let changed = "18446744073709551617 -9223372036854775809 123456789012345678901234567890 \
                       0.1000000000000000055511151231257828 3.141592653589793238462643383279 123456789012345678.0 \
                       1e400 -1e400 1e-400";
        for (numbers, expected) in [(kept, true), (changed, false)] {
            numbers.split_whitespace().for_each(|number| assert_eq!(is_kept(number), expected, "{number}"));
        }
    }

    #[test]
    fn error_names_path_and_number() {
        let found = |json: &str| check(json).unwrap_err();
        let number = "123456789012345678901234567890";
        let nested = format!(r#"{{"a":"9e999","b\"":[1,{{"x":2}},{{"c":["\\",-{number}]}}],"d":1e400}}"#);
        let InexactNumber { path, number: shown } = found(&nested);
        assert_eq!((path.as_str(), shown), (r#"b\"[2].c[1]"#, format!("-{number}")));
        assert_eq!(found(r#"{"a":{"n":1},"b":1e400}"#).path, "b");
        let long = found(&format!(r#"{{"{}":{}}}"#, "ü".repeat(1000), "1".repeat(1000))).to_string();
        assert!(long.len() < 500, "{long}");
        check(r#"{"a":[1,2.5],"1e400":"1e400"}"#).unwrap();
    }
}
