//! The programs of a release: compiled for each architecture, or taken from folders.

use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{apt, packages};

/// The programs of this workspace, each in a package of its name.
const PROGRAMS: [&str; 5] = ["peat-node", "peat-operator", "peat-agent", "peat-bridge", "kubectl-peat"];
const RELAY: &str = "iroh-relay";

/// The names of a processor architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Architecture {
    /// In Debian, Go and images.
    pub(super) name: &'static str,
    /// In Rust and GCC.
    machine: &'static str,
    /// `e_machine` of an ELF file.
    elf: u8,
}

const AMD64: Architecture = Architecture { name: "amd64", machine: "x86_64", elf: 62 };
const ARM64: Architecture = Architecture { name: "arm64", machine: "aarch64", elf: 183 };
pub(super) const HOST: Architecture = if cfg!(target_arch = "aarch64") { ARM64 } else { AMD64 };

/// Puts stripped programs into `work/<architecture>/bin`, and returns the architectures. Compiles if there are no `folders`.
/// `manual`: the URL of the manual, to which messages of the programs link.
pub(super) async fn stage(folders: &[PathBuf], work: &Path, manual: &str) -> Result<Vec<&'static str>> {
    let folders = if folders.is_empty() {
        vec![compile(AMD64, manual).await?, compile(ARM64, manual).await?]
    } else {
        folders.into()
    };
    let mut staged = Vec::new();
    for folder in folders {
        let architecture = architecture_of(&folder.join(PROGRAMS[0]))?;
        let name = architecture.name;
        ensure!(!staged.contains(&name), "--programs names two folders for {name}: leave one out");
        let bin = work.join(name).join("bin");
        fs::create_dir_all(&bin).with_context(|| format!("create {}", bin.display()))?;
        for program in PROGRAMS.into_iter().chain([RELAY]) {
            let mut source = folder.join(program);
            if program == RELAY && architecture == HOST && !source.exists() {
                eprintln!("{} has no {RELAY}: taking that of the tests, which is not optimised", folder.display());
                source = packages::RELAY.ensure().await?.join("bin").join(RELAY);
            }
            ensure!(architecture_of(&source)? == architecture, "{} is not for {name}", source.display());
            run(Command::new(architecture.tool("strip").await?).arg("-o").arg(bin.join(program)).arg(source))?;
        }
        staged.push(name);
    }
    ensure!(staged.contains(&HOST.name), "add --programs for {}: they write man pages and completions", HOST.name);
    Ok(staged)
}

/// Compiles all programs, and returns their folder. They need the glibc of this machine or a newer one.
async fn compile(architecture: Architecture, manual: &str) -> Result<PathBuf> {
    let root = crate::root()?;
    let target = format!("{}-unknown-linux-gnu", architecture.machine);
    let linker = format!("target.{target}.linker={:?}", architecture.tool("gcc").await?);
    add_target(&root, &target)?;
    let manual = format!("env.PEAT_MANUAL={manual:?}");
    let flags = ["--target", &target, "--config", &linker, "--config", &manual];
    let packages = PROGRAMS.into_iter().flat_map(|program| ["--package", program]);
    crate::cargo::build(&flags.into_iter().chain(["--release"]).chain(packages).collect::<Vec<_>>()).await?;
    let built = crate::cargo::target_dir(&root).join(&target);
    let mut install = crate::cargo::command();
    install.current_dir(&root).args(["install", "--locked", "iroh-relay@1.4.1", "--features", "server"]).args(flags);
    run(install.arg("--root").arg(built.join("relay")))?;
    fs::copy(built.join("relay/bin").join(RELAY), built.join("release").join(RELAY)).context("copy the relay")?;
    Ok(built.join("release"))
}

/// Installs Rust's standard library for `target`, unless the toolchain has it: not every toolchain comes from rustup.
fn add_target(root: &Path, target: &str) -> Result<()> {
    let print = ["--print", "target-libdir", "--target", target];
    let folder = Command::new("rustc").current_dir(root).args(print).output().context("start rustc")?.stdout;
    if Path::new(String::from_utf8_lossy(&folder).trim()).exists() {
        return Ok(());
    }
    run(Command::new("rustup").current_dir(root).args(["target", "add", target]))
}

impl Architecture {
    /// A tool of GCC or binutils for this architecture.
    async fn tool(self, name: &str) -> Result<PathBuf> {
        if self == HOST {
            return apt::tool(name).await;
        }
        let package = self.machine.replace('_', "-");
        let debian = self.name;
        let hint = format!("on Debian: apt-get install gcc-{package}-linux-gnu libc6-dev-{debian}-cross");
        apt::tool(&format!("{}-linux-gnu-{name}", self.machine)).await.context(hint)
    }
}

fn architecture_of(program: &Path) -> Result<Architecture> {
    let mut header = [0; 20];
    let read = File::open(program).and_then(|mut file| file.read_exact(&mut header));
    read.with_context(|| format!("read {}: --programs needs {}", program.display(), PROGRAMS.join(", ")))?;
    let found = [AMD64, ARM64].into_iter().find(|architecture| is_elf_for(&header, architecture));
    found.with_context(|| format!("{} is no Linux program for amd64 or arm64", program.display()))
}

/// Whether `header` begins an ELF file for this architecture, which bytes 18 and 19 name.
fn is_elf_for(header: &[u8; 20], architecture: &Architecture) -> bool {
    header.starts_with(b"\x7fELF") && header[18..] == [architecture.elf, 0]
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("start {}", command.get_program().display()))?;
    ensure!(status.success(), "{command:?} failed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn architecture_is_read_from_the_program() {
        assert_eq!(architecture_of(&std::env::current_exe().unwrap()).unwrap(), HOST);
        let error = architecture_of(&crate::root().unwrap().join("LICENSE")).unwrap_err();
        assert!(error.to_string().contains("no Linux program"), "{error}");
    }
}
