#![allow(clippy::unwrap_in_result, reason = "a test")]

use super::*;
use std::fs;
use std::os::unix::fs::symlink;

/// Completes a spec in a folder with these files. `NAME->TARGET` is a link, and `NAME=TEXT` has a content.
fn completed(yaml: &str, files: &[&str]) -> Result<(ComposeSpec, Findings), String> {
    let outer = tempfile::tempdir().unwrap();
    let folder = outer.path().join("project");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("compose.yaml"), yaml).unwrap();
    for file in files {
        let (name, content) = file.split_once("->").or_else(|| file.split_once('=')).unwrap_or((file, ""));
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        if file.contains("->") { symlink(content, path) } else { fs::write(path, content) }.unwrap();
    }
    let mut spec = ComposeSpec::default();
    let findings = complete(&mut spec, &folder.join("compose.yaml"), yaml, None).map_err(|error| error.to_string())?;
    Ok((spec, findings))
}

fn service(keys: &str) -> String {
    format!("services: {{app: {{{keys}}}}}")
}

#[test]
fn what_a_project_refers_to_is_sent_and_nothing_else() {
    for (yaml, files, expected) in [
        (
            service("volumes: ['./a:/a:ro', './new:/b', 'named:/c', /d, '/etc:/e', '~/f:/f', '$HOME/g:/g']"),
            &["a/b", "named"][..],
            "a a/b",
        ),
        (service("volumes: [{type: bind, source: a, target: /a}, {type: volume, source: b}]"), &["a", "b"], "a"),
        (service("volumes: ['${DIR:-./b}/c:/a']"), &[".env=DIR=./a", "a/c", "b/c"], ".env a/c"),
        (service("volumes: ['.:/app']"), &["a", "b->a"], ". a b other"),
        (
            service("env_file: a, label_file: [b], security_opt: ['seccomp=c', 'seccomp:unconfined']"),
            &["a", "b", "c"],
            "a b c",
        ),
        (service("env_file: [{path: a}, {path: b, required: false}]"), &["a"], "a"),
        (service("profiles: [debug], env_file: a, build: b"), &[], ""),
        (
            service("build: a"),
            &["a/.dockerignore=*\n!b/c\n!d\n**/*.log", "a/Dockerfile", "a/b/c", "a/b/x", "a/d/e.log"],
            "a a/.dockerignore a/Dockerfile a/b/c a/d",
        ),
        (
            service("build: {context: a, dockerfile: ../b, additional_contexts: [c=c, 'd=service:d']}"),
            &["a/x", "b", "c/x"],
            "a a/x b c c/x",
        ),
        (service("build: 'https://git.example/app.git'"), &[], ""),
        (
            service("build: a"),
            &["a/x", "compose.override.yml=services: {app: {build: {target: b}}}"],
            "a a/x compose.override.yml",
        ),
        (
            service("extends: {file: a/base.yml, service: b}"),
            &["a/base.yml=services: {b: {extends: c}, c: {env_file: e}, d: {env_file: f}}", "a/e"],
            "a/base.yml a/e",
        ),
        (
            "include: [a/c.yml]".to_owned(),
            &["a/c.yml={include: [c.yml], services: {b: {env_file: $E}}}", "a/.env=E=e", "a/e"],
            "a/.env a/c.yml a/e",
        ),
        (
            "{configs: {a: {file: a}}, secrets: {b: {file: ./b}}, volumes: {c: {driver_opts: {o: bind, device: c}}}}"
                .to_owned(),
            &["a", "b", "c/d"],
            "a b c c/d",
        ),
        ("x-a: &a {env_file: !override [a]}\nx-b: &b {<<: *a}\nservices: {app: {<<: *b}}".to_owned(), &["a"], "a"),
    ] {
        let (spec, _) = completed(&yaml, &[files, &["other"]].concat()).unwrap();
        assert_eq!(spec.files.iter().map(|file| file.path.as_str()).collect::<Vec<_>>().join(" "), expected, "{yaml}");
    }
}

#[test]
fn what_cannot_be_sent_is_refused_with_its_path() {
    let large = format!("a/large={}", "x".repeat(1 << 20));
    for (keys, files, expected) in [
        ("env_file: settings.env", &[][..], "settings.env: No such file"),
        ("build: source", &[], "source: No such file"),
        ("volumes: ['../shared:/a']", &[], "../shared: only files below"),
        ("volumes: ['./a:/a']", &["../secret", "a/link->../../secret"], "a/link: it links to"),
        ("volumes: ['./a/secret:/a']", &["../secret", "a->.."], "a/secret: it links to"),
        ("volumes: ['./a:/a']", &["a/loop->."], "a/loop/loop"),
        ("volumes: ['./a:/a']", &[&large], "a/large: with it the project has more than the 1 MiB"),
        ("volumes: ['${PWD}/a:/a']", &[], "PWD is not set"),
        ("image: a", &[".env=COMPOSE_FILE=other.yaml"], ".env: COMPOSE_FILE begins with another file"),
    ] {
        let error = completed(&service(keys), files).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn overrides_and_unset_variables_are_found() {
    let yaml = service("image: '$A:${B:-1}'");
    let (spec, findings) = completed(&yaml, &["compose.override.yaml={}", "docker-compose.override.yml={}"]).unwrap();
    assert_eq!(
        (spec.overrides, Vec::from_iter(findings.unset)),
        (vec!["compose.override.yaml".into()], vec!["A".into()])
    );
    let files = [".env=A=a\nCOMPOSE_FILE=compose.yaml:site/b.yml", "site/b.yml={}", "compose.override.yaml={}"];
    let (spec, findings) = completed(&yaml, &files).unwrap();
    assert_eq!((spec.overrides, findings.unset.len()), (vec!["site/b.yml".into()], 0));
}

#[test]
fn an_owner_is_sent_only_if_a_container_needs_it() {
    use std::os::unix::fs::{PermissionsExt as _, chown};
    let folder = tempfile::tempdir().unwrap();
    let yaml = service("volumes: ['./data:/a', './open:/b', './conf:/c:ro', './key:/d:z,ro'], env_file: vars");
    for (name, mode) in [("data", 0o644), ("open", 0o666), ("conf", 0o644), ("key", 0o640), ("vars", 0o600)] {
        let path = folder.path().join(name);
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        // Any other user than root owns it already.
        let _ = chown(path, Some(1000), None);
    }
    for (ignore_owners, expected) in [(false, &["data", "key"][..]), (true, &[])] {
        let mut spec = ComposeSpec { ignore_owners, ..Default::default() };
        complete(&mut spec, &folder.path().join("compose.yaml"), &yaml, None).unwrap();
        assert_eq!(Vec::from_iter(spec.files.iter().filter(|file| file.uid != 0).map(|file| &file.path)), expected);
        assert!(!spec.ignore_owners, "earlier releases would refuse it");
    }
}
