//! Runs a test on a machine of its own: namespaces whose default route leads to a counter, and no further.

use std::net::UdpSocket;

use anyhow::{Context as _, Result, ensure};

use crate::command::Run;
use crate::{apt, or_skip};

/// Set for the test's process in the namespaces.
const IS_INSIDE: &str = "PEAT_TEST_IS_ON_OWN_MACHINE";

/// Sets up the namespaces, and runs its arguments there. The router has no address, and so discards what it gets.
const SET_UP: &str = r#"
mount -n -t tmpfs tmpfs /run
mount -n -t sysfs sysfs /sys
ip link set lo up
ip link add uplink type veth peer name router
ip link set uplink up
ip link set router up
ip address add 198.18.0.2/24 dev uplink
ip route add default via 198.18.0.1
nft 'add table ip uplink; add counter ip uplink sent; add chain ip uplink out { type filter hook postrouting priority 0; }'
nft 'add rule ip uplink out oifname uplink counter name sent'
exec "$@"
"#;

/// The link of that machine to the outside.
#[derive(Debug)]
pub struct Uplink(());

impl Uplink {
    /// An address behind the default route.
    pub const OUTSIDE: &str = "198.19.0.1";

    /// Runs the calling test again in new namespaces, and returns their uplink there. In the first process it returns
    /// `None` when that run has passed, or if the test is skipped.
    ///
    /// # Panics
    /// That run has failed.
    #[expect(clippy::panic, reason = "this fails the test")]
    pub async fn of_own_machine() -> Option<Self> {
        if std::env::var_os(IS_INSIDE).is_some() {
            return Some(Self::checked().await.unwrap_or_else(|error| panic!("{error:#}")));
        }
        for tool in ["ip", "nft"] {
            or_skip(apt::tool(tool).await)?;
        }
        run_again().await.unwrap_or_else(|error| panic!("{error:#}"));
        None
    }

    /// The number of packets that have left the machine.
    pub async fn packets(&self) -> Result<u64> {
        let text = Run::new("nft").args(["list counter ip uplink sent"]).output().await?;
        let (_, rest) = text.split_once("packets ").context("nft lists no counter")?;
        Ok(rest.split(' ').next().unwrap_or_default().parse()?)
    }

    /// Shows with one packet that the counter works, and resets it.
    async fn checked() -> Result<Self> {
        let uplink = Self(());
        // This fails unless the process is in the namespaces.
        ensure!(uplink.packets().await? == 0, "the set-up has sent packets");
        UdpSocket::bind("0.0.0.0:0")?.send_to(&[], (Self::OUTSIDE, 9))?;
        ensure!(uplink.packets().await? == 1, "the counter of the uplink has missed a packet");
        Run::new("nft").args(["reset counter ip uplink sent"]).output().await?;
        Ok(uplink)
    }
}

async fn run_again() -> Result<()> {
    let test = std::thread::current().name().context("the thread does not name its test")?.to_owned();
    let path = format!("{}:{}", std::env::var("PATH").unwrap_or_default(), apt::PROGRAM_DIRS.join(":"));
    let output = Run::new("unshare")
        .args(["--map-root-user", "--net", "--mount", "sh", "-ec", SET_UP, "sh"])
        .args([std::env::current_exe()?])
        .args(["--exact", &test, "--nocapture"])
        .env(IS_INSIDE, "1")
        .env("PATH", path)
        .output()
        .await?;
    ensure!(output.contains(" 1 passed"), "{test} did not run again: {output}");
    Ok(())
}
