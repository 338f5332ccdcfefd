//! The stages of `cargo xtask test`, and which test programs belong to each.

use std::fmt;

use clap::ValueEnum;

/// Stages that run one after the other.
type Lane = &'static [Stage];

/// The phases of a run. The lanes of a phase run side by side.
pub(crate) const PHASES: [&[Lane]; 3] = [
    // Tests do not run beside the compiler, which would make them miss their deadlines.
    &[
        &[Stage::Format, Stage::Imports, Stage::Statements, Stage::Policy, Stage::Scripts],
        &[Stage::Tools],
        &[Stage::Build],
    ],
    &[
        &[Stage::Pods],
        // An idle API server costs processor time too. Beside the many tests of nodes, it would run for the whole phase.
        &[Stage::ControlPlane, Stage::Nodes],
        &[Stage::Workloads],
        // The unit tests come last, because they keep the cores busy while the last tests of other stages wait.
        &[Stage::Generated, Stage::Chart, Stage::Unit],
        // One lane, because cargo would wait for its own lock.
        &[Stage::Lints, Stage::Rustdoc, Stage::Documentation],
        &[Stage::Simulator],
    ],
    // Alone, because it checks that clusters leave nothing behind on this machine.
    &[&[Stage::LocalClusters]],
];

/// One stage, in the order of the summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Stage {
    /// rustfmt has nothing to change
    Format,
    /// sibling modules do not import each other in a circle
    Imports,
    /// each statement of a source has one step
    Statements,
    /// licences, banned crates and lock files
    Policy,
    /// linters of Python, JavaScript, TypeScript, Go and shell; links of the manual
    Scripts,
    /// clippy, with warnings denied
    Lints,
    /// links in comments lead somewhere (long)
    Rustdoc,
    /// Debian packages, Kubernetes and other tools are installed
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

    /// Whether it runs only with `--long`, or if `--only` names it.
    pub(crate) fn is_long(self) -> bool {
        matches!(self, Self::Rustdoc | Self::LocalClusters)
    }

    /// Whether it only computes, and measures no time. It then runs at the lowest priority.
    pub(crate) fn is_background(self) -> bool {
        matches!(self, Self::Lints | Self::Rustdoc | Self::Documentation | Self::Simulator)
    }

    /// Whether it runs test programs, and not one command.
    pub(crate) fn has_tests(self) -> bool {
        self.parallel_tests(1) > 0
    }

    /// How many of its tests may run at a time.
    pub(crate) fn parallel_tests(self, cores: usize) -> usize {
        match self {
            // These mostly wait for timers of the nodes.
            Self::Nodes => 3 * cores,
            // These wait too, but start daemons, virtual machines or pods.
            Self::Workloads | Self::ControlPlane | Self::Pods => cores + 1,
            Self::Generated | Self::Unit | Self::Simulator | Self::Chart => cores,
            Self::LocalClusters => 1,
            Self::Format
            | Self::Imports
            | Self::Statements
            | Self::Policy
            | Self::Scripts
            | Self::Lints
            | Self::Rustdoc
            | Self::Tools
            | Self::Build
            | Self::Documentation => 0,
        }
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
        let mut stages = PHASES.concat().concat();
        stages.sort();
        assert_eq!(stages, Stage::value_variants());
    }

    #[test]
    fn stage_is_named_as_on_the_command_line() {
        assert_eq!(format!("{:<14}|", Stage::ControlPlane), "control-plane |");
        assert_eq!(Stage::Lints.purpose(), "clippy, with warnings denied");
    }
}
