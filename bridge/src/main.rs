//! The binary `peat-bridge`.

fn main() -> std::process::ExitCode {
    peat_bridge::main()
}
