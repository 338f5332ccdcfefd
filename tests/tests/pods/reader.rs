//! A reader of the guides: a shell in an empty directory, with the tools for one cluster.

use std::process::Command;

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_test_kit::shell::{Shell, Step};
use peat_test_kit::{program, wait_for};
use peat_tests::e2e::{node_image, split_tag};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) struct Reader {
    pub(crate) shell: Shell,
    /// The shell's first directory.
    pub(crate) home: TempDir,
}

impl Reader {
    pub(crate) async fn of(cluster: &Cluster) -> Result<Self> {
        let tools = BinaryCache::from_env()?.ensure(&[Binary::Kubectl, Binary::Helm]).await?;
        let home = tempfile::tempdir()?;
        let mut bash = Command::new("bash");
        bash.args(["-o", "pipefail"]).current_dir(&home);
        // Helm must not use the repositories of the user.
        for variable in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"] {
            bash.env(variable, home.path().join(".helm"));
        }
        let mut shell = Shell::start(bash.env("KUBECONFIG", cluster.kubeconfig()));
        for binary in [tools.path(Binary::Kubectl), tools.path(Binary::Helm), program("kubectl-peat")] {
            shell.run(&format!("PATH={}:$PATH", binary.with_file_name("").display()));
        }
        shell.run("trap 'kill $(jobs -p) 2> /dev/null' EXIT");
        Ok(Self { shell, home })
    }

    /// Runs a command, and logs it with its output. Panics if it fails.
    pub(crate) fn run(&mut self, command: &str) -> String {
        eprintln!("$ {command}");
        let output = self.shell.run(command);
        eprint!("{output}");
        output
    }

    /// Repeats a command until it succeeds.
    pub(crate) async fn until(&mut self, command: &str) -> String {
        eprintln!("$ {command}");
        let output = wait_for(command, async || self.shell.try_run(command)).await;
        eprint!("{output}");
        output
    }

    pub(crate) async fn follow(&mut self, steps: &[Step]) {
        for step in steps {
            self.shell.follow(step).await;
        }
    }

    pub(crate) fn save(&self, path: &str, content: &str) -> Result<()> {
        Ok(std::fs::write(self.home.path().join(path), content)?)
    }

    /// Copies the chart `name` into the directory, and packages it as a release does: its defaults name the `images`.
    /// Each image comes with the JSON pointer to its values.
    pub(crate) fn package(&mut self, name: &str, images: &[(&str, &str)]) -> Result<()> {
        self.run(&format!("cp -rL {}/../charts/{name} .", env!("CARGO_MANIFEST_DIR")));
        let file = self.home.path().join(name).join("values.yaml");
        let mut values: Value = serde_yaml::from_str(&std::fs::read_to_string(&file)?)?;
        for (pointer, image) in images {
            let (repository, tag) = split_tag(image)?;
            let fields = values.pointer_mut(pointer).with_context(|| format!("{name} has no {pointer}"))?;
            fields["repository"] = json!(repository);
            fields["tag"] = json!(tag);
        }
        std::fs::write(file, values.to_string())?;
        self.run(&format!("helm package {name}"));
        Ok(())
    }

    pub(crate) fn package_node_chart(&mut self) -> Result<()> {
        self.package("peat-node", &[("/image", &node_image())])
    }
}
