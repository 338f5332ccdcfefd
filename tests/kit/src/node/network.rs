//! Network namespaces for tests. They need no root, only a kernel that allows user namespaces.

use super::within;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

/// A network namespace, held by a process. See [`Node::in_network_of`](super::Node::in_network_of).
pub struct Network(Child);

impl Network {
    /// Creates a namespace that has only a loopback interface.
    pub fn new() -> Self {
        let mut command = Command::new("unshare");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["--user", "--map-root-user", "--net"]);
        Self::hold(command)
    }

    /// Creates another namespace of the same user, so that a virtual cable can connect the two.
    pub fn sibling(&self) -> Self {
        let mut command = within(self.pid());
        command.args(["unshare", "--net"]);
        Self::hold(command)
    }

    fn hold(mut command: Command) -> Self {
        command.args(["--", "sh", "-c", "ip link set lo up && echo up && exec sleep infinity"]);
        let mut holder = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "up\n");
        Self(holder)
    }

    /// The process that holds the namespace.
    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Runs a shell script in the namespace.
    pub fn run(&self, script: &str) {
        let done = within(self.pid()).args(["sh", "-ec", script]).status().unwrap();
        assert!(done.success(), "{script}: {done}");
    }

    /// Loads nftables rules in the namespace.
    pub fn rules(&self, text: &str) {
        let mut nft = within(self.pid()).args(["nft", "-f", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        nft.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        assert!(nft.wait().unwrap().success(), "{text}");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Other processes in the namespace keep it until they end.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
