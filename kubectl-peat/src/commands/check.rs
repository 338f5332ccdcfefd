//! `kubectl peat check`.

use jiff::Timestamp;

use crate::cli::Format;
use crate::cluster::Cluster;
use crate::error::{EXIT_NO, Error};
use crate::findings::{
    Finding, Verdict, document_formats, find, find_for_production, hubs_without_issuers, suspended_sites,
    unconfirmed_writes,
};
use crate::objects::{Objects, has_sidecar, is_live, kind_names};
use crate::output::{self, plural};

/// Objects that a finding names in text.
const MAX_NAMED: usize = 3;

/// Returns the exit code.
pub(super) async fn run(cluster: &Cluster, format: Format, is_production: bool) -> Result<u8, Error> {
    let objects = cluster.objects().await?;
    if let Some(namespace) = &objects.scope
        && objects.is_known("namespaces")
        && !objects.namespaces.iter().any(|found| found.metadata.name.as_ref() == Some(namespace))
    {
        return Err(Error::NoNamespace(namespace.clone()));
    }
    let mut findings = find(&objects, Timestamp::now());
    if is_production {
        findings.extend(find_for_production(&objects));
        for line in hubs_without_issuers(&objects) {
            output::note(&line);
        }
    }
    let missing = objects.unreadable_in_scope();
    if findings.is_empty() && !missing.is_empty() {
        return Err(Error::Forbidden { kinds: kind_names(missing), namespace: objects.scope });
    }
    if !objects.unreadable.is_empty() {
        let kinds = kind_names(objects.unreadable.iter().copied().collect());
        output::note(&format!(
            "kubectl peat: not checked, because you may not list them in the whole cluster: {kinds}"
        ));
    }
    output::print(format, &findings, || text(&findings, &objects))?;
    Ok(if findings.is_empty() { 0 } else { EXIT_NO })
}

/// The findings for people, with a summary.
pub(super) fn text(findings: &[Finding], objects: &Objects) -> String {
    let mut text = String::new();
    // Remarks are printed like findings, and not counted.
    let remarks = document_formats(objects);
    for Finding { reason, objects, problem, hint, docs } in findings.iter().chain(&remarks) {
        let mut names: Vec<String> = objects.iter().take(MAX_NAMED).map(ToString::to_string).collect();
        if objects.len() > MAX_NAMED {
            names.push(format!("{} more", objects.len() - MAX_NAMED));
        }
        text += &format!("{}: {problem}\n  {hint}\n  {reason}, see {docs}\n\n", names.join(", "));
    }
    let unconfirmed = unconfirmed_writes(objects, Timestamp::now());
    let suspended = suspended_sites(objects);
    for line in unconfirmed.iter().chain(&suspended) {
        text += &format!("{line}\n\n");
    }
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata)).count();
    let pods = objects.pods.iter().filter(|pod| is_live(pod) && has_sidecar(&pod.metadata)).count();
    let looked_at = format!("{} and {}", plural(meshes, "mesh"), plural(pods, "pod"));
    text + &match Verdict::of(findings, objects, Timestamp::now()) {
        verdict @ Verdict::Findings(_) => format!("{verdict} in {looked_at} with a sidecar"),
        verdict => format!("{verdict}: {looked_at} with a sidecar"),
    }
}
