//! The JSON of a row, as a document can hold it.

use serde_json::{Map, Value};

/// This many significant digits identify any double.
const MAX_DIGITS: usize = 17;

/// Below 2 to the power of 53, PostgreSQL prints each double in its shortest form.
const LARGE_FLOAT: f64 = 9_007_199_254_740_992.0;

/// Makes a string of each number that would lose digits, such as an average within `jsonb`.
pub(super) fn quote_long_numbers(json: String) -> String {
    let mut long = Vec::new();
    let mut at = 0;
    let mut is_in_string = false;
    while let Some(byte) = json.as_bytes().get(at) {
        let mut length = 1;
        match byte {
            b'\\' => length = 2,
            b'"' => is_in_string = !is_in_string,
            b'-' | b'0'..=b'9' if !is_in_string => {
                length = json[at..].bytes().take_while(|byte| b"0123456789+-.eE".contains(byte)).count();
                if is_long(&json[at..at + length]) {
                    long.push(at..at + length);
                }
            }
            _ => {}
        }
        at += length;
    }
    if long.is_empty() {
        return json;
    }
    let mut quoted = String::new();
    let mut copied = 0;
    for number in long {
        quoted.extend([&json[copied..number.start], "\"", &json[number.clone()], "\""]);
        copied = number.end;
    }
    quoted + &json[copied..]
}

/// Whether a node would return another number. It stores an integer of 64 bits as it is, and all others as doubles.
fn is_long(number: &str) -> bool {
    if number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return false;
    }
    let Ok(double) = serde_json::from_str::<f64>(number) else {
        // A node refuses a number above the range of a double, so a short one is rejected and never changed.
        return digits(number).len() > MAX_DIGITS;
    };
    let returned = Value::from(double).to_string();
    // The nearest double has the same sign and magnitude, so only the digits can differ.
    digits(number) != digits(&returned) && !is_large_float(number, double)
}

/// Whether `number` is `double` as PostgreSQL may print a large `float8`, which must stay a number.
///
/// The server avoids a decimal that lies halfway between two doubles. So it prints `1e23` as `9.999999999999999e+22`.
fn is_large_float(number: &str, double: f64) -> bool {
    let written = digits(number);
    if !number.contains("e+") || !(1..=MAX_DIGITS).contains(&written.len()) {
        return false;
    }
    let decimals = written.len() - 1;
    let rounded = format!("{double:.decimals$e}");
    double.abs() >= LARGE_FLOAT && digits(&rounded) == written
}

/// The significant digits.
fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}

/// A document without its other fields. None if it has no others.
pub(super) fn only_fields(json: &str, names: &[String]) -> Option<String> {
    let mut fields: Map<String, Value> = serde_json::from_str(json).ok()?;
    let before = fields.len();
    fields.retain(|name, _| names.contains(name));
    (fields.len() < before).then(|| Value::Object(fields).to_string())
}

/// Whether a node would store both texts as the same document.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    match (serde_json::from_str(one), serde_json::from_str(other)) {
        (Ok(one), Ok(other)) => is_same_value(&one, &other),
        _ => false,
    }
}

fn is_same_value(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => one.as_f64() == other.as_f64(),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same_value(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(name, one)| other.get(name).is_some_and(|other| is_same_value(one, other)))
        }
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_would_lose_digits_become_strings() {
        let kept =
            r#"["\"1.23456789012345678", 1.2345678901234567, 1.5000000000000000000, 18446744073709551615, true]"#;
        assert_eq!(quote_long_numbers(kept.to_owned()), kept);
        let long = r#"{"ü\\":-1.23456789012345678,"b":[18446744073709551617]}"#;
        assert_eq!(
            quote_long_numbers(long.to_owned()),
            r#"{"ü\\":"-1.23456789012345678","b":["18446744073709551617"]}"#
        );
    }

    #[test]
    fn number_stays_only_if_it_survives_a_double() {
        let changed = ["90071992547409.93", "0.12345678901234567", "9007199254740993.0", "-1e-400", "4e-324"];
        for number in changed {
            assert_eq!(quote_long_numbers(number.to_owned()), format!("\"{number}\""));
        }
        for number in ["90071992547409.94", "0.30000000000000004", "-0.0", "0.10", "1E-7", "100000000000000000000"] {
            assert_eq!(quote_long_numbers(number.to_owned()), number);
        }
    }

    #[test]
    fn floats_as_postgres_prints_them_stay_numbers() {
        let floats = "[9.999999999999999e+22, 1.7976931348623157e+308, 5e-324, 900719925474099.2, 131.00003051757812]";
        assert_eq!(quote_long_numbers(floats.to_owned()), floats);
    }

    #[test]
    fn spelling_and_order_do_not_make_another_document() {
        assert!(is_same(r#"{"a": [1.0], "b": null}"#, r#"{"b":null,"a":[1]}"#));
        assert!(!is_same(r#"{"a":9007199254740993}"#, r#"{"a":9007199254740992}"#));
        assert!(!is_same(r#"{"a":1}"#, r#"{"a":1,"b":1}"#) && !is_same("{}", "ENC:"));
    }
}
