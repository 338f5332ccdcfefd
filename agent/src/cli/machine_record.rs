//! `peat-agent machine set`, `delete` and `get`.

use super::deployment_args::{ConsentArgs, MachineCommand, SetArgs};
use super::headquarters::Headquarters;
use super::output::{one_line, print, table, warn};
use super::{CommandError, mesh_args, preview};
use crate::clock::now;
use peat_agent_core::command::Command;
use peat_agent_core::fleet::machine_record::{Entry, MachineRecord, NAME, RECORD, is_key};
use peat_agent_core::fleet::preview::of_record;
use peat_agent_core::fleet::report::Heartbeat;
use peat_agent_core::fleet::view::{Machine, View};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};

/// Most bytes of all values of a machine. Its link carries them with each change.
const MAX_BYTES: usize = 256 << 10;

type Values = BTreeMap<String, String>;

pub(super) async fn run(command: MachineCommand) -> Result<(), CommandError> {
    match command {
        MachineCommand::Set(args) => set(args).await,
        MachineCommand::Delete { name, allow_removal, consent, signer } => {
            delete(&Headquarters::open(&signer)?, &name, allow_removal, consent).await
        }
        MachineCommand::Get { name, signer } => get(&Headquarters::open(&signer)?, name.as_deref()).await,
    }
}

fn values_of(headquarters: &Headquarters, name: &str, machine: &Machine) -> Result<Values, CommandError> {
    let Some(document) = &machine.record_document else { return Ok(Values::new()) };
    let values = headquarters.signers()?.spec(document).ok().and_then(|values| serde_json::from_value(values).ok());
    let advice = format!("this key cannot read the values of {name}: run `machine set {name}` with a key that can");
    values.ok_or(CommandError::Failed(advice))
}

async fn set(args: SetArgs) -> Result<(), CommandError> {
    let headquarters = Headquarters::open(&args.signer)?;
    let view = headquarters.read_for_change().await?;
    let name = &args.name;
    let unknown = Machine::default();
    let machine = view.machines.get(name).unwrap_or(&unknown);
    let mut values = values_of(&headquarters, name, machine)?;
    let mut record = MachineRecord { generation: next_generation(machine), ..machine.record.clone() };
    change_values(&args, &mut record, &mut values)?;
    change_labels(&args.label, &mut record)?;
    match args.window.as_deref().map(str::trim) {
        None => {}
        Some("none") => record.window.clear(),
        Some(window) if peat_waves::window::is_open(window, 0).is_some() => window.clone_into(&mut record.window),
        Some(_) => {
            return Err(CommandError::usage("--window: write `01:00-03:00`, `Mon-Fri,Sun 22:00-02:00`, or `none`"));
        }
    }
    check_effect(name, args.allow_removal, &view, machine, &record)?;
    preview::confirm(&of_record(&view, &headquarters.trust()?, name, &record, now()), args.consent.yes)?;

    let mut payload = json!(record);
    payload["spec"] = json!(values);
    let read = machine.record_document.as_ref().map(Command::generation);
    headquarters.replace(Command::desired(format!("{name}:{RECORD}"), &payload), read, args.replace).await?;
    print(headquarters.format, &json!({ "name": name }), |_| format!("stored the record of {name}"))
}

/// Stores an empty record, because a machine keeps its copy if the document is missing.
async fn delete(
    headquarters: &Headquarters,
    name: &str,
    allows_removal: bool,
    consent: ConsentArgs,
) -> Result<(), CommandError> {
    let view = headquarters.read_for_change().await?;
    let machine = view.machines.get(name).filter(|machine| !machine.record.is_empty());
    let machine = machine.ok_or_else(|| CommandError::Failed(format!("{name} has no record")))?;
    let record = MachineRecord { generation: next_generation(machine), ..MachineRecord::default() };
    if machine.heartbeat.is_some() {
        check_effect(name, allows_removal, &view, machine, &record)?;
    }
    preview::confirm(&of_record(&view, &headquarters.trust()?, name, &record, now()), consent.yes)?;
    let mut payload = json!(record);
    payload["spec"] = json!({});
    let read = machine.record_document.as_ref().map(Command::generation);
    headquarters.replace(Command::desired(format!("{name}:{RECORD}"), &payload), read, false).await?;
    print(headquarters.format, &json!({ "name": name }), |_| format!("deleted the record of {name}"))
}

fn next_generation(machine: &Machine) -> u64 {
    now().0.max(machine.record.generation.saturating_add(1))
}

fn change_values(args: &SetArgs, record: &mut MachineRecord, values: &mut Values) -> Result<(), CommandError> {
    let mut given = BTreeSet::new();
    let plain = args.values.iter().map(|text| (text, false));
    for (text, is_secret) in plain.chain(args.secret.iter().map(|text| (text, true))) {
        if let Some(key) = text.strip_suffix('-').filter(|key| is_key(key) && !is_secret) {
            record.values.remove(key);
            values.remove(key).ok_or_else(|| CommandError::Failed(format!("{} has no value {key}", args.name)))?;
            continue;
        }
        // The text may be a secret in the wrong place, so the errors do not show it.
        let Some((key, value)) = text.split_once('=').filter(|(key, _)| is_key(key) && *key != NAME) else {
            let form = if is_secret { "--secret: write KEY=FILE" } else { "write KEY=VALUE, or KEY- to remove one" };
            return Err(CommandError::Usage(format!(
                "{form}. A key has letters, digits, '_', '-' and '.', and is not `{NAME}`"
            )));
        };
        if !given.insert(key) {
            return Err(CommandError::Usage(format!("the key {key} is given twice")));
        }
        let read = || {
            read_secret(value).map_err(|error| CommandError::Usage(format!("--secret {key}: read its file: {error}")))
        };
        let value = if is_secret { read()? } else { value.to_owned() };
        // An equal value restarts nothing.
        let kept = if values.get(key) == Some(&value) { record.values.get(key) } else { None };
        let generation = kept.map_or(record.generation, |entry| entry.generation);
        record.values.insert(key.to_owned(), Entry { generation, is_secret });
        values.insert(key.to_owned(), value);
    }
    if values.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_BYTES {
        return Err(CommandError::Usage(format!("the values of a machine may have {} KiB together", MAX_BYTES >> 10)));
    }
    Ok(())
}

/// A file of one line counts without its end, which editors and `echo` add.
fn read_secret(path: &str) -> io::Result<String> {
    let input: Box<dyn Read> = if path == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let text = peat_files::text::read(input.take(4 * MAX_BYTES as u64))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(io::Error::other("it is empty")),
        line if !line.contains('\n') => Ok(line.to_owned()),
        _ => Ok(text),
    }
}

fn change_labels(labels: &[String], record: &mut MachineRecord) -> Result<(), CommandError> {
    for text in labels {
        if let Some(name) = text.strip_suffix('-').filter(|name| !name.contains('=')) {
            let missing = || CommandError::Failed(format!("--label: the record has no label {name:?}"));
            record.labels.remove(name).ok_or_else(missing)?;
        } else {
            let (name, value) =
                mesh_args::label(text).map_err(|reason| CommandError::Usage(format!("--label: {reason}")))?;
            record.labels.insert(name, value);
        }
    }
    Ok(())
}

/// Refuses a record that the machine would ignore, or that would take a workload from it unasked.
fn check_effect(
    name: &str,
    allows_removal: bool,
    view: &View,
    machine: &Machine,
    record: &MachineRecord,
) -> Result<(), CommandError> {
    let Some(heartbeat) = &machine.heartbeat else {
        warn(format_args!("the node knows no machine {name} yet; `peat-agent fleet` lists them"));
        return Ok(());
    };
    if heartbeat.run_id.is_empty() && !(record.labels.is_empty() && record.window.is_empty()) {
        return Err(CommandError::Failed(format!("the agent of {name} is too old for labels and windows: upgrade it")));
    }
    let [before, after] = [&machine.record, record].map(|record| machine.labels_with(record));
    for (deployment, it) in view.deployments.iter().filter(|(_, it)| it.selects(name, &before)) {
        let mut of_workload = view.deployments.values().filter(|other| other.workload == it.workload);
        if !of_workload.any(|other| other.selects(name, &after)) && !allows_removal {
            return Err(CommandError::Usage(format!(
                "with these labels, {name} leaves the deployment {deployment}: add --allow-removal"
            )));
        }
        let variable_problem = |record: &MachineRecord| record.variable_problem(name, it.revision()?);
        if variable_problem(&machine.record).is_none()
            && it.selects(name, &after)
            && let Some(problem) = variable_problem(record)
        {
            return Err(CommandError::Usage(format!(
                "with this, {name} cannot run {deployment}, because it {problem}"
            )));
        }
    }
    Ok(())
}

async fn get(headquarters: &Headquarters, only: Option<&str>) -> Result<(), CommandError> {
    let view = headquarters.read().await?;
    let mut records = Vec::new();
    let mut rows = Vec::new();
    for (name, machine) in &view.machines {
        if machine.record.is_empty() || only.is_some_and(|only| only != name) {
            continue;
        }
        let MachineRecord { labels, window, values: entries, .. } = &machine.record;
        let lacks_labels = |it: &Heartbeat| labels.iter().any(|(key, value)| it.labels.get(key) != Some(value));
        if machine.heartbeat.as_ref().is_some_and(lacks_labels) {
            warn(format_args!("{name} does not have these labels yet: it is offline, or does not trust their signer"));
        }
        let mut values = values_of(headquarters, name, machine).inspect_err(|error| warn(error)).unwrap_or_default();
        let secrets: Vec<_> =
            entries.iter().filter(|(_, entry)| entry.is_secret).map(|(key, _)| key.as_str()).collect();
        values.retain(|key, _| !secrets.contains(&key.as_str()));
        let pairs = |map: &Values| Vec::from_iter(map.iter().map(|(key, value)| format!("{key}={value}"))).join(",");
        let cells = [name.clone(), pairs(labels), window.clone(), pairs(&values), secrets.join(",")];
        rows.push(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) }));
        records.push(json!({ "name": name, "labels": labels, "window": window, "values": values, "secrets": secrets }));
    }
    if rows.is_empty()
        && let Some(name) = only
    {
        return Err(CommandError::Failed(format!("{name} has no record; `peat-agent machine set` creates one")));
    }
    print(headquarters.format, &json!({ "machines": records }), |_| {
        table(["MACHINE", "LABELS", "WINDOW", "VALUES", "SECRETS"], &rows)
    })
}
