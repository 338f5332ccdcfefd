//! Checks the query of a request, and refuses what would not mean what its author thinks.

use super::clause::Query;
use super::key;
use super::path::FieldPath;
use peat_node_core::docs::Document;
use peat_proto::sidecar::peat::sidecar::v1::__buffa::oneof::subscription_query::Q;
use peat_proto::sidecar::peat::sidecar::v1::{QueryCmp, SubscriptionQuery};
use serde_json::Value;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Once;

/// How deep clauses may be nested.
pub(super) const MAX_DEPTH: usize = 16;

/// Most clauses of a strict query. Each costs time for every document.
pub(super) const MAX_CLAUSES: usize = 1_000;

/// Why a query is invalid. It names the place in the request, such as `query.and.clauses[1].eq.field`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct QueryError(pub(super) String);

/// What to do with a clause that is valid, but most likely a mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// Refuse it.
    Strict,
    /// Log it if earlier releases accepted it in this call: `eq`, `lt` or `gt` with `field`. Refuse any other.
    Released,
}

/// Parses the query of a request. Without one, every document matches.
///
/// # Errors
/// [`QueryError`] for the first invalid clause from the root.
pub fn parse(query: Option<&SubscriptionQuery>, strictness: Strictness) -> Result<Query, QueryError> {
    query.map_or(Ok(Query::And(Vec::new())), |query| Parser { strictness, clauses: 0 }.clause(query, "query", 1))
}

/// Parses `order_by`: a top-level name or a JSON Pointer. None if it is empty.
///
/// # Errors
/// [`QueryError`] for an invalid pointer, and for a name that looks like a path.
pub fn parse_order_by(text: &str) -> Result<Option<FieldPath>, QueryError> {
    match text {
        "" => Ok(None),
        _ if text.starts_with('/') || text.contains('.') => parse_single_field(text, "order_by").map(Some),
        _ if text.starts_with(['-', '+']) || text.contains(',') || has_direction(text) => Err(QueryError(
            "order_by takes one field, and `descending` the direction: begin with a slash if this is the field's name"
                .to_owned(),
        )),
        _ => parse_single_field(text, "order_by").map(Some),
    }
}

/// Parses a top-level name or a JSON Pointer at this `place` of a request.
pub(super) fn parse_field(text: &str, place: &str) -> Result<FieldPath, QueryError> {
    match text {
        "" => Err(QueryError(format!("{place} is empty"))),
        _ if text.starts_with('/') => pointer(text, place),
        _ if text.contains('.') => Err(QueryError(format!("{place} has a dot: write {DOTS}"))),
        _ => Ok(FieldPath::top_level(text)),
    }
}

/// The same where a document can have only one value.
pub(super) fn parse_single_field(text: &str, place: &str) -> Result<FieldPath, QueryError> {
    let field = parse_field(text, place)?;
    if field.has_wildcard() {
        return Err(QueryError(format!("{place} has a *, but needs one value of each document: name one field")));
    }
    Ok(field)
}

/// The two things that `a.b` could mean.
const DOTS: &str = "/a/b for the field b inside a, or /a.b for a field whose name has a dot";

fn has_direction(text: &str) -> bool {
    text.rsplit_once([' ', ':']).is_some_and(|(_, word)| ["asc", "desc"].contains(&word.to_lowercase().as_str()))
}

fn pointer(text: &str, place: &str) -> Result<FieldPath, QueryError> {
    FieldPath::parse(text).map_err(|fault| QueryError(format!("{place} {fault}")))
}

struct Parser {
    strictness: Strictness,
    clauses: usize,
}

impl Parser {
    fn clause(&mut self, query: &SubscriptionQuery, place: &str, depth: usize) -> Result<Query, QueryError> {
        self.clauses += 1;
        if depth > MAX_DEPTH {
            return Err(QueryError(format!("query is nested deeper than {MAX_DEPTH}")));
        }
        if self.clauses > MAX_CLAUSES && self.strictness == Strictness::Strict {
            return Err(QueryError(format!("query has more than {MAX_CLAUSES} clauses: use `in` for many values")));
        }
        let released = |name: &str, path: &str| self.released_leaf(place, name, path);
        let strict = |name: &str| Leaf { place: format!("{place}.{name}"), is_strict: true };
        match &query.q {
            None => Err(QueryError(format!(
                "{place} has none of eq, lt, le, gt, ge, in, contains, exists, and, or, not, all"
            ))),
            Some(Q::All(_)) => Ok(Query::And(Vec::new())),
            Some(Q::Eq(eq)) => {
                let leaf = released("eq", &eq.path);
                Ok(Query::In(leaf.path(&eq.field, &eq.path)?, vec![key::of(&leaf.value("value", &eq.value)?.into())]))
            }
            Some(Q::Contains(eq)) => {
                let leaf = strict("contains");
                Ok(Query::Contains(leaf.path(&eq.field, &eq.path)?, key::of(&leaf.value("value", &eq.value)?.into())))
            }
            Some(Q::Lt(lt)) => released("lt", &lt.path).comparison(lt, Unbounded, Excluded(())),
            Some(Q::Le(le)) => strict("le").comparison(le, Unbounded, Included(())),
            Some(Q::Gt(gt)) => released("gt", &gt.path).comparison(gt, Excluded(()), Unbounded),
            Some(Q::Ge(ge)) => strict("ge").comparison(ge, Included(()), Unbounded),
            Some(Q::In(any)) => {
                let leaf = strict("in");
                let values = any.values.iter().enumerate();
                let values = values
                    .map(|(index, value)| leaf.value(&format!("values[{index}]"), value).map(|it| key::of(&it.into())));
                let mut values = values.collect::<Result<Vec<_>, _>>()?;
                values.sort_unstable();
                values.dedup();
                Ok(Query::In(leaf.path(&any.field, &any.path)?, values))
            }
            Some(Q::Exists(exists)) => {
                strict("exists").path(&exists.field, &exists.path).map(|path| Query::Range(path, key::present()))
            }
            Some(Q::And(and)) => self.all(&and.clauses, &format!("{place}.and"), depth).map(Query::And),
            Some(Q::Or(or)) => self.all(&or.clauses, &format!("{place}.or"), depth).map(Query::Or),
            Some(Q::Not(not)) => Ok(Query::Not(Box::new(self.clause(not, &format!("{place}.not"), depth + 1)?))),
        }
    }

    /// A leaf of a clause that earlier releases had. It may be lenient, unless it uses the newer field `path`.
    fn released_leaf(&self, place: &str, name: &str, path: &str) -> Leaf {
        Leaf { place: format!("{place}.{name}"), is_strict: self.strictness == Strictness::Strict || !path.is_empty() }
    }

    fn all(&mut self, clauses: &[SubscriptionQuery], place: &str, depth: usize) -> Result<Vec<Query>, QueryError> {
        let numbered = clauses.iter().enumerate();
        numbered.map(|(index, clause)| self.clause(clause, &format!("{place}.clauses[{index}]"), depth + 1)).collect()
    }
}

/// A clause about one field.
struct Leaf {
    /// Where it is in the request.
    place: String,
    is_strict: bool,
}

impl Leaf {
    fn comparison(&self, clause: &QueryCmp, start: Bound<()>, end: Bound<()>) -> Result<Query, QueryError> {
        let path = self.path(&clause.field, &clause.path)?;
        let value = self.value("value", &clause.value)?;
        if !value.is_number() && !value.is_string() {
            self.mistake("value is neither a number nor a string, so no document can match")?;
            return Ok(Query::Or(Vec::new()));
        }
        Ok(Query::Range(path, key::range(&value.into(), start, end)))
    }

    fn path(&self, field: &str, path: &str) -> Result<FieldPath, QueryError> {
        match (field, path) {
            ("", "") => Err(self.error("field is empty, and so is its path")),
            ("", path) => pointer(path, &format!("{}.path", self.place)),
            (field, "") => {
                if field.contains('.') || field.starts_with('/') {
                    self.mistake(&format!(
                        "field is the name of a top-level field, but looks like a path: set path to {DOTS}"
                    ))?;
                }
                Ok(FieldPath::top_level(field))
            }
            _ => Err(self.error("field and its path are both set: set one of them")),
        }
    }

    fn value(&self, name: &str, json: &str) -> Result<Value, QueryError> {
        let value = serde_json::from_str(json)
            .map_err(|error| self.error(&format!("{name} is not valid JSON: {error}; a string needs quotes")))?;
        if Document::parse_exact(&format!("{{\"value\":{json}}}")).is_err() {
            self.mistake(&format!("{name} has more digits or levels than a document can have"))?;
        }
        Ok(value)
    }

    fn error(&self, fault: &str) -> QueryError {
        QueryError(format!("{}.{fault}", self.place))
    }

    fn mistake(&self, fault: &str) -> Result<(), QueryError> {
        static WARNING: Once = Once::new();
        let error = self.error(fault);
        if self.is_strict {
            return Err(error);
        }
        WARNING.call_once(|| tracing::warn!(%error, "a watch has a query that is probably a mistake"));
        Ok(())
    }
}
