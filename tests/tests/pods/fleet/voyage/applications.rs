//! The applications of the voyage: what they write, and how the test reads it back.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use rand::Rng as _;
use serde_json::{Value, json};

use super::Voyage;
use super::fleet::Place;
use super::logbook::{File, Items};

/// Each place has so many documents in a leg, so that it also overwrites and deletes some.
const DOCUMENTS: usize = 12;

impl Voyage {
    /// Makes random writes. Any of them may fail, because its place may be in trouble.
    pub(super) fn write(&mut self, count: usize) {
        for _ in 0..count {
            self.logbook.attempts += 1;
            let place = Place::ALL[self.rng.random_range(0..Place::ALL.len())];
            let value = format!("{place}-{}", self.logbook.attempts);
            let is_acknowledged = match self.rng.random_range(0..10) {
                0..3 => self.edit_documents(place, &[Some(&value)]),
                3 => self.edit_documents(place, &[None]),
                4 => self.edit_documents(place, &[Some(&value), Some(&value)]),
                5..7 => self.append(place, &value),
                7 => self.put_file(place, &value),
                8 => self.publish(&value),
                _ => self.insert_row(&value),
            };
            self.logbook.acknowledgements += usize::from(is_acknowledged);
        }
    }

    /// A fleet that has converged must acknowledge writes. Otherwise it could pass by refusing all of them.
    pub(super) fn write_at_each_place(&mut self) -> Result<()> {
        for place in Place::ALL {
            ensure!(self.edit_documents(place, &[Some("first")]), "{place} refuses a write between two mishaps");
        }
        Ok(())
    }

    /// Puts or deletes a document for each of `values`. Several are one transaction.
    fn edit_documents(&mut self, place: Place, values: &[Option<&str>]) -> bool {
        let first = self.rng.random_range(0..DOCUMENTS);
        let ids: Vec<_> =
            (first..first + values.len()).map(|number| format!("{place}:{}-{number}", self.legs)).collect();
        let contents: Vec<_> = values.iter().map(|value| value.map(|it| json!({ "value": it }).to_string())).collect();
        let edits: Vec<_> = ids.iter().zip(&contents).map(|(id, json)| edit(id, json.as_deref())).collect();
        let answer = self.call_write(place, &json!({ "edits": edits, "atomic": edits.len() > 1 }));
        let has_deleted_nothing =
            values == [None] && answer.as_ref().is_some_and(|answer| !answer.contains("\"version\""));
        if has_deleted_nothing && matches!(place, Place::Machine) && self.is_machine_damaged {
            // The document may still return from the hub, and must then stay.
            if self.logbook.present_documents().contains(&ids[0]) {
                self.fleet.report(&format!("{} has not returned to the machine, so its delete does nothing", ids[0]));
            }
            return true;
        }
        for (id, json) in ids.iter().zip(&contents) {
            self.logbook.record(id, json.as_deref(), answer.is_some());
        }
        answer.is_some()
    }

    fn append(&mut self, place: Place, element: &str) -> bool {
        let update = json!({ "appends": [{ "path": "/elements", "json": json!(element).to_string() }] });
        let edit = json!({ "collection": "lists", "docId": format!("leg-{}", self.legs), "update": update });
        let is_acknowledged = self.call_write(place, &json!({ "edits": [edit] })).is_some();
        self.logbook.elements.record(element, is_acknowledged);
        is_acknowledged
    }

    /// The node's answer, if it has acknowledged all edits.
    fn call_write(&mut self, place: Place, request: &Value) -> Option<String> {
        let answer = self.fleet.run(&format!("call {place} Write '{request}'")).ok()?;
        let is_acknowledged = answer.contains("\"results\"") && !answer.contains("\"error\"");
        is_acknowledged.then_some(answer)
    }

    fn put_file(&mut self, place: Place, value: &str) -> bool {
        let name = format!("{place}:{value}");
        let Ok(hash) = self.fleet.run(&format!("put_file {place} {name}")) else { return false };
        self.logbook.files.push(File { writer: place, name, hash });
        true
    }

    fn publish(&mut self, message: &str) -> bool {
        let is_acknowledged = self.fleet.run(&format!("publish {message}")).is_ok();
        self.logbook.messages.record(message, is_acknowledged);
        is_acknowledged
    }

    fn insert_row(&mut self, id: &str) -> bool {
        let is_acknowledged = self.fleet.run(&format!("sql \"INSERT INTO orders VALUES ('{id}')\"")).is_ok();
        self.logbook.rows.record(&format!("all:{id}"), is_acknowledged);
        is_acknowledged
    }

    /// Deletes at the hub what the last leg has written and checked, so that the data does not grow. The documents must then
    /// stay deleted for the rest of the voyage.
    pub(super) fn retire_checked_data(&mut self) -> Result<()> {
        let ids = self.logbook.present_documents();
        let edits: Vec<_> = ids.iter().map(|id| edit(id, None)).collect();
        let is_acknowledged = self.call_write(Place::Hub, &json!({ "edits": edits })).is_some();
        for id in &ids {
            self.logbook.record(id, None, is_acknowledged);
        }
        for File { name, .. } in std::mem::take(&mut self.logbook.files) {
            self.fleet.run(&format!("at {} file delete {name}", Place::Hub))?;
        }
        self.logbook.elements = Items::default();
        Ok(())
    }

    /// Fails unless every place, the hub's broker and its database agree with the logbook.
    pub(super) fn check(&mut self) -> Result<()> {
        let at_hub = self.documents(Place::Hub, "logs")?;
        for place in Place::ALL {
            self.check_place(place, &at_hub).with_context(|| format!("at {place}"))?;
        }
        let exported =
            self.fleet.run("sql 'SELECT id FROM logs WHERE deleted_at IS NULL ORDER BY id COLLATE \"C\"'")?;
        ensure!(exported.lines().eq(at_hub.keys()), "the table logs has other rows: {exported}");
        let messages = self.fleet.run("cat messages")?;
        self.logbook.messages.check_at_least_once(&Vec::from_iter(messages.lines())).context("the messages")?;
        // A file is in the partition of its writer, which no other site may read.
        for File { writer, name, hash } in &self.logbook.files {
            for place in [Place::Hub, *writer] {
                let found = self.fleet.run(&format!("at {place} file get {name} - --wait 5s | sha256sum"))?;
                ensure!(found.ends_with(hash), "the file {name} has another content at {place}");
            }
        }
        Ok(())
    }

    fn check_place(&mut self, place: Place, at_hub: &BTreeMap<String, String>) -> Result<()> {
        let documents = self.documents(place, "logs")?;
        self.logbook.check_documents(&documents)?;
        ensure!(documents == *at_hub, "the hub has another outcome of a write that was not acknowledged");

        let list = self.documents(place, "lists")?.remove(&format!("leg-{}", self.legs));
        let list: Value = list.map_or(Ok(Value::Null), |json| serde_json::from_str(&json))?;
        let elements: Vec<_> = list["elements"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        self.logbook.elements.check_exactly_once(&elements).context("the list")?;

        let orders = self.documents(place, "orders")?;
        self.logbook.rows.check_exactly_once(&Vec::from_iter(orders.keys().map(String::as_str))).context("the orders")
    }

    fn documents(&mut self, place: Place, collection: &str) -> Result<BTreeMap<String, String>> {
        let mut documents = BTreeMap::new();
        for line in
            self.fleet.run(&format!("at {place} doc list {collection} --documents -o json 2> /dev/null"))?.lines()
        {
            let line: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
            let id = line["docId"].as_str().with_context(|| format!("no id in {line}"))?;
            documents.insert(id.to_owned(), line["document"].to_string());
        }
        Ok(documents)
    }
}

/// A put of `json` into the collection `logs`, or a delete.
fn edit(id: &str, json: Option<&str>) -> Value {
    match json {
        Some(json) => json!({ "collection": "logs", "docId": id, "putJson": json }),
        None => json!({ "collection": "logs", "docId": id, "delete": {} }),
    }
}
