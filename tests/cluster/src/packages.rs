//! Pinned packages of other language ecosystems (npm, pip, Go, Cargo), installed once into the user's cache.

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::command::Run;
use crate::files;
use crate::progress::report;

/// A set of pinned packages of one ecosystem.
#[derive(Debug, Clone, Copy)]
pub struct Packages {
    /// Name of the folder, also shown in messages.
    pub name: &'static str,
    /// Name and content of each file to write before the installation, such as a lock file.
    pub files: &'static [(&'static str, &'static str)],
    /// Command lines that install the packages. They run in order in the folder with the files.
    pub install: &'static [&'static [&'static str]],
}

/// The variables of `go` for programs that only tests run, as arguments of `env`.
///
/// All have the same flags, so that Go's cache compiles the standard library and gRPC once. They are not optimised,
/// which would take longer than they run.
pub const GO_ENV: [&str; 4] =
    ["GOWORK=off", "CGO_ENABLED=0", "GOGC=400", "GOFLAGS=-trimpath '-gcflags=all=-N -l -dwarf=false' -ldflags=-s"];

/// The released relay server, without optimisation, since it has little to do in tests.
pub const RELAY: Packages = Packages {
    name: "cargo-iroh-relay",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        "cargo install --quiet --locked iroh-relay@1.4.1 --features server --debug --config profile.dev.debug=false \
           --root . --target-dir built
         rm -rf built",
    ]],
};

/// nfpm, and crane for each architecture, since the archive for air gaps includes it.
pub const RELEASE_TOOLS: Packages = Packages {
    name: "go-release",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        r#"export GOMODCACHE="$(go env GOMODCACHE)" GOPATH="$PWD" GOBIN= CGO_ENABLED=0
           go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
           for arch in amd64 arm64; do
             GOARCH=$arch go install -ldflags=-s github.com/google/go-containerregistry/cmd/crane@v0.22.1
           done
           mkdir "bin/linux_$(go env GOHOSTARCH)" && ln bin/crane "bin/linux_$(go env GOHOSTARCH)""#,
    ]],
};

/// The NATS server. Debian's is too old for compression.
pub const NATS: Packages = Packages {
    name: "go-nats-server",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        r#"GOBIN="$PWD" env "$@" go install github.com/nats-io/nats-server/v2@v2.14.7"#,
        "sh",
        GO_ENV[0],
        GO_ENV[1],
        GO_ENV[2],
        GO_ENV[3],
    ]],
};

/// nfpm, which builds deb and rpm packages.
pub const NFPM: Packages = Packages {
    name: "go-nfpm",
    files: &[],
    install: &[&[
        GO_ENV[0],
        GO_ENV[1],
        GO_ENV[2],
        GO_ENV[3],
        "sh",
        "-ec",
        r#"GOBIN="$PWD" go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0"#,
    ]],
};

/// The folder of cosign and syft, from conda-forge: compiling them would take longer than a release.
pub async fn cosign_and_syft() -> Result<PathBuf> {
    conda("conda-release", &["cosign=3.0.4", "syft=1.44.0"]).await
}

/// The folder of crane, oras, cosign and helm, from conda-forge.
pub async fn registry_tools() -> Result<PathBuf> {
    conda("conda-registry-tools", &["crane=0.21.6", "oras=1.2.3", "cosign=3.0.4", "kubernetes-helm=4.2.0"]).await
}

/// The folder of actionlint, from conda-forge.
pub async fn actionlint() -> Result<PathBuf> {
    conda("conda-actionlint", &["actionlint=1.7.12"]).await
}

/// The command of Compose 2 or newer, which is installed if Docker has none.
pub async fn compose() -> Result<String> {
    if Run::new("docker").args(["compose", "version"]).output().await.is_ok() {
        return Ok("docker compose".to_owned());
    }
    // Debian 12 has only version 1.
    Ok(conda("conda-docker-compose", &["docker-compose=5.5.1"]).await?.join("docker-compose").display().to_string())
}

/// The newest Kubernetes of conda-forge.
pub(crate) const CONDA_KUBERNETES: &str = "1.34.3";

/// Installs packages of conda-forge, and returns the folder of their programs.
pub(crate) async fn conda(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let create = ["micromamba", "create", "--yes", "--quiet", "--prefix=./env", "--channel=conda-forge"];
    Ok(install(name, &[], &[&[&create, packages].concat()]).await?.join("env/bin"))
}

impl Packages {
    /// Installs `package-lock.json` into `node_modules`.
    pub const NPM: &[&[&str]] = &[&["npm", "ci", "--no-audit", "--no-fund", "--loglevel=error"]];
    /// Installs `requirements.txt` into `venv`.
    pub const PIP: &[&[&str]] = &[
        &["python3", "-m", "venv", "venv"],
        &["venv/bin/python", "-m", "pip", "install", "--quiet", "--require-hashes", "-r", "requirements.txt"],
    ];

    /// Installs the packages unless they are up to date, and returns their folder: `peat/packages/<name>` in the user's
    /// cache. A lock serialises concurrent processes.
    pub async fn ensure(&self) -> Result<PathBuf> {
        install(self.name, self.files, self.install).await
    }

    /// A hash of the files and of the installation commands.
    pub(crate) fn fingerprint(&self) -> String {
        fingerprint(self.files, self.install)
    }
}

/// [`Packages::ensure`], for packages that are chosen at run time.
pub(crate) async fn install(name: &str, inputs: &[(&str, &str)], lines: &[&[&str]]) -> Result<PathBuf> {
    let root = files::cache_root()?.join("packages");
    let folder = root.join(name);
    let fingerprint = fingerprint(inputs, lines);
    // Written last, so that an interrupted installation is repeated.
    let fingerprint_path = root.join(format!(".{name}.stamp"));
    let is_current = || files::read(&fingerprint_path).is_ok_and(|found| found == fingerprint);
    if is_current() {
        return Ok(folder);
    }
    let _lock = files::lock(&root.join(format!(".{name}.lock"))).await?;
    if is_current() {
        return Ok(folder);
    }
    report(format_args!("installing {name}"));
    files::remove(&fingerprint_path)?;
    files::remove_tree(&folder)?;
    files::create_dir(&folder)?;
    for (file, content) in inputs {
        files::write(&folder.join(file), content)?;
    }
    for line in lines {
        // By `env`, whose exit code tells a missing program from a failed one.
        let ran = Run::new("env").args(*line).dir(&folder).output().await;
        ran.with_context(|| format!("install {name}"))?;
    }
    files::write(&fingerprint_path, &fingerprint)?;
    Ok(folder)
}

fn fingerprint(inputs: &[(&str, &str)], lines: &[&[&str]]) -> String {
    let lists = inputs.iter().flat_map(|(name, content)| [*name, *content]);
    files::fingerprint(lists.chain(lines.iter().flat_map(|line| line.iter().copied())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGES: Packages = Packages { name: "a", files: &[("list", "one")], install: &[&["true"]] };

    #[test]
    fn fingerprint_changes_with_files_and_commands() {
        let other_files = Packages { files: &[("list", "two")], ..PACKAGES };
        let other_command = Packages { install: &[&["true", "true"]], ..PACKAGES };
        assert_ne!(PACKAGES.fingerprint(), other_files.fingerprint());
        assert_ne!(PACKAGES.fingerprint(), other_command.fingerprint());
    }
}
