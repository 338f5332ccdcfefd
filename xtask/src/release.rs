//! `cargo xtask release` and `publish`: compile the programs, install pinned tools, and run the scripts in
//! `packaging/release`.

mod programs;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{
    apt,
    binaries::{Binary, BinaryCache},
    packages::{RELEASE_TOOLS, cosign_and_syft},
};

/// The scripts that make a release, in order.
const STEPS: [&str; 9] = ["share", "images", "charts", "programs", "desktop", "krew", "clients", "air-gap", "sign"];

/// What to release, and under which names.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  cargo xtask release --repository ghcr.io/OWNER/NAME --url https://github.com/OWNER/NAME --key cosign.key
  cargo xtask release --repository registry.example/peat --url https://git.example/peat --programs target/debug")]
pub(crate) struct Args {
    /// Registry and path under which the images will be published. Charts and manifests name them so.
    #[arg(long, value_parser = repository)]
    repository: String,
    /// Home of the project, for labels. krew downloads from URL/releases/download/vVERSION.
    #[arg(long)]
    url: String,
    /// Package the programs in this folder instead of compiling. Repeat it for the other architecture.
    #[arg(long, value_name = "DIR")]
    programs: Vec<PathBuf>,
    /// Also package the programs for macOS and Windows in the subfolders of this folder, such as darwin-arm64.
    #[arg(long, value_name = "DIR")]
    desktop: Option<PathBuf>,
    /// Sign the checksums with this key of cosign: a file, or env://VARIABLE. Its password is COSIGN_PASSWORD.
    #[arg(long)]
    key: Option<String>,
    /// The folder to write. It must be empty or missing.
    #[arg(long, value_name = "DIR", default_value = "target/dist")]
    out: PathBuf,
}

/// Which release to publish.
#[derive(Debug, clap::Args)]
pub(crate) struct PublishArgs {
    /// The folder that `cargo xtask release` wrote.
    #[arg(default_value = "target/dist")]
    folder: PathBuf,
    /// Sign images and charts in the registry with this key of cosign.
    #[arg(long)]
    key: Option<String>,
}

/// Writes the folder of a release.
pub(crate) async fn run(args: Args) -> Result<()> {
    let is_empty = fs::read_dir(&args.out).map_or(true, |mut entries| entries.next().is_none());
    ensure!(is_empty, "{} has files: remove it, or name another folder with --out", args.out.display());
    let desktop = args.desktop.as_ref().map(fs::canonicalize).transpose().context("open the folder of --desktop")?;
    let tools = Tools::install().await?;
    let work = crate::cargo::target_dir(&crate::root()?).join("release-work");
    if work.exists() {
        fs::remove_dir_all(&work).with_context(|| format!("remove {}", work.display()))?;
    }
    let manual = format!("{}/blob/v{}/docs", args.url.trim_end_matches('/'), env!("CARGO_PKG_VERSION"));
    let architectures = programs::stage(&args.programs, &work, &manual).await?;
    fs::create_dir_all(&args.out).with_context(|| format!("create {}", args.out.display()))?;
    for step in STEPS {
        let mut script = tools.script(step, &args.out, args.key.as_deref())?;
        script.env("WORK", &work).env("ARCHES", architectures.join(" ")).env("HOST_ARCH", programs::HOST.name);
        script.env("DESKTOP", desktop.clone().unwrap_or_default());
        finish(step, script.env("REPOSITORY", &args.repository).env("URL", args.url.trim_end_matches('/')))?;
    }
    fs::remove_dir_all(&work).with_context(|| format!("remove {}", work.display()))?;
    eprintln!("the release is in {}", args.out.display());
    Ok(())
}

/// Pushes the images and charts of a release to the registry that they name.
pub(crate) async fn publish(args: PublishArgs) -> Result<()> {
    let folder = args.folder.display();
    ensure!(args.folder.join("SHA256SUMS").exists(), "{folder} has no release: run `cargo xtask release` first");
    finish("publish", &mut Tools::install().await?.script("publish", &args.folder, args.key.as_deref())?)
}

/// The folders of the pinned tools.
struct Tools {
    go: PathBuf,
    others: [PathBuf; 2],
}

impl Tools {
    async fn install() -> Result<Self> {
        apt::tool("jq").await?;
        let conda = cosign_and_syft().await.context("cosign and syft come from conda-forge: install micromamba")?;
        let mut helm = BinaryCache::from_env()?.ensure(&[Binary::Helm]).await?.path(Binary::Helm);
        helm.pop();
        Ok(Self { go: RELEASE_TOOLS.ensure().await?.join("bin"), others: [conda, helm] })
    }

    /// A script with the variables that `packaging/release/README.md` lists for all of them.
    fn script(&self, name: &str, out: &Path, key: Option<&str>) -> Result<Command> {
        let root = crate::root()?;
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = [&self.go].into_iter().chain(&self.others).cloned().chain(std::env::split_paths(&inherited));
        let mut script = Command::new("bash");
        script.args(["-euo", "pipefail", &format!("packaging/release/{name}.sh")]).current_dir(root);
        script.env("PATH", std::env::join_paths(path)?).env("GO_TOOLS", &self.go);
        script.env("VERSION", env!("CARGO_PKG_VERSION")).env("OUT", std::path::absolute(out)?);
        // Scripts run in another folder. A key that is no file is an address, such as env://NAME.
        let key = key.map(|key| fs::canonicalize(key).unwrap_or_else(|_| key.into()));
        script.env("KEY", key.unwrap_or_default());
        Ok(crate::cargo::without_package_env(script))
    }
}

fn finish(name: &str, script: &mut Command) -> Result<()> {
    eprintln!("release: {name}");
    ensure!(script.status().context("start bash")?.success(), "packaging/release/{name}.sh failed");
    Ok(())
}

/// Accepts `HOST[:PORT]/PATH`. Registries have no capital letters, which names on GitHub may have.
fn repository(text: &str) -> Result<String, &'static str> {
    let text = text.trim_end_matches('/').to_lowercase();
    let (host, path) = text.split_once('/').unwrap_or((&text, ""));
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/".contains(c));
    let is_valid = is_plain && host.contains(['.', ':']) && !host.ends_with(':') && !path.contains(':');
    if is_valid { Ok(text) } else { Err("write it as registry.example/peat, without scheme and tag") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_is_a_host_and_a_path_in_lower_case() {
        assert_eq!(repository("ghcr.io/Owner/Peat/").unwrap(), "ghcr.io/owner/peat");
        assert!(repository("127.0.0.1:5000").is_ok());
        for wrong in ["", "peat", "https://registry.example/peat", "registry.example/peat:1", "a.example/b c"] {
            assert!(repository(wrong).is_err(), "{wrong}");
        }
    }
}
