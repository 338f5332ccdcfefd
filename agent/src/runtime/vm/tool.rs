//! Runs `virsh`, `qemu-img` and what writes ISO images, with a deadline, and tells why they failed.

use peat_agent_core::failure::{Cause, Failure};
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// A call takes about 40 ms. But after its start, libvirt first probes QEMU, which keeps a slow computer busy.
pub(super) const DEADLINE: Duration = Duration::from_secs(120);

/// For calls that start a machine or write a disk.
pub(super) const LONG_DEADLINE: Duration = Duration::from_secs(600);

/// What a program has printed.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) stdout: String,
    /// What failed, also if the program has ended with 0, as `virsh` does if the last of several commands succeeds.
    errors: Vec<String>,
}

impl Output {
    /// Standard output, if nothing failed.
    pub(super) fn checked(self) -> Result<String, Failure> {
        if self.errors.is_empty() {
            return Ok(self.stdout);
        }
        Err(Failure::new(cause(&self.errors), self.errors.join(": ")))
    }
}

/// Runs a program to its end. It is killed at the deadline, and when the caller goes away.
pub(super) async fn run(command: &mut Command, input: &str, deadline: Duration) -> Result<Output, Failure> {
    // virsh and qemu-img translate their messages, which `cause` reads.
    command.env("LC_ALL", "C").kill_on_drop(true);
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let failed = |error| run_failure(&name, &error);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let finish = async {
        if let Some(mut stdin) = child.stdin.take() {
            // A program that ends early says why on standard error.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let Ok(finished) = tokio::time::timeout(deadline, finish).await else {
        return Err(Failure::new(Cause::Timeout, format!("{name} took longer than {} s", deadline.as_secs())));
    };
    let output = finished.map_err(failed)?;
    // Other lines may quote a domain's XML, which has secrets.
    let prefix = format!("{name}: ");
    let error = |line: &str| line.strip_prefix("error: ").or_else(|| line.strip_prefix(&prefix)).map(str::to_owned);
    let mut errors: Vec<String> = String::from_utf8_lossy(&output.stderr).lines().filter_map(error).collect();
    if errors.is_empty() && !output.status.success() {
        errors.push(format!("{name}: {}", output.status));
    }
    Ok(Output { stdout: String::from_utf8_lossy(&output.stdout).into_owned(), errors })
}

/// A program that is not installed makes the runtime unreachable. Any other error is internal.
fn run_failure(name: &str, error: &io::Error) -> Failure {
    let cause = if error.kind() == io::ErrorKind::NotFound { Cause::Unreachable } else { Cause::Internal };
    Failure::new(cause, format!("run {name}: {error}"))
}

/// The cause of a failure. The programs print no error numbers. Instead, libvirt begins the message for a number with a
/// fixed text, and all of them end it with the text of the operating system's error.
fn cause(errors: &[String]) -> Cause {
    const BEGINNINGS: [(&str, Cause); 11] = [
        ("failed to connect to the hypervisor", Cause::Unreachable),
        ("Failed to reconnect to the hypervisor", Cause::Unreachable),
        ("Disconnected from ", Cause::Unreachable),
        ("Cannot recv data: ", Cause::Unreachable),
        ("Cannot write data: ", Cause::Unreachable),
        ("End of file while reading data: ", Cause::Unreachable),
        ("internal error: client socket is closed", Cause::Unreachable),
        ("XML error: ", Cause::InvalidSpec),
        ("unsupported configuration: ", Cause::InvalidSpec),
        ("(domain_definition):", Cause::InvalidSpec),
        ("No space left on device", Cause::NoSpace),
    ];
    const ENDS: [(&str, Cause); 2] =
        [(": No space left on device", Cause::NoSpace), (": Failed to get \"write\" lock", Cause::Conflict)];
    let find = |line: &String| {
        let beginning = BEGINNINGS.iter().find(|(text, _)| line.starts_with(text));
        beginning.or_else(|| ENDS.iter().find(|(text, _)| line.ends_with(text))).map(|(_, cause)| *cause)
    };
    errors.iter().find_map(find).unwrap_or(Cause::Internal)
}

/// `virsh`, connected to one libvirt.
#[derive(Debug, Clone)]
pub(super) struct Virsh {
    pub(super) uri: String,
}

impl Virsh {
    /// A command line. `virsh` takes one argument as several commands, separated by `;`, and more arguments as they are.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("virsh");
        command.args(["--connect", &self.uri, "--quiet"]).args(args);
        command
    }

    /// Asks for or changes something that takes no time.
    pub(super) async fn query(&self, args: &[&str]) -> Result<String, Failure> {
        run(&mut self.command(args), "", DEADLINE).await?.checked()
    }

    /// Starts or stops a domain.
    pub(super) async fn control(&self, args: &[&str]) -> Result<(), Failure> {
        run(&mut self.command(args), "", LONG_DEADLINE).await?.checked().map(drop)
    }

    /// Defines a domain, or replaces the definition that has its UUID. A running one goes on as it is.
    pub(super) async fn define(&self, xml: &str) -> Result<(), Failure> {
        run(&mut self.command(&["define", "/dev/stdin"]), xml, DEADLINE).await?.checked().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_come_from_what_the_programs_print() {
        let table = [
            (
                "failed to connect to the hypervisor\nFailed to connect socket to '/run/libvirt/libvirt-sock': Connection refused",
                Cause::Unreachable,
            ),
            (
                "Disconnected from qemu:///system due to end of file\ninternal error: client socket is closed",
                Cause::Unreachable,
            ),
            (
                "Failed to define domain from /dev/stdin\nXML error: target 'vda' duplicated for disk sources '/a' and '/b'",
                Cause::InvalidSpec,
            ),
            (
                "Failed to define domain from /dev/stdin\nunsupported configuration: disk type of 'vda' does not support ejectable media",
                Cause::InvalidSpec,
            ),
            (
                "Failed to define domain from /dev/stdin\n(domain_definition):1: PCDATA invalid Char value 1",
                Cause::InvalidSpec,
            ),
            (
                "Failed to start domain 'web'\ninternal error: process exited while connecting to monitor: qemu-system-x86_64: \
                 -blockdev {\"driver\":\"qcow2\"}: Failed to get \"write\" lock",
                Cause::Conflict,
            ),
            ("/mnt/x: Could not write refcount table: No space left on device", Cause::NoSpace),
            ("No space left on device. cannot fwrite 2048*1", Cause::NoSpace),
            ("failed to get domain '11111111-2222-5333-8444-555555555555'", Cause::Internal),
            (
                "Failed to start domain 'web'\nRequested operation is not valid: network 'default' is not active",
                Cause::Internal,
            ),
            // Names are no reason.
            (
                "Failed to start domain 'XML error: '\nNetwork not found: no network with matching name 'x'",
                Cause::Internal,
            ),
        ];
        for (text, expected) in table {
            let errors: Vec<_> = text.lines().map(str::to_owned).collect();
            assert_eq!(cause(&errors), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn program_that_hangs_is_killed() {
        let started = std::time::Instant::now();
        let failure = run(Command::new("sleep").arg("600"), "", Duration::from_millis(20)).await.unwrap_err();
        assert_eq!(failure, Failure::new(Cause::Timeout, "sleep took longer than 0 s"));
        assert!(started.elapsed() < Duration::from_secs(60));
    }

    #[tokio::test]
    async fn errors_of_any_command_count() {
        let print = async |script: &str| run(Command::new("sh").args(["-c", script]), "", DEADLINE).await?.checked();
        assert_eq!(print("echo out; echo a warning >&2").await.unwrap(), "out\n");
        let failure = print("echo 'error: one' >&2; echo '<secret/>' >&2; echo 'error: two' >&2").await.unwrap_err();
        assert_eq!(failure.message, "one: two");
        assert_eq!(print("exit 3").await.unwrap_err().message, "sh: exit status: 3");
    }
}
