//! The conditions of `--where` and `--query-eq`, as queries.

use crate::commands::CommandError;
use peat_cli::output::printable;
use peat_proto::sidecar::peat::sidecar::v1::__buffa::oneof::subscription_query::Q;
use peat_proto::sidecar::peat::sidecar::v1::{QueryAnd, QueryCmp, QueryEq, QueryExists, QueryIn, SubscriptionQuery};
use serde_json::Value;
use serde_json::value::RawValue;

/// Each before those that it begins with.
const OPERATORS: [&str; 7] = ["!=", "<=", ">=", "==", "=", "<", ">"];

const FORM: &str = "write FIELD=VALUE, with one of = != < <= > >=, or FIELD in A,B, or FIELD exists, or FIELD missing";

/// A parsed `--where`.
pub(super) struct Condition {
    /// Its field, as a JSON Pointer.
    pub(super) path: String,
    pub(super) query: SubscriptionQuery,
    /// Whether it asks for more or less than a number, which no text is.
    pub(super) orders_numbers: bool,
}

impl Condition {
    pub(super) fn parse(text: &str) -> Result<Self, CommandError> {
        parse(text.trim()).map_err(|fault| CommandError::Usage(format!("--where `{}`: {fault}", printable(text))))
    }
}

/// Parses `FIELD=VALUE`. A value that is not JSON is a string, so that it needs no second pair of quotes.
pub(super) fn equality(text: &str) -> Result<SubscriptionQuery, CommandError> {
    let Some((field, value)) = text.split_once('=').filter(|(field, _)| !field.is_empty()) else {
        return Err(CommandError::Usage(format!("--query-eq: `{text}` is not FIELD=VALUE")));
    };
    let value = if serde_json::from_str::<Value>(value).is_ok() { value.to_owned() } else { string(value) };
    Ok(query(Q::Eq(QueryEq { field: field.to_owned(), value, ..Default::default() }.into())))
}

/// The query that all clauses match. None without clauses.
pub(super) fn all(clauses: Vec<SubscriptionQuery>) -> Option<SubscriptionQuery> {
    (!clauses.is_empty()).then(|| query(Q::And(QueryAnd { clauses, ..Default::default() }.into())))
}

pub(super) fn exists(path: &str) -> SubscriptionQuery {
    query(Q::Exists(QueryExists { path: path.to_owned(), ..Default::default() }.into()))
}

pub(super) fn is_text(path: &str) -> SubscriptionQuery {
    query(Q::Ge(QueryCmp { path: path.to_owned(), value: string(""), ..Default::default() }.into()))
}

/// The JSON Pointer of `position.lat`. A field that begins with a slash is one already.
pub(super) fn pointer(field: &str) -> String {
    if field.starts_with('/') {
        return field.to_owned();
    }
    format!("/{}", field.replace('~', "~0").replace('/', "~1").replace('.', "/"))
}

/// Field, operator and value.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let found = OPERATORS.into_iter().filter_map(|operator| Some((text.find(operator)?, operator)));
    let comparison = found.min_by_key(|(at, _)| *at).map(|(at, sign)| (&text[..at], sign, &text[at + sign.len()..]));
    let presence = text.rsplit_once(' ').filter(|(_, word)| ["exists", "missing"].contains(word));
    let list = text.split_once(" in ").map(|(field, values)| (field, "in", values));
    // A name may have the word `in`, as `price in euro` does, and a quoted value may have an operator.
    let is_plain = |(field, ..): &(&str, &str, &str)| list.is_none() || !field.contains(['"', '\'']);
    comparison.or_else(|| presence.map(|(field, word)| (field, word, ""))).filter(is_plain).or(list)
}

fn parse(text: &str) -> Result<Condition, &'static str> {
    let (field, operator, value) = split(text).ok_or(FORM)?;
    let (field, value) = (field.trim(), value.trim());
    if field.is_empty()
        || field.ends_with(['~', '!', '^', '*', '$'])
        || field.ends_with(" not")
        || value.starts_with('~')
    {
        return Err(FORM);
    }
    if !field.starts_with('/') && field.contains(['[', '"', '\'']) {
        return Err("write a field without quotes and brackets, as in crew.0.name, or begin it with a slash");
    }
    let path = pointer(field);
    let any = |values| query(Q::In(QueryIn { path: path.clone(), values, ..Default::default() }.into()));
    let not = |inner: SubscriptionQuery| query(Q::Not(inner.into()));
    let compare = |make: fn(Box<QueryCmp>) -> Q| {
        let value = readings(value)?.swap_remove(0);
        Ok::<_, &str>(query(make(QueryCmp { path: path.clone(), value, ..Default::default() }.into())))
    };
    let query = match operator {
        "exists" => exists(&path),
        "missing" => not(exists(&path)),
        "=" | "==" => any(readings(value)?),
        "!=" => not(any(readings(value)?)),
        "<" => compare(Q::Lt)?,
        "<=" => compare(Q::Le)?,
        ">" => compare(Q::Gt)?,
        ">=" => compare(Q::Ge)?,
        _ => any(list(value)?),
    };
    let orders_numbers = operator.starts_with(['<', '>']) && value.parse::<serde_json::Number>().is_ok();
    Ok(Condition { path, query, orders_numbers })
}

/// The values of `a,b`, `(a, b)` or `["a","b"]`, as JSON.
fn list(text: &str) -> Result<Vec<String>, &'static str> {
    let mut brackets = [('(', ')'), ('[', ']')].into_iter();
    let text = brackets.find_map(|(open, close)| text.strip_prefix(open)?.strip_suffix(close)).unwrap_or(text);
    let json = format!("[{text}]");
    let values = match serde_json::from_str::<Vec<&RawValue>>(&json) {
        Ok(values) => values.into_iter().map(RawValue::get).collect(),
        Err(_) => text.split(',').map(str::trim).collect::<Vec<_>>(),
    };
    Ok(values.into_iter().map(readings).collect::<Result<Vec<_>, _>>()?.concat())
}

/// What a value can mean, as JSON, the likeliest first: `7` is a number, or the text of one.
fn readings(text: &str) -> Result<Vec<String>, &'static str> {
    let quoted = text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')).filter(|inner| !inner.contains('\''));
    let has_more = text.contains(['=', '<', '>', '&', '|', '*', '"']) || text.starts_with('\'') || text.ends_with('\'');
    let has_keyword = [" and ", " or "].iter().any(|word| text.to_lowercase().contains(word));
    match (serde_json::from_str::<Value>(text), quoted) {
        (Ok(Value::Number(_) | Value::Bool(_) | Value::Null), _) => Ok(vec![text.to_owned(), string(text)]),
        (Ok(_), _) => Ok(vec![text.to_owned()]),
        (_, Some(inner)) => Ok(vec![string(inner)]),
        _ if text.is_empty() => Err("the value is missing: write \"\" for an empty text"),
        _ if has_more || has_keyword => {
            Err("a flag has one condition, without patterns. If this is one text, put it in double quotes")
        }
        _ => Ok(vec![string(text)]),
    }
}

fn string(text: &str) -> String {
    Value::from(text).to_string()
}

fn query(q: Q) -> SubscriptionQuery {
    SubscriptionQuery { q: Some(q), ..Default::default() }
}
