//! Makes the id of a document from the columns of a row, as in `{site}:{id}`.

use anyhow::{Context as _, Result, ensure};

#[derive(Debug, Clone)]
pub(crate) struct Template {
    /// The text before the first column.
    start: String,
    /// Each column, with the text that follows it.
    parts: Vec<(String, String)>,
}

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut pieces = text.split('{');
        let start = pieces.next().unwrap_or_default().to_owned();
        let mut parts: Vec<(String, String)> = Vec::new();
        for piece in pieces {
            let (column, after) = piece.split_once('}').context("a `{` has no closing `}`")?;
            ensure!(!column.is_empty(), "`{{}}` names no column");
            ensure!(
                parts.last().is_none_or(|(_, text)| !text.is_empty()),
                "write a separator, such as `:`, between columns"
            );
            parts.push((column.to_owned(), after.to_owned()));
        }
        ensure!(!parts.is_empty(), "it names no column: write them in braces, as in '{{site}}:{{id}}'");
        Ok(Self { start, parts })
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|(column, _)| column.as_str())
    }

    /// The id for the values of the columns. It is valid only if [`Self::fault`] finds nothing.
    pub(crate) fn id(&self, values: &[Option<String>]) -> String {
        let mut id = self.start.clone();
        for ((_, after), value) in self.parts.iter().zip(values) {
            id += value.as_deref().unwrap_or_default();
            id += after;
        }
        id
    }

    /// Why these values have no id of their own. A separator in a value would give two rows one id, or another site.
    pub(crate) fn fault(&self, values: &[Option<String>]) -> Option<String> {
        for (index, ((column, after), value)) in self.parts.iter().zip(values).enumerate() {
            let Some(value) = value else { return Some(format!("the column {column} of its id is NULL")) };
            let is_last = index + 1 == self.parts.len();
            if let Some(separator) = after.chars().next()
                && !is_last
                && value.contains(separator)
            {
                return Some(format!("the column {column} has `{separator}`, which separates the columns of its id"));
            }
        }
        None
    }

    /// The same template for the SQL function `format`.
    pub(crate) fn for_sql_format(&self) -> String {
        let texts = std::iter::once(&self.start).chain(self.parts.iter().map(|(_, after)| after));
        texts.map(|text| text.replace('%', "%%")).collect::<Vec<_>>().join("%s")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_rows_never_share_an_id() {
        let template = Template::parse("{site}:order-{id}%").unwrap();
        let values = |site: &str, id: &str| [Some(site.to_owned()), Some(id.to_owned())];
        assert_eq!(template.id(&values("aurora", "1:2")), "aurora:order-1:2%");
        assert_eq!(template.fault(&values("aurora", "1:2")), None);
        assert!(template.fault(&values("aurora:order-1", "2")).is_some());
        assert!(template.fault(&[None, Some("1".to_owned())]).is_some());
        assert_eq!(template.for_sql_format(), "%s:order-%s%%");
    }
}
