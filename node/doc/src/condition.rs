//! The conditions of `--where` and `--query-eq`, as queries.

use crate::error::DocError;
use crate::output::note;
use peat_cli::output::printable;
use peat_proto::sidecar::peat::sidecar::v1::__buffa::oneof::subscription_query::Q;
use peat_proto::sidecar::peat::sidecar::v1::{
    QueryAnd, QueryCmp, QueryContains, QueryEq, QueryExists, QueryIn, QueryOr, SubscriptionQuery,
};
use serde_json::Value;
use serde_json::value::RawValue;

/// Each before those that it begins with.
const OPERATORS: [&str; 7] = ["!=", "<=", ">=", "==", "=", "<", ">"];

const FORM: &str = "write FIELD=VALUE, with one of = != < <= > >=, or FIELD in A,B, or FIELD contains A, or FIELD exists, \
                     or FIELD missing";

/// A parsed `--where`.
#[derive(Debug)]
pub(crate) struct Condition {
    /// Its field, as a JSON Pointer.
    pub(crate) path: String,
    pub(crate) query: SubscriptionQuery,
    pub(crate) kind: Kind,
    /// As it was typed.
    pub(crate) value: String,
}

/// What a condition expects of its field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// More or less than a number, which no text is.
    Number,
    /// More or less than a text.
    Text,
    /// Equal to a value that is no list.
    Equal,
    Contains,
    Other,
}

impl Condition {
    /// Points out two values for one field, which no document has.
    pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<Self>, DocError> {
        let all = texts.iter().map(|text| Self::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let equal = || all.iter().filter(|it| it.kind == Kind::Equal);
        if let Some(twice) = equal().find(|one| equal().any(|other| one.path == other.path && one.query != other.query))
        {
            let field = printable(&twice.path);
            note(&format!("all conditions must hold, and {field} has only one value: write `FIELD in A,B` for either"));
        }
        Ok(all)
    }

    fn parse(text: &str) -> Result<Self, DocError> {
        parse(text.trim()).map_err(|fault| DocError::Usage(format!("--where `{}`: {fault}", printable(text))))
    }
}

/// Parses `FIELD=VALUE`. A value that is not JSON is a string, so that it needs no second pair of quotes.
pub(crate) fn equality(text: &str) -> Result<SubscriptionQuery, DocError> {
    let Some((field, value)) = text.split_once('=').filter(|(field, _)| !field.is_empty()) else {
        return Err(DocError::Usage(format!("--query-eq: `{text}` is not FIELD=VALUE")));
    };
    let value = if serde_json::from_str::<Value>(value).is_ok() { value.to_owned() } else { string(value) };
    let nested = query(Q::Eq(QueryEq { path: pointer(field), value: value.clone(), ..Default::default() }.into()));
    // Earlier releases took `a.b` for the name of a top-level field.
    let top_level = query(Q::Eq(QueryEq { field: field.to_owned(), value, ..Default::default() }.into()));
    Ok(if field.contains('.') || field.starts_with('/') { either(vec![nested, top_level]) } else { top_level })
}

/// The query that all clauses match. None without clauses.
pub(crate) fn all(clauses: Vec<SubscriptionQuery>) -> Option<SubscriptionQuery> {
    (!clauses.is_empty()).then(|| query(Q::And(QueryAnd { clauses, ..Default::default() }.into())))
}

fn either(clauses: Vec<SubscriptionQuery>) -> SubscriptionQuery {
    query(Q::Or(QueryOr { clauses, ..Default::default() }.into()))
}

pub(crate) fn exists(path: &str) -> SubscriptionQuery {
    query(Q::Exists(QueryExists { path: path.to_owned(), ..Default::default() }.into()))
}

pub(crate) fn is_text(path: &str) -> SubscriptionQuery {
    query(Q::Ge(QueryCmp { path: path.to_owned(), value: string(""), ..Default::default() }.into()))
}

/// The JSON Pointer of `position.lat`. A field that begins with a slash is one already.
pub fn pointer(field: &str) -> String {
    if field.starts_with('/') {
        return field.to_owned();
    }
    format!("/{}", field.replace('~', "~0").replace('/', "~1").replace('.', "/"))
}

/// Refuses the spellings of other databases, which would name a field that no document has.
///
/// # Errors
/// What to write instead.
pub fn check_field(field: &str) -> Result<(), &'static str> {
    if !field.starts_with('/') && field.contains(['[', '"', '\'']) {
        return Err("write a field without quotes and brackets, as in crew.0.name, or begin it with a slash");
    }
    Ok(())
}

/// Field, operator and value.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let found = OPERATORS.into_iter().filter_map(|operator| Some((text.find(operator)?, operator)));
    let comparison = found.min_by_key(|(at, _)| *at).map(|(at, sign)| (&text[..at], sign, &text[at + sign.len()..]));
    let presence = text.rsplit_once(' ').filter(|(_, word)| ["exists", "missing"].contains(word));
    let word = |word| text.split_once(&format!(" {word} ")).map(|(field, value)| (field, word, value));
    let list = word("contains").or_else(|| word("in"));
    let other = comparison.or_else(|| presence.map(|(field, word)| (field, word, "")));
    // A name may have the word `in`, as `price in euro` does, and a quoted value may have an operator.
    match other {
        Some((field, ..)) if list.is_none() || !field.contains(['"', '\'']) => other,
        Some(_) | None => list,
    }
}

fn parse(text: &str) -> Result<Condition, &'static str> {
    let (field, operator, value) = split(text).ok_or(FORM)?;
    let field = field.trim();
    let value = value.trim();
    if field.is_empty()
        || (field.ends_with(['~', '!', '^', '*', '$']) && !field.ends_with(".*") && !field.ends_with("/*"))
        || field.ends_with(" not")
        || value.starts_with('~')
    {
        return Err(FORM);
    }
    if [("=", '>'), ("=", '<'), ("<", '>')].iter().any(|(first, next)| operator == *first && value.starts_with(*next)) {
        return Err("write >= for at least, <= for at most, and != for not equal");
    }
    let is_range = ["<", "<=", ">", ">="].contains(&operator);
    if is_range && serde_json::from_str(value).is_ok_and(|value: Value| !value.is_number() && !value.is_string()) {
        return Err("only numbers, texts and times are more or less than others: compare this value with = or !=");
    }
    check_field(field)?;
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
        "contains" => {
            let contains = |value| QueryContains { path: path.clone(), value, ..Default::default() };
            either(readings(value)?.into_iter().map(|value| query(Q::Contains(contains(value).into()))).collect())
        }
        _ => any(list(value)?),
    };
    let kind = match operator {
        _ if is_range && value.parse::<serde_json::Number>().is_ok() => Kind::Number,
        _ if is_range => Kind::Text,
        "=" | "==" if !value.starts_with('[') => Kind::Equal,
        "contains" => Kind::Contains,
        _ => Kind::Other,
    };
    Ok(Condition { path, query, kind, value: value.trim_matches(['"', '\'']).to_owned() })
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
            Err("repeat --where for each condition, and use no patterns. If this is one text, put it in double quotes")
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
