//! Shows or changes the system calls of a running [`Node`].

use super::{Node, TIMEOUT};
use peat_cluster::{Unsupported, apt, or_skip};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

impl Node {
    /// Attaches strace with these flags to all threads, until the returned process ends. None if the test is skipped,
    /// because strace cannot be installed or may not attach.
    pub async fn strace(&self, flags: &[&str]) -> Option<Child> {
        let mut command = Command::new(or_skip(apt::tool("strace").await)?);
        command.arg("--follow-forks").arg(format!("--attach={}", self.pid())).args(flags);
        let mut strace = command.stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut message = String::new();
        let mut stderr = BufReader::new(strace.stderr.as_mut().unwrap());
        tokio::time::timeout(TIMEOUT, stderr.read_line(&mut message)).await.unwrap().unwrap();
        or_skip(if message.contains("attached") { Ok(strace) } else { Err(Unsupported(message).into()) })
    }
}
