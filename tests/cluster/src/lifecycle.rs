//! Clusters that outlive this process: brought up, found again and taken down by name.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::binaries::{Binary, BinaryCache};
use crate::cluster::Cluster;
use crate::envtest::{self, EnvtestOptions};
use crate::files;
use crate::kind;
use crate::launcher::Launcher;
use crate::local;
use crate::process::ProcessId;
use crate::state::{ClusterRecord, Flavor, StateDir, default_root};

/// The default name of a cluster.
pub const DEFAULT_NAME: &str = "peat";
/// The default name of the cluster for suites with real pods.
const PODS_NAME: &str = "test";

/// The name of a cluster, whose state folder is under [`default_root`].
#[derive(Debug, Clone)]
pub struct ClusterId {
    name: String,
}

/// The state of a cluster, without a request to its API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// It does not exist.
    Down,
    /// It is incomplete: it crashed, or it is still starting. [`ClusterId::down`] removes it.
    Broken,
    /// Its processes run.
    Up {
        /// Its flavor.
        flavor: Flavor,
        /// The API server's URL.
        server: String,
    },
}

impl ClusterId {
    /// The cluster `name`.
    pub fn new(name: &str) -> Result<Self> {
        let fits = (1..=30).contains(&name.len()) && name.chars().all(is_label_character);
        if !fits || name.starts_with('-') || name.ends_with('-') || name == "run" || name.starts_with("run-") {
            bail!(
                "invalid cluster name {name:?}: it must be 1 to 30 lower-case letters, digits or '-', and not start or end \
                 with '-' (`run` and `run-…` are reserved)"
            );
        }
        Ok(Self { name: name.to_owned() })
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The path of its kubeconfig, which exists while the cluster is up.
    pub fn kubeconfig(&self) -> PathBuf {
        self.state().kubeconfig()
    }

    /// Brings the cluster up unless it is up already. It outlives this process until [`ClusterId::down`]. After a
    /// failure, its files stay for inspection until the next `up` or `down`.
    pub async fn up(&self, flavor: Flavor) -> Result<Cluster> {
        if flavor == Flavor::Local {
            local::require_root()?;
        }
        let _lock = self.lock().await?;
        let cache = BinaryCache::from_env()?;
        let state = self.state();
        match self.status()? {
            Status::Up { flavor: found, server } if found == flavor => return Ok(self.cluster(flavor, server, cache)),
            Status::Up { flavor: found, .. } => {
                let name = &self.name;
                bail!("{name} is up as {found}, not as {flavor}; take it down first or choose another name");
            }
            Status::Broken => self.remove().await?,
            Status::Down => {}
        }
        let server = match flavor {
            Flavor::Envtest => self.up_envtest(&cache, &state).await?,
            Flavor::Local => local::up(&cache, &state).await?,
            Flavor::Kind => kind::up(&state).await?,
        };
        state.write_record(&ClusterRecord { flavor, server: server.clone() })?;
        Ok(self.cluster(flavor, server, cache))
    }

    /// Returns the cluster if it is up.
    pub async fn attach(&self) -> Result<Option<Cluster>> {
        let _lock = self.lock().await?;
        match self.status()? {
            Status::Up { flavor, server } => Ok(Some(self.cluster(flavor, server, BinaryCache::from_env()?))),
            Status::Broken | Status::Down => Ok(None),
        }
    }

    /// Removes the cluster, also one that crashed. Succeeds if it does not exist.
    pub async fn down(&self) -> Result<()> {
        let _lock = self.lock().await?;
        self.remove().await?;
        files::remove(&self.lock_path())
    }

    /// Reports whether it is up, without a request to its API server.
    pub fn status(&self) -> Result<Status> {
        let state = self.state();
        let Some(ClusterRecord { flavor, server }) = state.read_record() else {
            return Ok(if state.path().exists() { Status::Broken } else { Status::Down });
        };
        let is_running = match flavor {
            Flavor::Envtest => detached_processes(&state)?.iter().all(|process| process.is_running()),
            Flavor::Local => local::is_running(&state),
            Flavor::Kind => !local::docker::has_ended(&state), // Docker supervises the containers.
        };
        Ok(if is_running { Status::Up { flavor, server } } else { Status::Broken })
    }

    /// The target of [`published_link`], relative to its folder.
    fn published_target(&self) -> PathBuf {
        Path::new(&self.name).join("kubeconfig")
    }

    fn state(&self) -> StateDir {
        StateDir::new(&default_root(), &self.name)
    }

    fn cluster(&self, flavor: Flavor, server: String, cache: BinaryCache) -> Cluster {
        Cluster::named(flavor, self.state(), server, cache)
    }

    async fn up_envtest(&self, cache: &BinaryCache, state: &StateDir) -> Result<String> {
        let binaries = cache.ensure(Binary::CONTROL_PLANE).await?;
        state.prepare()?;
        let mut launcher = Launcher::detached(state.pid_dir(), Vec::new());
        envtest::start(state, &binaries, &EnvtestOptions::default(), &mut launcher).await
    }

    async fn remove(&self) -> Result<()> {
        let state = self.state();
        kind::down(&state).await?;
        detached_processes(&state)?.iter().for_each(|process| process.kill());
        local::down(&state).await?;
        let link = published_link();
        if std::fs::read_link(&link).is_ok_and(|target| target == self.published_target()) {
            files::remove(&link)?;
        }
        Ok(())
    }

    /// Serialises `up` and `down` of a cluster.
    async fn lock(&self) -> Result<std::fs::File> {
        files::lock(&self.lock_path()).await
    }

    fn lock_path(&self) -> PathBuf {
        default_root().join(format!(".{}.lock", self.name))
    }
}

/// Whether a DNS label may have this character.
const fn is_label_character(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'
}

/// The cluster for suites with real pods, by `PEAT_CLUSTER`: `local` (the default), `kind`, or `kubeconfig` for the
/// user's own. The first two are brought up if necessary, under the name `PEAT_CLUSTER_NAME` (default `test`), and left
/// running.
pub async fn cluster_for_pods() -> Result<Cluster> {
    let choice = std::env::var("PEAT_CLUSTER").unwrap_or_default();
    let flavor = match choice.as_str() {
        "" | "local" => Flavor::Local,
        "kind" => Flavor::Kind,
        "kubeconfig" => return Cluster::from_user_kubeconfig(),
        _ => bail!("PEAT_CLUSTER is {choice:?}, and must be local, kind or kubeconfig"),
    };
    let name = std::env::var("PEAT_CLUSTER_NAME").unwrap_or_else(|_| PODS_NAME.to_owned());
    ClusterId::new(&name)?.up(flavor).await
}

fn detached_processes(state: &StateDir) -> Result<Vec<ProcessId>> {
    let dir = state.pid_dir();
    Ok(files::entries(&dir)?.iter().filter_map(|name| ProcessId::from_pid_file(&dir.join(name))).collect())
}

/// The symbolic link that [`publish_kubeconfig`] creates.
fn published_link() -> PathBuf {
    default_root().join("kubeconfig")
}

/// Links `<root>/kubeconfig` to the kubeconfig of `cluster` until the cluster is taken down.
pub fn publish_kubeconfig(cluster: &ClusterId) -> Result<PathBuf> {
    let link = published_link();
    files::remove(&link)?;
    files::at("link", &link, std::os::unix::fs::symlink(cluster.published_target(), &link))?;
    Ok(link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected() {
        for wrong in ["", "-a", "a-", "A", "a/b", "run-1", "..", &"a".repeat(31)] {
            assert!(ClusterId::new(wrong).is_err(), "{wrong}");
        }
        assert!(ClusterId::new("peat-2").is_ok());
    }
}
