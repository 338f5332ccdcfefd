//! Compiles the protos without protoc: protox writes a descriptor set, the generator reads it.

use std::error::Error;
use std::path::PathBuf;

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    for folder in ["persys", "peat"] {
        println!("cargo::rerun-if-changed={folder}");
    }
    let files = ["persys/agent/v1/agent.proto", "peat/agent/v1/agent.proto"];
    let mut compiler = protox::Compiler::new(["."])?;
    compiler.include_source_info(true).include_imports(true).open_files(files)?;
    let set = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?).join("agent.bin");
    std::fs::write(&set, compiler.file_descriptor_set().encode_to_vec())?;
    // The generator watches this file. If it were newer than this run, every build would compile the protos again.
    std::fs::File::options().write(true).open(&set)?.set_modified(std::time::UNIX_EPOCH)?;
    connectrpc_build::Config::new().descriptor_set(&set).files(&files).include_file("_connectrpc.rs").compile()?;
    Ok(())
}
