//! `cargo xtask bench`: builds the benchmark and what it measures, and runs it.

use anyhow::{Context as _, Result, ensure};
use std::path::Path;
use tokio::process::Command;

/// These are compiled without optimisation for tests. Here they must not slow down the measurements.
const OPTIMISED: [&str; 6] =
    ["peat-bench", "peat-proto", "peat-operator", "peat-operator-core", "iroh", "tikv-jemalloc-sys"];

/// What to measure.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    /// Measure release binaries, as the Dockerfile builds them. Must be the first flag. Pods run the tests' images anyway.
    #[arg(long)]
    release: bool,
    /// Flags of the benchmark, such as `--only puts`; `--help` lists them. Or `limits` and its flags, which measures large
    /// nodes under a memory limit.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<String>,
}

/// Builds and runs the benchmark, which prints a table and writes `target/bench.json`.
pub(crate) async fn run(Args { release, flags }: Args) -> Result<()> {
    let root = crate::root()?;
    if let Some(("limits", flags)) = flags.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        return limits(&root, release, flags).await;
    }
    let levels = OPTIMISED.map(|name| format!("--config=profile.dev.package.{name}.opt-level=2"));
    crate::cargo::build(&[&["--workspace", "--bins"], &levels.each_ref().map(String::as_str)[..]].concat()).await?;
    if needs_images(&flags) && nix::unistd::geteuid().is_root() {
        crate::image::write().await?;
    }
    let target = crate::cargo::target_dir(&root);
    let mut bench = Command::new(target.join("debug/bench"));
    if release {
        crate::cargo::build(&["--release", "-p", "peat-node", "-p", "peat-operator", "-p", "peat-agent"]).await?;
        bench.arg("--binaries").arg(target.join("release"));
    }
    for (flag, path) in [("--dir", "bench"), ("--images", "images"), ("--json", "bench.json")] {
        if !flags.iter().any(|given| given.starts_with(flag)) {
            bench.arg(flag).arg(root.join("target").join(path));
        }
    }
    let status = bench.args(flags).status().await.context("start the benchmark")?;
    ensure!(status.success(), "the benchmark failed");
    Ok(())
}

async fn limits(root: &Path, release: bool, flags: &[String]) -> Result<()> {
    let (profile, folder) = if release { ("release", "release") } else { ("dev", "debug") };
    crate::cargo::build(&["--profile", profile, "-p", "peat-node"]).await?;
    let node = crate::cargo::target_dir(root).join(folder).join("peat-node");
    let mut bench = Command::new("python3");
    bench.arg("-u").arg(root.join("bench/limits")).arg("--node").arg(node).args(flags);
    ensure!(bench.status().await.context("start python3")?.success(), "the benchmark failed");
    Ok(())
}

/// Whether the flags select measurements in real pods, which are the only ones with images.
fn needs_images(flags: &[String]) -> bool {
    let has = |name: &str| flags.iter().any(|flag| flag == name);
    let is_limited = flags.iter().any(|flag| flag.starts_with("--only"));
    let has_pods = flags.iter().any(|flag| flag.split([',', '=']).any(|word| word == "pods"));
    !has("--quick") && !has("--help") && !has("-h") && (!is_limited || has_pods)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_runs_with_real_pods_need_images() {
        let needs = |flags: &[&str]| needs_images(&flags.iter().map(|&flag| flag.to_owned()).collect::<Vec<_>>());
        for flags in [&[][..], &["--puts", "9"], &["--only", "hop,pods"], &["--only=pods"]] {
            assert!(needs(flags), "{flags:?}");
        }
        for flags in [&["--quick"][..], &["--only", "puts"], &["--only=hop,puts"], &["--help"]] {
            assert!(!needs(flags), "{flags:?}");
        }
    }
}
