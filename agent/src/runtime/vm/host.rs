//! What the host offers: its architecture, and whether machines run under KVM.

use super::files::{failed, remove};
use super::tool::{LONG_DEADLINE, Virsh, run};
use super::xml::elements;
use peat_agent_core::failure::{Cause, Failure};
use quick_xml::escape::escape;
use std::path::{Path, PathBuf};
use tokio::fs;
use uuid::Uuid;

/// A kernel that boots takes a few.
const PROBE_SECONDS: u32 = 30;

/// As real domains have it. On arm64, QEMU's default is a 32-bit processor, which KVM does not run.
const PROBE_CPU: &str = "<cpu mode='host-passthrough'/>";

/// How the CPUs of virtual machines are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acceleration {
    /// By KVM if a kernel boots under it, else by emulation.
    #[default]
    Auto,
    /// By KVM.
    Kvm,
    /// By QEMU's emulation, which works everywhere and is some ten times slower.
    Tcg,
}

/// What new domains are made for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// Such as `x86_64`.
    pub(super) arch: String,
    pub(super) has_kvm: bool,
}

impl Host {
    pub(super) fn is_x86(&self) -> bool {
        self.arch == "x86_64"
    }

    /// Asks libvirt, and tries KVM if it is offered. That can take seconds.
    pub(super) async fn detect(virsh: &Virsh, acceleration: Acceleration, dir: &Path) -> Result<Self, Failure> {
        // Without arguments it describes the best that there is.
        let capabilities = elements(&virsh.query(&["domcapabilities"]).await?)?;
        let text = |path| capabilities.iter().find(|element| element.path == path).map(|element| element.text.clone());
        let arch = text("/domainCapabilities/arch").unwrap_or_default();
        let is_offered = text("/domainCapabilities/domain").as_deref() == Some("kvm");
        let has_kvm = match acceleration {
            Acceleration::Tcg => false,
            Acceleration::Kvm if is_offered => true,
            Acceleration::Kvm => {
                let message = "libvirt does not offer KVM: load its kernel module, or set the acceleration to auto";
                return Err(Failure::new(Cause::Internal, message));
            }
            Acceleration::Auto => is_offered && boots(virsh, "kvm", dir).await?,
        };
        Ok(Self { arch, has_kvm })
    }
}

/// Whether a kernel boots in a domain of this type. That KVM is offered does not prove it: on some hosts that are virtual
/// machines themselves, guests hang.
///
/// The kernel is the host's own. It finds no root file system, panics, and so ends the domain.
async fn boots(virsh: &Virsh, domain_type: &str, dir: &Path) -> Result<bool, Failure> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").await.unwrap_or_default();
    let kernel = PathBuf::from(format!("/boot/vmlinuz-{}", release.trim()));
    if !fs::try_exists(&kernel).await.is_ok_and(|exists| exists) {
        tracing::info!(kernel = %kernel.display(), "KVM is tried without a guest: the host's kernel is not there");
        return starts(virsh, domain_type).await;
    }
    // libvirt changes the owner of a domain's files.
    let copy = dir.join("probe-kernel");
    fs::copy(&kernel, &copy).await.map_err(|error| failed("write", &copy, &error))?;
    let uuid = Uuid::new_v4();
    let xml = format!(
        "<domain type='{domain_type}'><name>peat-probe-{uuid}</name><uuid>{uuid}</uuid><memory unit='MiB'>512</memory>\
         <os><type>hvm</type><kernel>{}</kernel><cmdline>panic=-1</cmdline></os>\
         {PROBE_CPU}<on_reboot>destroy</on_reboot></domain>",
        escape(copy.to_string_lossy())
    );
    // The domain ends with virsh at the latest.
    let commands =
        format!("create /dev/stdin --autodestroy; event --domain {uuid} --event lifecycle --timeout {PROBE_SECONDS}");
    let output = run(&mut virsh.command(&[&commands]), &xml, LONG_DEADLINE).await?;
    remove(&copy).await?;
    if output.stdout.contains("event 'lifecycle'") {
        return Ok(true);
    }
    match output.checked() {
        Err(failure) if failure.cause == Cause::Unreachable => Err(failure),
        _ => {
            tracing::warn!("no kernel boots under KVM: virtual machines are emulated, which is slow");
            Ok(false)
        }
    }
}

/// Whether QEMU starts for a domain of this type. libvirt also offers a KVM that QEMU's user may not open.
async fn starts(virsh: &Virsh, domain_type: &str) -> Result<bool, Failure> {
    let xml = format!(
        "<domain type='{domain_type}'><name>peat-probe-{}</name><memory unit='MiB'>64</memory>\
         <os><type>hvm</type></os>{PROBE_CPU}</domain>",
        Uuid::new_v4()
    );
    match run(&mut virsh.command(&["create /dev/stdin --paused --autodestroy"]), &xml, LONG_DEADLINE).await?.checked() {
        Ok(_) => Ok(true),
        Err(failure) if failure.cause == Cause::Unreachable => Err(failure),
        Err(failure) => {
            tracing::warn!(%failure, "QEMU does not start with KVM: virtual machines are emulated, which is slow");
            Ok(false)
        }
    }
}
