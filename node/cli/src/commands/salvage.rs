//! `peat-node salvage`: prints the documents of quarantined stores as `peat-node export` does.
//!
//! Older places come first, so that an import ends with the newest version of a document.

use super::output::plural;
use super::{CommandError, data_dir};
use crate::SalvageArgs;
use crate::value::{ConfigError, document_encryption, store_keys};
use peat_cli::output::ErrorChain;
use peat_client::lines::write_line;
use peat_node_core::ids::Key;
use peat_store::salvage::{self, SalvageError, SalvageOptions, SalvageReport};
use std::io::{self, BufWriter, Write as _};

/// Reads every place, also after one that cannot be read.
pub(super) fn salvage(args: &SalvageArgs) -> Result<(), CommandError> {
    let usage = |error: ConfigError| CommandError::Usage(ErrorChain(&error).to_string());
    let options = SalvageOptions {
        keys: store_keys(&args.store_key_file).map_err(usage)?,
        document_cipher: document_encryption(&None, &args.encryption_key_file).map_err(usage)?,
        include_damaged: args.damaged,
    };
    let data_dir = data_dir(args.data_dir.as_deref());
    let unreadable = |source| CommandError::Read { from: format!("{} (--data-dir)", data_dir.display()), source };
    let places = salvage::salvageable_stores(&data_dir).map_err(unreadable)?;
    if places.is_empty() {
        return Err(unreadable(io::Error::new(
            io::ErrorKind::NotFound,
            "no store is here, not even a quarantined one",
        )));
    }
    let mut out = BufWriter::new(io::stdout().lock());
    let mut failed = 0;
    for place in places {
        let mut print = |key: &Key, json: &str| write_line(&mut out, key.collection(), key.doc_id(), json);
        match salvage::read(&place, &options, &mut print) {
            Ok(report) => {
                failed += u64::from(!report.has_all_rows());
                writeln!(io::stderr(), "{}: {}", place.display(), summary(&report))?;
            }
            Err(SalvageError::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => {
                return Err(source.into());
            }
            Err(error) => {
                failed += u64::from(!matches!(error, SalvageError::InUse { .. }));
                writeln!(io::stderr(), "{}", ErrorChain(&error))?;
            }
        }
    }
    out.flush()?;
    if failed > 0 { Err(CommandError::Salvage { places: failed }) } else { Ok(()) }
}

fn summary(report: &SalvageReport) -> String {
    if *report == SalvageReport::default() {
        return "nothing is quarantined here".to_owned();
    }
    let SalvageReport { documents, deleted, damaged, histories, missing_parts } = report;
    let missing = if missing_parts.is_empty() {
        String::new()
    } else {
        format!("; cannot be read: {}", missing_parts.join(", "))
    };
    let documents = plural(*documents, "document", "documents");
    let histories = plural(*histories, "quarantined history", "quarantined histories");
    format!("{documents}, {deleted} deleted, {damaged} damaged, {histories}{missing}")
}
