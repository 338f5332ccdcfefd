//! One entry of the list `import`. A table that cannot be imported waits by itself, and the others go on.

use super::Worker;
use super::marker::Marker;
use super::table::Table;
use crate::config::postgres::Import;
use crate::postgres::database::is_of_the_server;
use crate::postgres::slot::Slot;
use crate::postgres::source::Source;
use crate::postgres::visibility::wait_for_writers;
use anyhow::{Result, anyhow, bail};

pub(super) struct Entry<'a> {
    import: &'a Import,
    /// None while it has a fault.
    pub(super) table: Option<Table>,
    fault: Option<String>,
}

impl<'a> Entry<'a> {
    pub(super) const fn new(import: &'a Import) -> Self {
        Self { import, table: None, fault: None }
    }

    /// What an administrator must correct or decide.
    pub(super) fn problem(&self) -> Option<String> {
        self.fault.clone().or_else(|| self.table.as_ref()?.question())
    }

    /// Opens the table, also again if it has changed or had a fault.
    pub(super) async fn check(&mut self, worker: &Worker<'_>, slot: &Slot) -> Result<()> {
        if worker.node.lifetime(&self.import.collection).await?.is_some() {
            let command = format!("peat-node collection set {} --expire-after never", self.import.collection);
            return self
                .suspend(worker, &anyhow!("its documents would expire while their rows stay: run `{command}`"))
                .await;
        }
        // Before the next step, because an error of the node is not the table's.
        let was_restricted = Marker::read(worker, &self.import.collection).await?.is_some_and(|it| it.is_restricted);
        match self.changed_source(worker, slot, was_restricted).await {
            Ok(None) => {}
            Ok(Some(source)) => {
                self.table = Some(Table::open(worker, source, self.import).await?);
                self.fault = None;
            }
            Err(error) if is_of_the_server(&error) => return Err(error),
            Err(error) => return self.suspend(worker, &error).await,
        }
        match &mut self.table {
            Some(table) => table.check(worker).await,
            None => Ok(()),
        }
    }

    /// The table as it is published now. None if it is open like that.
    async fn changed_source(
        &mut self,
        worker: &Worker<'_>,
        slot: &Slot,
        was_restricted: bool,
    ) -> Result<Option<Source>> {
        let publication = slot.publication(worker.client);
        let source = match Source::describe(&publication, self.import).await {
            Ok(source) => source,
            Err(error) if error.is::<tokio_postgres::Error>() => return Err(error),
            // While such a table is published, the updates of its own application may fail.
            Err(error) => match publication.remove(&self.import.table).await? {
                Some(statement) => bail!("{error:#}. Until then, let the owner of the publication run `{statement}`"),
                None => return Err(error),
            },
        };
        if let Some(table) = &mut self.table {
            if table.source.shape == source.shape {
                return Ok(None);
            }
            if source.adds_empty_partitions(worker.client, &table.source).await? {
                return table.adopt(worker, source).await.map(|()| None);
            }
        }
        if let Some(filter) = &self.import.filter {
            source.check_filter(worker.client, filter).await?;
        }
        publication.add(&source.name, was_restricted).await?;
        let source = Source::describe(&publication, self.import).await?;
        let is_known = "SELECT FROM peat_imports WHERE slot = $1 AND table_name = $2 AND shape = $3";
        if worker.client.query_opt(is_known, &[&slot.name, &source.name, &source.shape]).await?.is_none() {
            wait_for_writers(worker.client, source.oid).await?;
        }
        Ok(Some(source))
    }

    /// Takes the result of work on the table, and passes on the errors that are not the table's.
    pub(super) async fn contain(&mut self, worker: &Worker<'_>, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if error.is::<tokio_postgres::Error>() && !is_of_the_server(&error) => {
                self.suspend(worker, &error).await
            }
            result => result,
        }
    }

    /// The slot passes the table's changes meanwhile, so it is compared when it returns.
    async fn suspend(&mut self, worker: &Worker<'_>, error: &anyhow::Error) -> Result<()> {
        let forget = "UPDATE peat_imports SET shape = '' WHERE slot = $1 AND collection = $2 AND shape <> ''";
        worker.client.execute(forget, &[&worker.slot, &self.import.collection]).await?;
        self.table = None;
        self.fault = Some(format!("the table {}: {error:#}", self.import.table));
        Ok(())
    }
}
