//! The images of a project on the machine that sends it, as compose finds them there.

use super::model::Model;
use super::program::{BUILD, CONFIG, ComposeFile, Program};
use super::{internal, normalize};
use peat_agent_core::failure::Failure;
use peat_agent_core::spec::Compose;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

/// The variables by which compose reaches the user's Docker. Others must not fill the file, since the agent lacks them.
const SETTINGS: [&str; 8] = [
    "DOCKER_CERT_PATH",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_DEFAULT_PLATFORM",
    "DOCKER_HOST",
    "DOCKER_TLS_VERIFY",
    "SSH_AUTH_SOCK",
    "XDG_RUNTIME_DIR",
];

/// The image of a service.
#[derive(Debug)]
pub(crate) struct ServiceImage {
    pub(crate) name: String,
    /// Empty: any.
    pub(crate) platform: String,
}

/// The image of each service of the compose file at `path`. Builds those that have a `build`, and calls `on_build` before.
pub(crate) async fn service_images(
    spec: &Compose,
    path: &Path,
    on_build: impl FnOnce(&[&str]),
) -> Result<BTreeMap<String, ServiceImage>, Failure> {
    let settings = SETTINGS.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
    let program = Program::new(None, settings.collect());
    let path = normalize(path);
    let folder = path.parent().unwrap_or(&path);
    let paths = [path.clone()].into_iter().chain(spec.overrides.iter().map(|file| folder.join(file))).collect();
    let mut file = ComposeFile { spec, name: spec.project.clone(), paths, folder };
    let model = Model::parse(&program.run(&CONFIG, &file, &[]).await?)?;
    let image = |(name, service): (&String, &super::model::Service)| {
        let image = service.image.clone().unwrap_or_else(|| format!("{}-{name}", spec.project).to_lowercase());
        (name.clone(), ServiceImage { name: image, platform: service.platform.clone() })
    };
    let images: BTreeMap<_, _> = model.services.iter().map(image).collect();
    let built: Vec<_> =
        model.services.iter().filter(|(_, it)| it.build.is_some()).map(|(name, _)| name.as_str()).collect();
    if !built.is_empty() {
        // Versions of compose name an image differently.
        let names: BTreeMap<_, _> = built.iter().map(|name| (name, json!({ "image": images[*name].name }))).collect();
        let additions = tempfile::Builder::new().suffix(".json").tempfile().map_err(internal)?;
        std::fs::write(&additions, json!({ "services": names }).to_string()).map_err(internal)?;
        file.paths.push(additions.path().to_owned());
        on_build(&built);
        // The user watches the build, and standard output is for the orders.
        let mut build = program.command_for(&BUILD, &file, &built).await?;
        if !build.stdin(Stdio::null()).stdout(std::io::stderr()).status().await.map_err(internal)?.success() {
            return Err(internal("nothing was sent: the build has failed"));
        }
    }
    Ok(images)
}
