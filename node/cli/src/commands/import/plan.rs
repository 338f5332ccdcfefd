//! Checks a whole file before anything is written: its format, the id of each document, and that no id comes twice.

use super::dumps::{self, Deletions, Revision, Tally};
use super::input::Input;
use super::json::{self, Layout};
use super::record::{Fields, quote, quote_all, refusal};
use super::table::Table;
use crate::ImportArgs;
use crate::commands::output::Progress;
use peat_client::lines::{Batches, Imported};
use peat_node_query::FieldPath;
use serde_json::Value;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io;

/// Fields that have the id unless flags say otherwise, in any case of letters. The first one that is there counts.
const ID_FIELDS: [&str; 2] = ["_id", "id"];

/// Digits of the ids of `--numbered`, so that they are listed in the order of the file.
const NUMBER_DIGITS: usize = 8;

const ID_ADVICE: &str = "name the fields that tell documents apart with --id-field, or use --numbered";

/// A file that can be imported.
pub(super) struct Plan {
    input: Input,
    format: Format,
    /// None: documents are numbered.
    id_fields: Option<Vec<String>>,
    hasher: RandomState,
    /// For the hash of each id that comes several times, which record is imported.
    chosen: HashMap<u64, u64>,
    deletions: Deletions,
    /// Documents in the file.
    pub(super) total: u64,
    /// What was assumed, converted or left out.
    pub(super) notes: Vec<String>,
}

enum Format {
    /// With the field of each record that has the document.
    Json(Layout, Option<&'static str>),
    Csv(Table),
}

struct Document {
    /// Its place among the records, from 1.
    number: u64,
    id: String,
    fields: Fields,
    revision: Option<Revision>,
}

/// The result of reading all records once.
struct Checked {
    /// The hash of the id of each document.
    hashes: Vec<u64>,
    /// Why the first invalid record is invalid.
    failure: Option<String>,
    tally: Tally,
}

impl Plan {
    /// Reads `file`, or standard input, several times. Keeps eight bytes of each document in memory.
    pub(super) fn new(file: Option<File>, args: &ImportArgs) -> io::Result<Self> {
        let mut notes = Vec::new();
        let input = Input::open(file, args.encoding.as_deref(), &mut notes)?;
        let format = Format::of(&input, args, &mut notes)?;
        let id_fields = (!args.numbered).then(|| args.id_field.clone());
        let mut plan = Self {
            input,
            format,
            id_fields,
            hasher: RandomState::new(),
            chosen: HashMap::new(),
            deletions: Deletions::default(),
            total: 0,
            notes,
        };
        let mut checked = plan.check()?;
        if checked.tally.contains_key(dumps::DELETED) {
            plan.deletions = plan.find_deletions()?;
            checked = plan.check()?;
        }
        let Checked { mut hashes, failure, tally } = checked;
        let counted = tally.into_iter().filter(|(_, count)| *count > 0);
        plan.notes.extend(counted.map(|(note, count)| format!("{note} ({count})")));
        if hashes.is_empty()
            && let Some(failure) = failure
        {
            return Err(refusal(failure));
        }
        let records = hashes.len();
        hashes.sort_unstable();
        let repeated: Vec<u64> =
            hashes.chunk_by(u64::eq).filter(|equal| equal.len() > 1).map(|equal| equal[0]).collect();
        hashes.dedup();
        plan.total = hashes.len() as u64;
        if !repeated.is_empty() {
            plan.chosen = plan.choose(&repeated)?;
            let count = records - hashes.len();
            plan.notes.push(format!("copies and losing revisions of other documents are left out ({count})"));
        }
        Ok(plan)
    }

    fn check(&self) -> io::Result<Checked> {
        let mut hashes = Vec::new();
        let mut failure = None;
        let mut progress = Progress::new("checked");
        let tally = self.documents(|line, document| {
            progress.add(1);
            match document {
                Ok(document) => hashes.push(self.hasher.hash_one(&document.id)),
                Err(reason) => drop(failure.get_or_insert_with(|| format!("line {line}: {reason}"))),
            }
            Ok(())
        });
        progress.clear();
        Ok(Checked { hashes, failure, tally: tally? })
    }

    fn find_deletions(&self) -> io::Result<Deletions> {
        let mut deletions = Deletions::default();
        let Format::Json(layout, inner) = &self.format else { return Ok(deletions) };
        let mut number = 0;
        json::read(self.input.bytes()?, layout, &mut |_, record| {
            number += 1;
            if let Ok(record) = record
                && let Some(document) = dumps::document(&record, *inner)
            {
                deletions.add(number, document);
            }
            Ok(())
        })?;
        Ok(deletions)
    }

    /// Chooses a record for each of the sorted hashes of ids. Fails if that would lose a document.
    fn choose(&self, repeated: &[u64]) -> io::Result<HashMap<u64, u64>> {
        let mut best = HashMap::new();
        self.documents(|line, document| {
            let Ok(Document { number, id, fields, revision }) = document else { return Ok(()) };
            let hash = self.hasher.hash_one(&id);
            if repeated.binary_search(&hash).is_err() {
                return Ok(());
            }
            let candidate = (revision, self.hasher.hash_one(Value::Object(fields).to_string()), line, number);
            match best.entry(hash) {
                Entry::Vacant(entry) => drop(entry.insert(candidate)),
                Entry::Occupied(mut entry) => match (entry.get(), &candidate) {
                    ((Some(old), ..), (Some(new), ..)) if new > old => drop(entry.insert(candidate)),
                    ((Some(old), ..), (Some(new), ..)) if new < old => {}
                    ((_, old, ..), (_, new, ..)) if new == old => {}
                    ((_, _, first, _), _) => {
                        let text = format!("two documents, in lines {first} and {line}, have the id {}", quote(&id));
                        return Err(refusal(format!("{text}: {ID_ADVICE}")));
                    }
                },
            }
            Ok(())
        })?;
        Ok(best.into_iter().map(|(hash, (.., number))| (hash, number)).collect())
    }

    /// Whether `document` is imported. Of several with the same id, only the one that the plan has chosen is.
    fn is_chosen(&self, document: &Document) -> bool {
        self.chosen.get(&self.hasher.hash_one(&document.id)).is_none_or(|number| *number == document.number)
    }

    /// Reads the documents for the last time.
    pub(super) fn write(&self, collection: &str, batches: &mut Batches) -> io::Result<()> {
        self.documents(|line, document| match document {
            Ok(document) if !self.is_chosen(&document) => Ok(()),
            Ok(Document { id, fields, .. }) => {
                let document = serde_json::value::to_raw_value(&fields)?;
                batches.push(line, Ok(Imported { collection: collection.to_owned(), doc_id: id, document }))
            }
            Err(reason) => batches.push(line, Err(reason)),
        })
        .map(drop)
    }

    fn documents(&self, mut visit: impl FnMut(u64, Result<Document, String>) -> io::Result<()>) -> io::Result<Tally> {
        let mut tally = Tally::new();
        let mut number = 0;
        let mut id_fields = self.id_fields.clone();
        let mut record = |line, fields: Result<Fields, String>| {
            number += 1;
            let document = self.to_document(number, fields, id_fields.as_mut(), &mut tally).transpose();
            document.map_or(Ok(()), |document| visit(line, document))
        };
        match &self.format {
            Format::Json(layout, _) => json::read(self.input.bytes()?, layout, &mut record)?,
            Format::Csv(table) => table.read(&self.input, &mut record)?,
        }
        Ok(tally)
    }

    /// Makes a document of the record with this `number`. Returns None if the import leaves the record out, and the
    /// reason if the record is invalid.
    ///
    /// The id is the record's key with `--keyed`, or else the values of `id_fields`, or else the number.
    fn to_document(
        &self,
        number: u64,
        record: Result<Fields, String>,
        id_fields: Option<&mut Vec<String>>,
        tally: &mut Tally,
    ) -> Result<Option<Document>, String> {
        let record = record?;
        if let Format::Json(_, inner) = self.format
            && dumps::document(&record, inner).is_some_and(|document| self.deletions.has(number, document))
        {
            *tally.entry(dumps::DELETED_LATER).or_default() += 1;
            return Ok(None);
        }
        let is_keyed = matches!(&self.format, Format::Json(layout, _) if layout.is_keyed);
        let key = if is_keyed { record.get(json::KEY).and_then(Value::as_str).map(str::to_owned) } else { None };
        let unwrapped = match self.format {
            Format::Json(_, inner) => dumps::unwrap(record, inner, tally)?,
            Format::Csv(_) => Some((record, None)),
        };
        let Some((fields, revision)) = unwrapped else { return Ok(None) };
        let id = match (key, id_fields) {
            (Some(key), _) => key,
            (None, Some(names)) => id(&fields, names)?,
            (None, None) => format!("{number:0NUMBER_DIGITS$}"),
        };
        Ok(Some(Document { number, id, fields, revision }))
    }
}

impl Format {
    fn of(input: &Input, args: &ImportArgs, notes: &mut Vec<String>) -> io::Result<Self> {
        let first = input.bytes()?.peek_after_blanks()?;
        if !matches!(first, None | Some(b'{' | b'[')) || args.delimiter.is_some() {
            if args.list_field.is_some() || args.keyed {
                return Err(refusal("--list-field and --keyed are for JSON, but this is read as CSV"));
            }
            return Table::new(input, args, |name: &str| is_id_field(name, args), notes).map(Self::Csv);
        }
        if !args.text.is_empty() || args.header_line.is_some() {
            return Err(refusal("--text and --header-line are for CSV, but this is JSON"));
        }
        let outline = json::outline(input.bytes()?).unwrap_or_default();
        if args.id_field.is_empty()
            && ["collection", "docId", "document"].iter().all(|name| outline.contains_key(*name))
        {
            return Err(refusal("it is an export, whose lines name their collections: leave out --collection"));
        }
        if args.keyed {
            notes.extend(args.list_field.iter().map(|field| format!("all fields but {} are left out", quote(field))));
            let layout = Layout { list: args.list_field.clone(), has_headers: false, is_keyed: true };
            return Ok(Self::Json(layout, Some(json::VALUE)));
        }
        let (layout, inner) = match &args.list_field {
            Some(list) => (Layout { list: Some(list.clone()), ..Layout::default() }, None),
            None => dumps::recognize(&outline),
        };
        if !layout.has_headers
            && let Some(list) = layout.list.as_ref()
        {
            let place = inner.map(|inner| format!("the field `{inner}` of ")).unwrap_or_default();
            notes.push(format!("each document is {place}an element of the list {}; the rest is left out", quote(list)));
        }
        Ok(Self::Json(layout, inner))
    }
}

/// Whether ids are made of the column `name`: `--id-field` names it, or without that flag it has a usual name.
fn is_id_field(name: &str, args: &ImportArgs) -> bool {
    match &args.id_field[..] {
        [] => ID_FIELDS.contains(&name.to_lowercase().as_str()),
        named => named.iter().any(|field| field == name),
    }
}

/// The values of the fields `names`, joined by colons. If there are none, it adds that of [`ID_FIELDS`] which it finds.
fn id(fields: &Fields, names: &mut Vec<String>) -> Result<String, String> {
    if names.is_empty() {
        let usual = ID_FIELDS.iter().find_map(|usual| fields.keys().find(|name| name.eq_ignore_ascii_case(usual)));
        names.extend(usual.cloned());
    }
    if names.is_empty() {
        return Err(missing_id(fields, "`_id` or `id`"));
    }
    let parts = names.iter().map(|name| {
        let nested = || {
            FieldPath::parse(name).ok()?;
            let (first, rest) = name[1..].split_at(name[1..].find('/').unwrap_or(name.len() - 1));
            fields.get(&first.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
        };
        match fields.get(name).or_else(nested).ok_or_else(|| missing_id(fields, &quote(name)))? {
            Value::String(text) if !text.trim().is_empty() => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            other => Err(format!("{} is {}, but an id is a text or a number", quote(name), quote(&other.to_string()))),
        }
    });
    Ok(parts.collect::<Result<Vec<_>, _>>()?.join(":"))
}

/// The error for a record without the id field `name`. If the record seems to contain the documents, it names the flag
/// for that.
fn missing_id(fields: &Fields, name: &str) -> String {
    let lists = quote_all(fields.iter().filter(|(_, value)| value[0].is_object()).map(|(name, _)| name));
    let is_keyed = !fields.is_empty() && fields.values().all(Value::is_object);
    let advice = if !lists.is_empty() {
        format!(". If the documents are in a list ({lists}), name it with --list-field")
    } else if is_keyed {
        format!(". Or, {}, with --list-field for an inner object", json::KEYED_ADVICE)
    } else {
        String::new()
    };
    format!("there is no field {name}, only {}: {ID_ADVICE}{advice}", quote_all(fields.keys()))
}
