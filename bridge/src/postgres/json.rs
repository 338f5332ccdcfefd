//! The JSON of a row, as a document can hold it.

use serde_json::{Map, Value};

/// A double keeps this many significant digits.
const MAX_DIGITS: usize = 17;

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

fn is_long(number: &str) -> bool {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
    digits > MAX_DIGITS && number.parse::<i64>().is_err() && number.parse::<u64>().is_err()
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
    fn spelling_and_order_do_not_make_another_document() {
        assert!(is_same(r#"{"a": [1.0], "b": null}"#, r#"{"b":null,"a":[1]}"#));
        assert!(!is_same(r#"{"a":9007199254740993}"#, r#"{"a":9007199254740992}"#));
        assert!(!is_same(r#"{"a":1}"#, r#"{"a":1,"b":1}"#) && !is_same("{}", "ENC:"));
    }
}
