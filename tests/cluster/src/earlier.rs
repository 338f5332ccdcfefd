//! Earlier releases of Peat, compiled once from the history of this repository into the user's cache.

use std::path::PathBuf;

use anyhow::Result;

use crate::packages::install;

/// An earlier release that tests run.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    /// The commit that counts as this release.
    pub commit: &'static str,
    programs: &'static [&'static str],
}

/// The last release without sites.
pub const BEFORE_SITES: Release = Release { commit: "4a55359", programs: &["peat-node", "peat-operator"] };
/// The first release with sites. Its `drain` can succeed without a copy.
pub const FIRST_WITH_SITES: Release = Release { commit: "f2beaf90", programs: &["peat-node"] };
/// The last release that cannot upgrade itself.
pub const BEFORE_UPGRADES: Release =
    Release { commit: "26ef62f5", programs: &["peat-node", "peat-agent", "peat-operator", "kubectl-peat"] };
/// The newest release.
pub const LAST: Release = Release {
    commit: "753cf511",
    programs: &["peat-node", "peat-agent", "peat-operator", "kubectl-peat", "peat-bridge"],
};

/// All releases share one build folder, and select the same packages as far as they have them. So cargo compiles most
/// dependencies once.
/// Cargo tells their own crates apart only by the times of the files, so these are unpacked while the lock is held.
/// The programs only have to run, so the profiles at the end of `Cargo.toml` are removed.
const BUILD: &str = r#"
    exec 9>../.peat-build.lock && flock 9
    git -C "$0/../.." archive --output="$PWD/source.tar" "$1" && shift
    tar -xmf source.tar && rm source.tar
    sed -i '/^\[profile\./,$d' Cargo.toml
    cargo build --quiet --locked --target-dir ../peat-build \
      --config profile.dev.debug=false --config profile.dev.debug-assertions=false --config profile.dev.incremental=false \
      --package peat-node --package peat-agent --package peat-operator --package kubectl-peat \
      $(test ! -d bridge || echo --package peat-bridge) $(printf ' --bin %s' "$@")
    for program; do install -s -D -t bin "../peat-build/debug/$program"; done"#;

impl Release {
    /// Compiles the release unless that was done. Returns the folder of its sources, which has its programs in `bin`.
    pub async fn sources(self) -> Result<PathBuf> {
        let command = [&["sh", "-ec", BUILD, env!("CARGO_MANIFEST_DIR"), self.commit], self.programs].concat();
        install(&format!("peat-{}", self.commit), &[], &[&command]).await
    }

    /// The folder of its programs.
    pub async fn programs(self) -> Result<PathBuf> {
        Ok(self.sources().await?.join("bin"))
    }

    /// Its `peat-node`.
    pub async fn node(self) -> Result<PathBuf> {
        Ok(self.programs().await?.join("peat-node"))
    }
}
