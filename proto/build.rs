//! Compiles the protos without protoc: protox writes a descriptor set, the generators read it.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    for folder in ["grpc", "peat", "persys"] {
        println!("cargo::rerun-if-changed={folder}");
    }
    #[cfg(feature = "sidecar")]
    connect(
        "sidecar",
        &["peat/sidecar/v1/sidecar.proto", "peat/node/v1/node.proto", "grpc/health/v1/health.proto"],
        // Upstream's former JSON names of two fields; their numbers are the same.
        &[
            (".peat.sidecar.v1.Cell.node_count", r#"#[serde(alias = "platformCount", alias = "platform_count")]"#),
            (".peat.sidecar.v1.Track.source_node", r#"#[serde(alias = "sourcePlatform", alias = "source_platform")]"#),
        ],
    )?;
    #[cfg(feature = "agent")]
    connect("agent", &["persys/agent/v1/agent.proto", "peat/agent/v1/agent.proto"], &[])?;
    #[cfg(feature = "agent")]
    connect("control", &["persys/control/v1/control.proto"], &[])?;
    #[cfg(feature = "membership")]
    tonic_prost_build::configure()
        .build_transport(false)
        .compile_fds(protox::compile(["peat/membership/v1/membership.proto"], ["."])?)?;
    Ok(())
}

/// Generates the code of `files` into the folder `module`, with further attributes on some fields.
#[cfg(feature = "connect")]
fn connect(module: &str, files: &[&str], attributes: &[(&str, &str)]) -> Result<(), Box<dyn Error>> {
    use prost::Message as _;
    let out = std::path::PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?).join(module);
    std::fs::create_dir_all(&out)?;
    let mut compiler = protox::Compiler::new(["."])?;
    compiler.include_source_info(true).include_imports(true).open_files(files)?;
    let set = out.join("descriptors.bin");
    std::fs::write(&set, compiler.file_descriptor_set().encode_to_vec())?;
    // The generator watches this file. If it were newer than this run, every build would compile the protos again.
    std::fs::File::options().write(true).open(&set)?.set_modified(std::time::UNIX_EPOCH)?;
    let mut code = connectrpc_build::CodeGenConfig::default();
    code.generate_json = true;
    code.field_attributes = attributes.iter().map(|&(field, text)| (field.to_owned(), text.to_owned())).collect();
    let config = connectrpc_build::Config::new().buffa_config(code).descriptor_set(&set).files(files);
    Ok(config.out_dir(out).include_file("_connectrpc.rs").compile()?)
}
