//! Each field of a manifest gets other values. `deploy` refuses one by its name, or does what its dry run has said, and
//! an undo restores the earlier spec.
//!
//! A new field of the protos fails here until `fields.yaml` has it.

use super::deployments::machine;
use super::machine::Machine;
use buffa_descriptor::{DescriptorPool, FieldKind, MessageDescriptor, SingularKind};
use peat_agent_core::spec::{Kind, Spec};
use peat_proto::agent::DESCRIPTOR_SET;
use peat_test_kit::fleet::pair;
use peat_test_kit::headquarters::Headquarters;
use peat_test_kit::wait_for;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `--with-images` sets these two, which `runtimes/with_images.rs` tests. A `system` needs the systemd of `unattended`.
const TESTED_ELSEWHERE: [&str; 3] = ["compose.images", "compose.files.mesh_file", "system"];

/// The value of `${machine.port}`.
const PORT: &str = "/dev/ttyS1";

/// The specs of `fields.yaml`.
pub(super) fn examples() -> Vec<Value> {
    serde_yaml::from_str(include_str!("fields.yaml")).unwrap()
}

/// The names of all fields below a message that are no messages themselves, such as `container.ports.count`.
fn field_names(protos: &DescriptorPool, message: &MessageDescriptor, prefix: &str) -> Vec<String> {
    let mut names = Vec::new();
    for field in message.fields() {
        let name = format!("{prefix}{}", field.name());
        let (FieldKind::Singular(kind) | FieldKind::List(kind) | FieldKind::Map { value: kind, .. }) = field.kind();
        match kind {
            _ if TESTED_ELSEWHERE.contains(&name.as_str()) => {}
            SingularKind::Message(index) => {
                names.extend(field_names(protos, protos.message(index), &format!("{name}.")))
            }
            SingularKind::Scalar(_) | SingularKind::Enum(_) => names.push(name),
        }
    }
    names
}

/// The JSON pointers of all single values.
fn leaves(value: &Value, pointer: &str) -> Vec<String> {
    match value {
        Value::Object(fields) => fields.iter().flat_map(|(key, it)| leaves(it, &format!("{pointer}/{key}"))).collect(),
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(index, it)| leaves(it, &format!("{pointer}/{index}"))).collect()
        }
        _ => vec![pointer.to_owned()],
    }
}

/// Whether a pointer leads to a field. It also has the indexes of lists and the keys of maps.
fn leads_to(pointer: &str, name: &str) -> bool {
    let mut parts = pointer.split('/');
    let is_of_field = pointer.split('/').nth(2) == name.split('.').nth(1);
    is_of_field && name.split('.').all(|wanted| parts.any(|part| part == wanted))
}

/// Other values for one: none, an empty one, a valid neighbour, a near miss, and a variable.
fn variants(value: &Value) -> Vec<Value> {
    match value {
        Value::Bool(value) => vec![Value::Null, json!(!value), json!("maybe")],
        Value::Number(number) => {
            let next = number.as_i64().unwrap() + 1;
            vec![Value::Null, json!(0), json!(next), json!(-2), json!("${machine.port}")]
        }
        _ => {
            let text = value.as_str().unwrap();
            vec![Value::Null, json!(""), json!(format!("{text}2")), json!(format!(" {text}")), json!("${machine.port}")]
        }
    }
}

/// Whether an error names the field at a pointer, or one whose value depends on other fields.
fn names_field(error: &str, pointer: &str) -> bool {
    let dependent = ["health_check", "overrides", "overwrite", "network_options", "memory_swap_bytes"];
    pointer.split('/').nth(2).into_iter().chain(dependent).any(|name| error.contains(name))
}

struct Fleet {
    headquarters: Headquarters,
    aurora: Machine,
    /// How many cases were refused, have changed nothing, and were deployed and undone.
    counts: [usize; 3],
}

impl Fleet {
    async fn deploy(&self, spec: &Value, flags: &str) -> Result<String, String> {
        let mut manifest = spec.clone();
        manifest["id"] = "web".into();
        self.headquarters.deploy(&manifest, &format!("--to=aurora --soak=0s {flags}")).await
    }

    async fn wait_for_spec(&self, case: &str, is_expected: impl Fn(&Spec) -> bool) -> Spec {
        wait_for(case, async || self.aurora.spec("web").filter(&is_expected).ok_or("it runs another spec")).await
    }

    /// `before`: the spec that runs.
    async fn try_case(&mut self, changed: &Value, pointer: &str, before: &Spec) {
        let case = format!("{pointer} = {}", changed.pointer(pointer).unwrap());
        let plan = match self.deploy(changed, "--dry-run").await {
            Ok(plan) => plan,
            Err(refusal) => {
                assert!(names_field(&refusal, pointer), "{case}: {refusal}");
                assert!(self.deploy(changed, "").await.is_err(), "only the dry run refuses {case}");
                self.counts[0] += 1;
                return;
            }
        };
        let said = match self.deploy(changed, "--wait --timeout=1m").await {
            Ok(said) => said,
            // Only the machine has the whole spec with its value. It names the field, and keeps what runs.
            Err(halt) => {
                assert!(case.contains("${machine.port}"), "{case}: {halt}");
                assert!(halt.contains("is halted") && names_field(&halt, pointer), "{case}: {halt}");
                assert_eq!(self.aurora.spec("web").as_ref(), Some(before), "{case}");
                self.headquarters.run("rollout undo web --wait --timeout=1m").await.unwrap();
                self.counts[0] += 1;
                return;
            }
        };
        if plan.contains("no machine would change") {
            assert_eq!(self.aurora.spec("web").as_ref(), Some(before), "{case}: {said}");
            self.counts[1] += 1;
            return;
        }
        assert!(plan.contains("aurora web update"), "{case}: {plan}");
        let after = self.wait_for_spec(&case, |spec| spec != before).await;
        assert!(!json!(after).to_string().contains("${machine."), "{case}: {after:?}");
        self.headquarters.run("rollout undo web --wait --timeout=1m").await.unwrap();
        self.wait_for_spec(&case, |spec| spec == before).await;
        self.counts[2] += 1;
    }
}

/// Tries about one in `every` cases of an example, and returns the counts of their outcomes.
async fn vary(example: Value, every: u32) -> [usize; 3] {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let mut aurora = machine("aurora", &edge, &headquarters);
    aurora.enable(Kind::ALL.into_iter().find(|kind| example.get(kind.name()).is_some()).unwrap()).await;
    headquarters.sees("fleet", "aurora").await;
    headquarters.run(&format!("machine set aurora port={PORT}")).await.unwrap();
    let mut fleet = Fleet { headquarters, aurora, counts: [0; 3] };
    fleet.deploy(&example, "--wait --timeout=1m").await.unwrap();
    let before = fleet.wait_for_spec("the example", |_| true).await;

    let mut random = SmallRng::seed_from_u64(0);
    for pointer in leaves(&example, "") {
        for value in variants(example.pointer(&pointer).unwrap()) {
            if random.random_ratio(1, every) {
                let mut changed = example.clone();
                *changed.pointer_mut(&pointer).unwrap() = value;
                fleet.try_case(&changed, &pointer, &before).await;
            }
        }
    }
    fleet.counts
}

async fn vary_all(every: u32) {
    let all = futures::future::join_all(examples().into_iter().map(|example| vary(example, every))).await;
    let [refused, same, undone] = [0, 1, 2].map(|outcome| all.iter().map(|counts| counts[outcome]).sum::<usize>());
    println!("{refused} refused, {same} without a change, {undone} deployed and undone");
    assert!(refused > 0 && undone > 0);
}

#[test]
fn examples_have_every_field() {
    let protos = DescriptorPool::decode(DESCRIPTOR_SET).unwrap();
    let names = field_names(&protos, protos.message_by_name("persys.agent.v1.WorkloadSpec").unwrap(), "");
    let pointers: BTreeSet<_> = examples().iter().flat_map(|example| leaves(example, "")).collect();
    let missing: Vec<_> = names.iter().filter(|name| !pointers.iter().any(|pointer| leads_to(pointer, name))).collect();
    assert!(missing.is_empty(), "fields.yaml lacks {missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn some_values_of_fields_are_refused_or_can_be_undone() {
    vary_all(20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn all_values_of_fields_are_refused_or_can_be_undone() {
    vary_all(1).await;
}
