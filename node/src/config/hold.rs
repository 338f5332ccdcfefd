//! `--hold`, and the part that an invitation names.

use super::join::Join;
use peat_node_cli::value::{ConfigError, invalid, list};
use peat_node_core::hold::{Extent, Hold};
use peat_node_core::ids::{FILE_COLLECTION, RECEIPT_COLLECTION};
use peat_node_identity::hold::{self, Part};
use std::path::Path;

/// The flag comes before the invitation. `join`: None unless the node is a machine that is a site.
pub(super) fn parse(flag: &[String], join: Option<&Join>, data_dir: &Path) -> Result<Part, ConfigError> {
    let invited = match join.map(|join| &join.invitation) {
        None => Hold::ALL,
        Some(None) => hold::read(data_dir).map(|(part, _)| part.invited).unwrap_or_default(),
        Some(Some(invitation)) => Hold::parse(invitation.hold.iter().map(String::as_str))
            .map_err(|error| invalid("join-file", format!("the invitation has an invalid --hold: {error}")))?,
    };
    let given = Hold::parse(list(flag)).map_err(|error| invalid("hold", error.to_string()))?;
    Ok(Part { hold: if list(flag).next().is_some() { given } else { invited.clone() }, invited })
}

/// A node with attachments must hold their documents.
pub(super) fn check_attachments(hold: &Hold) -> Result<(), ConfigError> {
    let needed = [(FILE_COLLECTION, "all:"), (RECEIPT_COLLECTION, "")];
    if needed.iter().all(|(collection, prefix)| hold.extent(collection, prefix) == Extent::Whole) {
        return Ok(());
    }
    Err(invalid("hold", format!("attachments need `{FILE_COLLECTION}:all` and `{RECEIPT_COLLECTION}`: add them")))
}

/// A collection may have such a name, but more often it is a mistake.
pub(super) fn warnings(hold: &Hold) -> impl Iterator<Item = String> {
    hold.entries().into_iter().filter_map(|entry| {
        let (collection, _) = entry.split_once(':').unwrap_or((&entry, ""));
        let advice = "a partition follows a `:`, and commas separate entries";
        collection.contains(['/', ' ']).then(|| format!("--hold takes {collection:?} for one collection: {advice}"))
    })
}
