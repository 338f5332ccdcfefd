//! The versions of the peers, read from the files that pin them.

use std::collections::BTreeMap;

/// Each peer with the file that pins its version, and the text before the version.
const PINNED: [(&str, &str, &str); 3] = [
    ("etcd", include_str!("../../tests/cluster/kube/go.mod"), "go.etcd.io/etcd/server/v3 v"),
    ("automerge-repo", include_str!("peers/automerge_repo/package.json"), r#""@automerge/automerge-repo": ""#),
    ("iroh-docs", include_str!("peers/iroh_docs/Cargo.lock"), "name = \"iroh-docs\"\nversion = \""),
];

/// The version of every peer.
pub(super) fn versions() -> BTreeMap<&'static str, &'static str> {
    let version = |(name, file, before): (_, &'static str, &str)| {
        let (_, rest) = file.split_once(before)?;
        Some((name, rest.split(['"', ' ', '\n']).next()?))
    };
    PINNED.into_iter().filter_map(version).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_peer_has_a_three_part_version() {
        assert_eq!(versions().len(), PINNED.len());
        for (name, version) in versions() {
            let numbers = version.split('.').filter(|number| number.parse::<u32>().is_ok()).count();
            assert_eq!(numbers, 3, "{name} {version}");
        }
    }
}
