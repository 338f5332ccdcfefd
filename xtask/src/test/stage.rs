//! The stages of `cargo xtask test`, and which test programs belong to each.

use std::fmt;

use clap::ValueEnum;

/// What runs first. The stages of a lane run one after the other, and the lanes side by side.
pub(crate) const PREPARATION: [&[Stage]; 3] =
    [&[Stage::Format, Stage::Imports, Stage::Policy, Stage::Scripts], &[Stage::Tools], &[Stage::Build]];

/// What runs then. The suites mostly wait, and the last lane takes the processor time that they leave.
pub(crate) const SUITES: [&[Stage]; 4] = [
    // One lane, because `LocalClusters` checks that clusters leave nothing behind on this machine.
    &[Stage::Pods, Stage::LocalClusters, Stage::ControlPlane],
    &[Stage::Nodes, Stage::Chart],
    &[Stage::Generated, Stage::Unit, Stage::Workloads],
    BACKGROUND,
];

/// Stages that only compute and measure no time. They run at the lowest priority.
pub(crate) const BACKGROUND: &[Stage] = &[Stage::Lints, Stage::Rustdoc, Stage::Documentation, Stage::Simulator];

/// Stages that run only with `--long`, or if `--only` names them.
pub(crate) const LONG: &[Stage] = &[Stage::Rustdoc, Stage::LocalClusters];

/// One stage, in the order of the summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Stage {
    /// rustfmt has nothing to change
    Format,
    /// sibling modules do not import each other in a circle
    Imports,
    /// licences, banned crates and lock files
    Policy,
    /// linters of Python, JavaScript, TypeScript, Go and shell; links of the manual
    Scripts,
    /// clippy, with warnings denied
    Lints,
    /// links in comments lead somewhere (long)
    Rustdoc,
    /// Debian packages, Kubernetes and the relay are installed
    Tools,
    /// every test program and binary compiles
    Build,
    /// generated files are up to date
    Generated,
    /// unit, property and golden tests
    Unit,
    /// examples in the documentation
    Documentation,
    /// the mesh protocol under loss, partitions and restarts
    Simulator,
    /// processes of node and agent without a cluster
    Nodes,
    /// containers, compose projects and virtual machines of the workload agent, by real daemons
    Workloads,
    /// reconciliation, admission and membership with a real API server
    ControlPlane,
    /// the chart: rendering, values and installation into a real API server
    Chart,
    /// clusters on this machine: side by side, through a reboot and a crash (long)
    LocalClusters,
    /// real pods on a real kubelet
    Pods,
}

/// The name on the command line, in the summary and of the log.
impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

impl Stage {
    /// What the stage shows when it passes.
    pub(crate) fn purpose(self) -> String {
        self.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }

    /// The stage of the test program `target`, by the prefix of its name.
    pub(crate) fn of(target: &str) -> Self {
        match target.split('_').next().unwrap_or_default() {
            "generated" => Self::Generated,
            "sim" => Self::Simulator,
            "mesh" | "api" => Self::Nodes,
            "runtimes" => Self::Workloads,
            "control" => Self::ControlPlane,
            "charts" => Self::Chart,
            "local" => Self::LocalClusters,
            "pods" => Self::Pods,
            _ => Self::Unit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_of_a_test_program_selects_its_stage() {
        assert_eq!(Stage::of("sim_partitions"), Stage::Simulator);
        assert_eq!(Stage::of("pods_kubectl"), Stage::Pods);
        assert_eq!(Stage::of("golden_injection"), Stage::Unit);
        assert_eq!(Stage::of("peat_crds"), Stage::Unit);
    }

    #[test]
    fn every_stage_is_in_one_lane() {
        let mut stages = [PREPARATION.concat(), SUITES.concat()].concat();
        stages.sort();
        assert_eq!(stages, Stage::value_variants());
    }

    #[test]
    fn stage_is_named_as_on_the_command_line() {
        assert_eq!(format!("{:<14}|", Stage::ControlPlane), "control-plane |");
        assert_eq!(Stage::Lints.purpose(), "clippy, with warnings denied");
    }
}
