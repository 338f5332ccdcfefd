//! An imported table: what its catalog says, and the queries that turn its rows into documents.

use super::database::{quote, quote_table};
use super::pgoutput::Value;
use super::publication::{Publication, Restriction};
use crate::config::postgres::Import;
use crate::template::Template;
use anyhow::{Context as _, Result, bail, ensure};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, RowStream};

/// Rows of one query. With their marker, they fill four calls to the node.
pub(super) const PAGE_ROWS: usize = 3900;

/// No node takes a larger document, so such a row is not even fetched.
const MAX_JSON_BYTES: usize = 2 << 20;

/// `storage` changes when the table is emptied or rewritten, when a partition is altered, added or removed, when a column
/// or its type is replaced or altered, and when the publication changes. No message names those rows.
const TABLE: &str = "
    WITH RECURSIVE types (type) AS (
        SELECT reltype FROM pg_class WHERE oid = to_regclass($1)
        UNION SELECT unnest(ARRAY[typelem, typbasetype] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid))
            FROM types JOIN pg_type ON oid = type)
    SELECT c.oid, format('%s.%I', relnamespace::regnamespace, relname) AS name, relkind IN ('r', 'p') AS is_table,
        relreplident::text AS identity,
        relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid) AS has_heirs,
        (SELECT min(relid::text) FROM pg_partition_tree(c.oid) JOIN pg_class AS leaf ON leaf.oid = relid
            WHERE isleaf AND leaf.relreplident NOT IN (c.relreplident, 'f')) AS other_partition,
        (SELECT min(oid::regclass::text) FROM pg_class WHERE (relpersistence <> 'p' OR relkind = 'f')
            AND oid IN (SELECT c.oid UNION SELECT relid::oid FROM pg_partition_tree(c.oid))) AS without_log,
        concat_ws('/', c.oid, relfilenode,
            array_to_string(parts.files, ','),
            (SELECT string_agg(enumlabel, ',' ORDER BY e.oid) FROM types JOIN pg_enum AS e ON enumtypid = type),
            (SELECT string_agg(concat(attnum, '.', atttypid, '.', attname), ',' ORDER BY type, attnum)
                FROM types JOIN pg_type AS t ON t.oid = type JOIN pg_attribute ON attrelid = typrelid AND attnum > 0),
            (SELECT concat(r.oid, ',', p.xmin) FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
                WHERE prrelid = c.oid AND pubname::text = $2)) AS storage,
        parts.files AS partition_files, parts.oids AS partition_oids
    FROM pg_class c, LATERAL (
        SELECT array_agg(concat(part.relfilenode, '.', part.xmin) ORDER BY relid) AS files,
            array_agg(part.oid ORDER BY relid) AS oids
        FROM pg_partition_tree(c.oid) JOIN pg_class AS part ON part.oid = relid) AS parts
    WHERE c.oid = to_regclass($1)";

/// PostgreSQL does not take a deferrable key as the replica identity.
const COLUMNS: &str = "
    SELECT attnum AS number, attname::text AS name, format_type(atttypid, atttypmod) AS type, attgenerated <> '' AS is_generated,
        (SELECT array_position((indkey::int2[])[0:indnkeyatts - 1], attnum) FROM pg_index
            WHERE indrelid = attrelid AND indisvalid AND (indimmediate OR $2 = 'f')
                AND CASE WHEN $2 = 'i' THEN indisreplident ELSE indisprimary END) AS place_in_key
    FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

/// A generated column of a full replica identity that cannot be published. From version 18 on, that makes updates fail.
const UNPUBLISHED_COLUMN: &str = "
    SELECT attname::text FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
    WHERE c.oid IN (SELECT $1::oid UNION SELECT relid::oid FROM pg_partition_tree($1::oid))
        AND relreplident = 'f' AND NOT attisdropped
        AND (attgenerated = 'v' OR attgenerated = 's'
            AND EXISTS (SELECT FROM pg_publication AS p WHERE pubname::text = $2 AND to_jsonb(p)->>'pubgencols' = 'n'))
    LIMIT 1";

/// The values of the columns of the template, as PostgreSQL prints them.
pub(super) type Values = Vec<Option<String>>;

struct Column {
    number: i16,
    name: String,
    sql_type: String,
    is_generated: bool,
    place_in_key: Option<i32>,
}

/// A column of the unique key by which rows are read.
struct KeyColumn {
    /// Its place in [`Values`].
    index: usize,
    quoted: String,
    sql_type: String,
}

pub(super) struct Source {
    pub(super) oid: u32,
    /// With its schema, and quoted where it must be.
    pub(super) name: String,
    pub(super) collection: String,
    pub(super) template: Template,
    /// Changes whenever documents may be outdated without a change of their rows.
    pub(super) shape: String,
    /// Whether its publication has a column list or a row filter.
    pub(super) is_restricted: bool,
    /// The id of each partition, with the part of `shape` that stands for it.
    partitions: Vec<(u32, String)>,
    key: Vec<KeyColumn>,
    /// The columns that the documents or their ids have, quoted.
    read: Vec<String>,
    /// The names of a document's fields.
    pub(super) field_names: Vec<String>,
    /// Their expressions.
    fields: String,
    /// The condition of the rows that have documents.
    filter: String,
}

/// What a query returns of each row, after its [`Values`].
#[derive(Clone, Copy)]
pub(super) enum Content {
    Nothing,
    /// Whether the filter takes it, and its JSON unless that is too large.
    Document,
}

impl Source {
    pub(super) async fn describe(publication: &Publication<'_>, import: &Import) -> Result<Self> {
        let client = publication.client;
        let quoted = quote_table(client, &import.table).await?;
        let table = client.query_opt(TABLE, &[&quoted, &publication.name]).await?.context("there is no such table")?;
        ensure!(
            table.try_get::<_, bool>("is_table")?,
            "it is a view or similar, which has no log of changes: import its table, with `columns` and `where`"
        );
        ensure!(
            !table.try_get::<_, bool>("has_heirs")?,
            "other tables inherit from it, and their keys may repeat its own"
        );
        if let Some(name) = table.try_get::<_, Option<&str>>("without_log")? {
            bail!("{name} is unlogged or foreign, and so has no log of changes: make it an ordinary, logged table");
        }
        if let Some(partition) = table.try_get::<_, Option<&str>>("other_partition")? {
            bail!("its partition {partition} has another REPLICA IDENTITY: give it that of the table");
        }
        let oid: u32 = table.try_get("oid")?;
        let name: String = table.try_get("name")?;
        let identity: &str = table.try_get("identity")?;
        if let Some(column) = client.query_opt(UNPUBLISHED_COLUMN, &[&oid, &publication.name]).await? {
            bail!(
                "REPLICA IDENTITY FULL has the generated column `{}`, which is not published: create a unique index on \
                 the columns of `id`, and set REPLICA IDENTITY USING INDEX",
                column.try_get::<_, &str>(0)?
            );
        }
        let mut columns = Vec::new();
        for row in client.query(COLUMNS, &[&oid, &identity]).await? {
            columns.push(Column {
                number: row.try_get("number")?,
                name: row.try_get("name")?,
                sql_type: row.try_get("type")?,
                is_generated: row.try_get("is_generated")?,
                place_in_key: row.try_get("place_in_key")?,
            });
        }
        let template = Template::parse(&import.id)?;
        let key = key(&columns, &template, identity)?;
        let restriction = publication.restriction(oid).await?;
        let is_restricted = restriction.is_some();
        let restriction = restriction.unwrap_or_default();
        let chosen = choose(&columns, import, &template, &restriction)?;
        let read = columns
            .iter()
            .filter(|column| is_read(column, &chosen, &template))
            .map(|column| quote(&column.name))
            .collect();
        // A line break ends a comment.
        let conditions = import.filter.iter().chain(&restriction.filter).map(|condition| format!("({condition}\n)"));
        let filter = conditions.collect::<Vec<_>>().join(" AND ");
        // A statement has the base types of domains.
        let list = chosen.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ");
        let statement = client.prepare(&format!("SELECT {list} FROM {name} LIMIT 0")).await?;
        // Only this checks the role's rights, and that no row is hidden from it.
        client.query(&statement, &[]).await?;
        let fields = statement.columns().iter().map(|column| field(column.name(), column.type_()));
        let fields = fields.collect::<Vec<_>>().join(", ");
        let storage: &str = table.try_get("storage")?;
        let oids: Vec<u32> = table.try_get::<_, Option<_>>("partition_oids")?.unwrap_or_default();
        let files: Vec<String> = table.try_get::<_, Option<_>>("partition_files")?.unwrap_or_default();
        Ok(Self {
            shape: format!("{} {identity} {storage} {fields}{filter}", import.id),
            filter: if filter.is_empty() { "true".to_owned() } else { filter },
            partitions: oids.into_iter().zip(files).collect(),
            collection: import.collection.clone(),
            field_names: chosen.into_iter().cloned().collect(),
            is_restricted,
            oid,
            name,
            template,
            key,
            read,
            fields,
        })
    }

    /// Fails if `where` depends on more than the row, such as on the time, because no change would announce that.
    ///
    /// The condition of an index has the same rule, so the server checks it.
    pub(super) async fn check_filter(&self, client: &Client, filter: &str) -> Result<()> {
        let mut columns = Vec::new();
        for row in client.query(COLUMNS, &[&self.oid, &"d"]).await? {
            columns.push(format!("{} {}", quote(row.try_get("name")?), row.try_get::<_, &str>("type")?));
        }
        client.batch_execute("DROP TABLE IF EXISTS pg_temp.t").await?;
        client.execute(&format!("CREATE TEMPORARY TABLE t ({})", columns.join(", ")), &[]).await?;
        let checked = client.execute(&format!("CREATE INDEX ON pg_temp.t ((1)) WHERE ({filter}\n)"), &[]).await;
        client.batch_execute("DROP TABLE pg_temp.t").await?;
        checked.map(drop).context("where: write a condition on the row alone, as for a partial index")
    }

    /// Whether it differs from `earlier` only by new partitions that have never had a row.
    pub(super) async fn adds_empty_partitions(&self, client: &Client, earlier: &Self) -> Result<bool> {
        let (kept, added): (Vec<_>, Vec<_>) = self.partitions.iter().partition(|it| earlier.partitions.contains(it));
        if added.is_empty() || kept.len() < earlier.partitions.len() {
            return Ok(false);
        }
        let files = |source: &Self| source.partitions.iter().map(|(_, file)| &**file).collect::<Vec<_>>().join(",");
        if self.shape.replacen(&files(self), &files(earlier), 1) != earlier.shape {
            return Ok(false);
        }
        let added: Vec<u32> = added.into_iter().map(|(oid, _)| *oid).collect();
        let with_rows = "SELECT FROM unnest($1::oid[]) AS id WHERE pg_relation_size(id) > 0 LIMIT 1";
        Ok(client.query_opt(with_rows, &[&added]).await?.is_none())
    }

    /// Where a tuple with these columns has the values. None if one is missing, as before it was renamed.
    pub(super) fn places(&self, columns: &[Option<String>]) -> Option<Vec<usize>> {
        self.template.columns().map(|name| columns.iter().position(|column| column.as_deref() == Some(name))).collect()
    }

    /// None if a value is omitted. The old tuple of the same change has it.
    pub(super) fn values(places: &[usize], tuple: &[Value]) -> Option<Values> {
        let mut values = Vec::with_capacity(places.len());
        for place in places {
            match tuple.get(*place)? {
                Value::Null => values.push(None),
                Value::Text(text) => values.push(Some(text.clone())),
                Value::Omitted => return None,
            }
        }
        Some(values)
    }

    /// The next rows in the order of the key.
    pub(super) async fn page(&self, client: &Client, after: Option<&Values>, content: Content) -> Result<RowStream> {
        let key = self.key_list(|_, column| format!("t.{}", column.quoted));
        let start = self.key_list(|number, column| format!("${number}::text::{}", column.sql_type));
        let condition = if after.is_some() { format!("WHERE ({key}) > ({start})") } else { String::new() };
        let query = self.query(content, "", &format!("{condition} ORDER BY {key} LIMIT {PAGE_ROWS}"));
        let parameters: Vec<_> =
            after.iter().flat_map(|values| self.key.iter().map(|column| &values[column.index])).collect();
        Ok(client.query_raw(&format!("{query} ORDER BY {key}"), parameters).await?)
    }

    /// The present rows with the keys among `wanted`.
    pub(super) async fn lookup(&self, client: &Client, wanted: &[Values], content: Content) -> Result<RowStream> {
        let key = self.key_list(|_, column| format!("t.{}", column.quoted));
        let casts = self.key_list(|number, column| format!("k.k{number}::{}", column.sql_type));
        let arrays = self.key_list(|number, _| format!("${number}::text[]"));
        let names = self.key_list(|number, _| format!("k{number}"));
        let keys = format!("unnest({arrays}) AS k ({names}) CROSS JOIN LATERAL");
        // OFFSET makes the planner look up each key, where it might scan the whole table for each group of keys.
        let query = self.query(content, &keys, &format!("WHERE ({key}) = ({casts}) OFFSET 0"));
        let array = |column: &KeyColumn| wanted.iter().map(|values| values[column.index].clone()).collect::<Values>();
        let parameters: Vec<Values> = self.key.iter().map(array).collect();
        Ok(client.query_raw(&query, parameters).await?)
    }

    /// Selects the rows that the clauses `rows` name. `before` precedes them in the clause `FROM`.
    fn query(&self, content: Content, before: &str, rows: &str) -> String {
        let Self { name, fields, filter, .. } = self;
        let value = |column: String| format!("CASE WHEN t.{column} IS NOT NULL THEN format('%s', t.{column}) END");
        let values = self.template.columns().map(quote).map(value).collect::<Vec<_>>().join(", ");
        let read = self.read.iter().map(|column| format!("t.{column}")).collect::<Vec<_>>().join(", ");
        match content {
            Content::Nothing => {
                format!("SELECT ARRAY[{values}] FROM {before} (SELECT {read} FROM {name} AS t {rows}) AS t")
            }
            // OFFSET keeps the planner from making the JSON twice.
            Content::Document => format!(
                r#"SELECT ARRAY[{values}], t."peat: is chosen", CASE WHEN octet_length(j.doc) <= {MAX_JSON_BYTES} THEN j.doc END
                FROM {before} (SELECT {read}, ({filter}) IS TRUE AS "peat: is chosen" FROM {name} AS t {rows}) AS t
                LEFT JOIN LATERAL (
                    SELECT row_to_json(r.*)::text AS doc FROM (SELECT {fields}) AS r WHERE t."peat: is chosen" OFFSET 0
                ) AS j ON true"#
            ),
        }
    }

    /// Fills the temporary table `present_ids` with the ids of the chosen rows, and of the rejected ones.
    pub(super) async fn collect_ids(&self, client: &Client) -> Result<()> {
        let Self { name, filter, .. } = self;
        let columns = self.template.columns().map(|name| format!("t.{}", quote(name))).collect::<Vec<_>>().join(", ");
        let id = format!(r#"format($1::text, {columns}) COLLATE "C""#);
        // The filter itself may fail on a rejected row.
        let insert = format!(
            "INSERT INTO present_ids SELECT {id} FROM {name} AS t WHERE octet_length({id}) <= 1024
                AND CASE WHEN {id} IN (SELECT id FROM peat_rejects WHERE table_name = $2 AND key IS NOT NULL) THEN true
                    ELSE {filter} END
            ON CONFLICT DO NOTHING"
        );
        let parameters: [&(dyn ToSql + Sync); 2] = [&self.template.for_sql_format(), name];
        client.execute(&insert, &parameters).await?;
        Ok(())
    }

    /// A text for each column of the key, which is numbered from 1.
    fn key_list(&self, text: impl Fn(usize, &KeyColumn) -> String) -> String {
        self.key.iter().enumerate().map(|(index, column)| text(index + 1, column)).collect::<Vec<_>>().join(", ")
    }
}

/// The bridge reads the chosen columns, and those from which it builds the id.
fn is_read(column: &Column, chosen: &[&String], template: &Template) -> bool {
    chosen.contains(&&column.name) || template.columns().any(|it| it == column.name)
}

/// The names of the columns that become fields: those that both the configuration and the publication choose.
fn choose<'a>(
    columns: &'a [Column],
    import: &Import,
    template: &Template,
    restriction: &Restriction,
) -> Result<Vec<&'a String>> {
    let listed = import.columns.iter().flatten().map(|name| ("columns", name.as_str()));
    for (field, name) in listed.chain(template.columns().map(|name| ("id", name))) {
        let column = columns.iter().find(|column| column.name == name);
        let column = column.with_context(|| format!("{field}: it has no column `{name}`"))?;
        ensure!(is_published(column, restriction), "{field}: the column list of its publication leaves `{name}` out");
    }
    let is_listed = |column: &Column| import.columns.as_ref().is_none_or(|list| list.contains(&column.name));
    Ok(columns
        .iter()
        .filter(|column| is_published(column, restriction) && is_listed(column))
        .map(|column| &column.name)
        .collect())
}

/// Whether the publication sends a column. One without a column list sends all of them.
fn is_published(column: &Column, restriction: &Restriction) -> bool {
    restriction.columns.as_ref().is_none_or(|list| list.contains(&column.number))
}

/// The id must have a whole unique key, and only columns that the message of a delete has.
fn key(columns: &[Column], template: &Template, identity: &str) -> Result<Vec<KeyColumn>> {
    let mut key: Vec<&Column> = columns.iter().filter(|column| column.place_in_key.is_some()).collect();
    key.sort_by_key(|column| column.place_in_key);
    ensure!(!key.is_empty() || identity != "i", "the index of its REPLICA IDENTITY is gone: set that again");
    ensure!(
        !key.is_empty(),
        "it has no primary key, or a deferrable one: add one, or set REPLICA IDENTITY FULL or USING INDEX"
    );
    ensure!(identity != "n", "it has REPLICA IDENTITY NOTHING: set DEFAULT");
    for name in template.columns() {
        let column = columns
            .iter()
            .find(|column| column.name == name)
            .with_context(|| format!("id: it has no column `{name}`"))?;
        ensure!(!column.is_generated, "id: `{name}` is a generated column, which the log of changes lacks");
        if identity != "f" && column.place_in_key.is_none() {
            bail!("id: a delete would not name `{name}`: add it to the primary key, or set REPLICA IDENTITY FULL");
        }
    }
    let in_template = |column: &Column| {
        let index = template.columns().position(|name| name == column.name);
        let index = index.with_context(|| format!("id: add {{{}}}, or two rows could share an id", column.name))?;
        Ok(KeyColumn { index, quoted: quote(&column.name), sql_type: column.sql_type.clone() })
    };
    key.into_iter().map(in_template).collect()
}

/// A column of the document. Decimals become strings, because a JSON number would be rounded.
fn field(name: &str, sql_type: &Type) -> String {
    let name = quote(name);
    match *sql_type {
        Type::NUMERIC => format!("t.{name}::text AS {name}"),
        Type::MONEY => format!("t.{name}::numeric::text AS {name}"),
        Type::NUMERIC_ARRAY => format!("t.{name}::text[] AS {name}"),
        Type::MONEY_ARRAY => format!("t.{name}::numeric[]::text[] AS {name}"),
        Type::BYTEA => format!("translate(encode(t.{name}, 'base64'), chr(10), '') AS {name}"),
        // PostGIS has GeoJSON only for its other type.
        _ if sql_type.name() == "geography" => format!("t.{name}::{}.geometry AS {name}", quote(sql_type.schema())),
        _ => format!("t.{name}"),
    }
}
