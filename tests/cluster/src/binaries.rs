//! The Kubernetes binaries and tools: from conda-forge, or built from a pinned Go module into the user's cache.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::{Instant, timeout};

use crate::Unsupported;
use crate::command::Run;
use crate::files::{self, cache_root, folder_in_env};
use crate::prebuilt;
use crate::progress::report;

/// The Kubernetes version the pinned module builds.
pub const KUBERNETES_VERSION: &str = "1.36.3";

/// The files of the module. All programs are in one, with the same versions of what they import: a package that several
/// of them have is compiled once. They are embedded, so that no source tree is needed at run time.
const MODULE: [(&str, &str); 3] = [
    ("go.mod", include_str!("../kube/go.mod")),
    ("go.sum", include_str!("../kube/go.sum")),
    ("coredns/main.go", include_str!("../kube/coredns/main.go")),
];
/// Sets the version of Kubernetes: clients reject a server that reports the default v0.0.0.
const LDFLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.36.3 \
     -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=36 \
     -X k8s.io/component-base/version.gitTreeState=clean";
/// No debug information, and inlining only in the standard library: a small cluster needs neither, and both take long.
const QUICK_BUILD: &[&str] = &["-gcflags=all=-dwarf=false -l", "-gcflags=std=-dwarf=false"];

/// How often a build reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// A program of the cluster, or a tool that works with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Binary {
    /// The store of the API server.
    Etcd,
    /// The API server.
    KubeApiserver,
    /// Garbage collection, default ServiceAccounts, Deployments and the other built-in controllers.
    KubeControllerManager,
    /// Puts pods on nodes.
    KubeScheduler,
    /// Runs the pods of a node.
    Kubelet,
    /// Makes Service addresses work on a node.
    KubeProxy,
    /// The command-line client.
    Kubectl,
    /// The package manager that installs our charts.
    Helm,
    /// The cluster's DNS server.
    Coredns,
}

impl Binary {
    /// The binaries of a control plane without nodes.
    pub const CONTROL_PLANE: &[Self] = &[Self::Etcd, Self::KubeApiserver, Self::KubeControllerManager, Self::Kubectl];
    /// The binaries of a cluster with a node.
    pub const NODE: &[Self] = &[
        Self::Etcd,
        Self::KubeApiserver,
        Self::KubeControllerManager,
        Self::KubeScheduler,
        Self::Kubelet,
        Self::KubeProxy,
        Self::Kubectl,
        Self::Helm,
        Self::Coredns,
    ];

    /// The file name, the same as upstream's.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllerManager => "kube-controller-manager",
            Self::KubeScheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
            Self::KubeProxy => "kube-proxy",
            Self::Kubectl => "kubectl",
            Self::Helm => "helm",
            Self::Coredns => "coredns",
        }
    }

    fn package(self) -> String {
        match self {
            Self::Etcd => "go.etcd.io/etcd/server/v3".to_owned(),
            Self::Helm => "helm.sh/helm/v4/cmd/helm".to_owned(),
            Self::Coredns => "./coredns".to_owned(),
            _ => format!("k8s.io/kubernetes/cmd/{}", self.name()),
        }
    }

    /// The name that Go gives the program, from the path of its package.
    fn built_name(self) -> &'static str {
        if self == Self::Etcd { "server" } else { self.name() }
    }

    /// A hash of the inputs of the build: module, checksums, package and flags.
    fn fingerprint(self, flags: &[&str]) -> String {
        let module = MODULE.map(|(_, content)| content);
        files::fingerprint(module.into_iter().chain([self.package().as_str(), LDFLAGS]).chain(flags.iter().copied()))
    }
}

/// Where binaries come from.
#[derive(Debug, Clone)]
pub struct BinaryCache {
    /// The folder of built binaries.
    dir: PathBuf,
    /// A folder of ready binaries, which take precedence.
    assets: Option<PathBuf>,
    /// Whether those of conda-forge come next.
    takes_prebuilt: bool,
    /// Further flags of `go build`.
    flags: &'static [&'static str],
}

/// The paths of binaries.
#[derive(Debug, Clone)]
pub struct Binaries {
    paths: BTreeMap<Binary, PathBuf>,
}

impl Binaries {
    /// The path of `binary`, or its bare name (for lookup in `PATH`) if it was not requested.
    pub fn path(&self, binary: Binary) -> PathBuf {
        self.paths.get(&binary).cloned().unwrap_or_else(|| binary.name().into())
    }
}

impl BinaryCache {
    /// The user's cache: `$XDG_CACHE_HOME/peat/kube-<version>`, else under `~/.cache`. Binaries in
    /// `$KUBEBUILDER_ASSETS` take precedence, and then those of conda-forge, unless `$PEAT_KUBERNETES` is `compiled`.
    pub fn from_env() -> Result<Self> {
        let dir = cache_root()?.join(format!("kube-{KUBERNETES_VERSION}"));
        let takes_prebuilt = std::env::var_os("PEAT_KUBERNETES").is_none_or(|choice| choice != "compiled");
        Ok(Self { dir, assets: folder_in_env("KUBEBUILDER_ASSETS"), takes_prebuilt, flags: QUICK_BUILD })
    }

    /// The same cache without conda-forge, whose versions are older.
    pub(crate) fn compiled(self) -> Self {
        Self { takes_prebuilt: false, ..self }
    }

    /// The same cache, but the binaries in `folder` take precedence.
    pub(crate) fn with_assets(self, folder: PathBuf) -> Self {
        Self { assets: Some(folder), ..self }
    }

    /// A cache of binaries with all optimisations, as their makers release them, for benchmarks.
    #[must_use]
    pub fn optimised(self) -> Self {
        Self { dir: self.dir.join("optimised"), flags: &[], ..self.compiled() }
    }

    /// Returns the paths of `wanted`, after building the missing ones. On a cold machine this takes minutes, with
    /// progress on standard error. A lock serialises concurrent processes.
    pub async fn ensure(&self, wanted: &[Binary]) -> Result<Binaries> {
        let mut paths = BTreeMap::new();
        for &binary in wanted {
            paths.extend(self.find_ready(binary).await.map(|path| (binary, path)));
        }
        let rest: Vec<Binary> = wanted.iter().copied().filter(|binary| !paths.contains_key(binary)).collect();
        let missing = || rest.iter().copied().filter(|&binary| !self.is_built(binary)).collect::<Vec<_>>();
        if !missing().is_empty() {
            let _lock = self.lock().await?;
            // Another process may have built them meanwhile.
            let missing = missing();
            if !missing.is_empty() {
                self.build(&missing).await?;
            }
        }
        paths.extend(rest.iter().map(|&binary| (binary, self.dir.join(binary.name()))));
        Ok(Binaries { paths })
    }

    async fn find_ready(&self, binary: Binary) -> Option<PathBuf> {
        let within = |folder: &Path| Some(folder.join(binary.name())).filter(|path| path.is_file());
        match self.assets.as_deref().and_then(within) {
            None if self.takes_prebuilt => within(&prebuilt::folder().await?),
            found => found,
        }
    }

    fn is_built(&self, binary: Binary) -> bool {
        files::read(&self.fingerprint_path(binary)).is_ok_and(|built| built == binary.fingerprint(self.flags))
            && self.dir.join(binary.name()).is_file()
    }

    fn fingerprint_path(&self, binary: Binary) -> PathBuf {
        self.dir.join(format!(".{}.stamp", binary.name()))
    }

    async fn lock(&self) -> Result<std::fs::File> {
        files::create_dir(&self.dir)?;
        let path = self.dir.join(".lock");
        let file = files::open_lock(&path)?;
        if file.try_lock().is_ok() {
            return Ok(file);
        }
        report("waiting for another process that builds binaries");
        drop(file);
        files::lock(&path).await
    }

    async fn build(&self, binaries: &[Binary]) -> Result<()> {
        let source = self.dir.join("src");
        let built = self.dir.join("built");
        files::remove_tree(&source)?;
        files::create_dir(&source.join("coredns"))?;
        for (name, content) in MODULE {
            files::write(&source.join(name), content)?;
        }
        files::create_dir(&built)?;
        let names: Vec<&str> = binaries.iter().map(|binary| binary.name()).collect();
        let names = names.join(", ");
        report(format_args!("compiling {names}: minutes the first time"));
        go_build(binaries, self.flags, &source, &built).await.map_err(|error| {
            // `go` did not start.
            if error.is::<std::io::Error>() {
                return anyhow!(Unsupported(format!(
                    "build {names}: no Go toolchain: install Go 1.26 or newer and put `go` in PATH, or set \
                     KUBEBUILDER_ASSETS to a folder that contains them"
                )));
            }
            error.context(format!(
                "build {names} (the first build fetches module sources: check the network and GOPROXY)"
            ))
        })?;
        for &binary in binaries {
            let path = self.dir.join(binary.name());
            files::at("rename", &path, std::fs::rename(built.join(binary.built_name()), &path))?;
            files::write(&self.fingerprint_path(binary), binary.fingerprint(self.flags))?;
        }
        files::remove_tree(&built)
    }
}

/// Builds all `binaries` in one run, which compiles and links on every core, and reports its progress.
async fn go_build(binaries: &[Binary], flags: &[&str], source: &Path, target: &Path) -> Result<()> {
    let packages: Vec<String> = binaries.iter().map(|binary| binary.package()).collect();
    let go = |args: &[&str]| {
        let go = Run::new("go").args(args).dir(source).env("CGO_ENABLED", "0");
        // A surrounding workspace or the user's flags must not change the build.
        go.env("GOWORK", "off").env("GOFLAGS", "")
    };
    let listed = go(&["list", "-deps"]).args(&packages);
    let total = with_progress(listed, |lines| format!("fetched {lines} modules")).await?.lines().count();
    // With -v, go prints the name of each package that it compiles.
    let build = go(&["build", "-v", "-trimpath", "-buildvcs=false", "-ldflags", LDFLAGS, "-o"]).args([target]);
    // Compiler and linker are short-lived, so they can collect garbage less often.
    let build = build.args(flags).args(&packages).env("GOGC", "400").env("GOMEMLIMIT", "2GiB");
    with_progress(build, |lines| format!("compiled {lines} of {total} packages")).await.map(drop)
}

/// Runs a command, and reports regularly what `describe` makes of the number of lines on its standard error.
async fn with_progress(run: Run, describe: impl Fn(usize) -> String) -> Result<String> {
    let start = Instant::now();
    let lines = AtomicUsize::new(0);
    let mut output = pin!(run.output_with(|| {
        lines.fetch_add(1, Ordering::Relaxed);
    }));
    loop {
        match timeout(PROGRESS_INTERVAL, &mut output).await {
            Ok(output) => return output,
            Err(_) => {
                report(format_args!("{} in {} s", describe(lines.load(Ordering::Relaxed)), start.elapsed().as_secs()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn binary_in_assets_folder_is_not_built() {
        let assets = std::env::temp_dir().join(format!("peat-assets-{}", std::process::id()));
        files::create_dir(&assets).unwrap();
        files::write(&assets.join("etcd"), "").unwrap();
        let cache =
            BinaryCache { dir: assets.join("cache"), assets: Some(assets.clone()), takes_prebuilt: true, flags: &[] };
        let binaries = cache.ensure(&[Binary::Etcd]).await.unwrap();
        assert_eq!(binaries.path(Binary::Etcd), assets.join("etcd"));
        assert!(!assets.join("cache").exists(), "nothing is built");
        files::remove_tree(&assets).unwrap();
    }

    #[test]
    fn ldflags_contain_pinned_version() {
        assert!(LDFLAGS.contains(&format!("gitVersion=v{KUBERNETES_VERSION} ")));
        assert!(MODULE[0].1.contains(&format!("k8s.io/kubernetes v{KUBERNETES_VERSION}")));
    }
}
