//! Divides the targets of an order into stages.

use super::args::StageSize;
use peat_agent_core::command::is_group;

/// The target of one order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    /// As in the order.
    pub(super) name: String,
    /// The agents whose results are expected.
    pub(super) agents: Vec<String>,
}

/// One target without stages stays as it is, so that it also reaches agents that join later. Otherwise each agent gets an
/// order of its own, and only one, even if several targets select it. `known`: the agents that a target selects.
pub(super) fn stages(targets: &[String], sizes: &[StageSize], known: impl Fn(&str) -> Vec<String>) -> Vec<Vec<Target>> {
    let agents = |target: &String| agents_of(target, &known);
    if let ([target], []) = (targets, sizes) {
        return vec![vec![Target { name: target.clone(), agents: agents(target) }]];
    }
    let mut seen = std::collections::BTreeSet::new();
    let all: Vec<_> = targets.iter().flat_map(agents).filter(|agent| seen.insert(agent.clone())).collect();
    let sizes = sizes.iter().map(|size| match *size {
        StageSize::Machines(count) => count,
        StageSize::Percent(percent) => (seen.len() * percent).div_ceil(100),
    });
    let mut rest = all.into_iter().map(|agent| Target { name: agent.clone(), agents: vec![agent] });
    let stages = sizes.chain([usize::MAX]).map(|size| rest.by_ref().take(size).collect::<Vec<_>>());
    stages.filter(|stage| !stage.is_empty()).collect()
}

/// A group stands for its known agents. Any other target is the name of one agent.
fn agents_of(target: &str, known: impl Fn(&str) -> Vec<String>) -> Vec<String> {
    if is_group(target) { known(target) } else { vec![target.to_owned()] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StageSize::{Machines, Percent};

    #[test]
    fn each_agent_is_in_one_stage_in_the_sequence_of_the_targets() {
        let names = |targets: &str, sizes: &[StageSize]| {
            let targets: Vec<_> = targets.split(' ').map(str::to_owned).collect();
            let stages = stages(&targets, sizes, |_| ["a", "b", "c", "d"].map(str::to_owned).into());
            Vec::from_iter(stages.into_iter().map(|stage| String::from_iter(stage.into_iter().map(|it| it.name))))
        };
        assert_eq!(names("*", &[]), ["*"]);
        assert_eq!(names("c x *", &[]), ["cxabd"]);
        assert_eq!(names("c *", &[Machines(1), Percent(30)]), ["c", "ab", "d"]);
        assert_eq!(names("*", &[Machines(9), Percent(100)]), ["abcd"]);
    }
}
