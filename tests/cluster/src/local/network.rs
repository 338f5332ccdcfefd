//! The network namespace of a local cluster and its link to the host.
//!
//! Forwarding is enabled for this link only, and only to other clusters. The host's global settings stay as they are.

use std::path::Path;

use anyhow::Result;

use crate::command::Run;
use crate::files;
use crate::local::slot::{LINK_PREFIX, Slot};

/// Creates the namespace and the link.
pub(crate) async fn create(slot: Slot) -> Result<()> {
    let netns = slot.netns();
    let link = slot.link();
    let host = slot.host_address();
    let node = slot.node_address();
    ip(&["netns", "add", &netns]).await?;
    ip(&["link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &netns]).await?;
    ip(&["address", "add", &format!("{host}/24"), "dev", &link]).await?;
    ip(&["link", "set", &link, "up"]).await?;
    ip(&["-n", &netns, "link", "set", "lo", "up"]).await?;
    ip(&["-n", &netns, "address", "add", &format!("{node}/24"), "dev", "eth0"]).await?;
    ip(&["-n", &netns, "link", "set", "eth0", "up"]).await?;
    ip(&["-n", &netns, "route", "add", "default", "via", &host]).await?;
    ip(&["route", "add", &slot.pod_range(), "via", &node]).await?;
    // The last rule first, because each is inserted before all others.
    for rule in forwarding_rules(slot).iter().rev() {
        iptables("--insert", rule).await?;
    }
    let forwarding = format!("/proc/sys/net/ipv4/conf/{link}/forwarding");
    files::at("write", Path::new(&forwarding), std::fs::write(&forwarding, "1"))
}

/// Lets this machine reach the containers of a running Docker daemon in the namespace, as it reaches those of its own.
pub(crate) async fn route_to_containers(slot: Slot) -> Result<()> {
    ip(&["route", "add", &slot.container_range(), "via", &slot.node_address()]).await?;
    // Docker drops forwarded packets to ports that it has not published.
    let accept = "iptables --wait --insert DOCKER-USER --in-interface eth0 --jump ACCEPT";
    ip(&["netns", "exec", &slot.netns(), "sh", "-c", accept]).await
}

/// Gives the cluster the link of a site: its pods leave under the node's address, nothing reaches them from outside, and
/// they reach no pod of another cluster. Unless `is_up`, no UDP passes at all.
pub(crate) async fn set_site_link(slot: Slot, is_up: bool) -> Result<()> {
    let pods = slot.pod_range();
    let cut = if is_up {
        ""
    } else {
        "-A PREROUTING -i eth0 -p udp -j DROP\n-A PREROUTING -p udp -d 10.211.0.0/16 -j DROP\n"
    };
    let foreign =
        format!("-A PREROUTING -s {pods} -d {pods} -j ACCEPT\n-A PREROUTING -s {pods} -d 10.244.0.0/16 -j DROP\n");
    // Kubernetes does not use the table `raw`, so it can be replaced.
    let rules = format!("*raw\n-A PREROUTING -i eth0 -d {pods} -j DROP\n{foreign}{cut}COMMIT\n");
    let translation = format!("POSTROUTING -t nat -s {pods} -o eth0 -j MASQUERADE --random");
    let script =
        format!("printf %s \"$0\" | iptables-restore && {{ iptables -C {translation} || iptables -A {translation}; }}");
    ip(&["netns", "exec", &slot.netns(), "sh", "-c", &script, &rules]).await
}

/// Limits the UDP of the link in each direction, behind a queue of 32 kB.
pub(crate) async fn limit_site_link(slot: Slot, kilobits: u32) -> Result<()> {
    let script =
        "tc qdisc add dev $0 root handle 1: htb && tc class add dev $0 parent 1: classid 1:1 htb rate $1kbit &&
        tc qdisc add dev $0 parent 1:1 bfifo limit 32k &&
        tc filter add dev $0 parent 1: protocol ip u32 match ip protocol 17 0xff flowid 1:1 &&
        ip link set $0 gso_max_segs 1";
    on_both_ends(slot, script, &kilobits.to_string()).await.map(drop)
}

/// The bytes that have passed that limit, with the headers of their packets.
pub(crate) async fn site_link_bytes(slot: Slot) -> Result<u64> {
    let counts = on_both_ends(slot, "tc -statistics class show dev $0", "").await?;
    Ok(counts.split("Sent ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum())
}

/// Runs a script with the name of each end of the link as `$0`.
async fn on_both_ends(slot: Slot, script: &str, argument: &str) -> Result<String> {
    let outside = Run::new("sh").args(["-c", script, &slot.link(), argument]).output().await?;
    let inside = ["netns", "exec", &slot.netns(), "sh", "-c", script, "eth0", argument];
    Ok(outside + &Run::new("ip").args(inside).output().await?)
}

/// Removes the link and the namespace, if they exist. No process may be left in the namespace.
pub(crate) async fn remove(slot: Slot) -> Result<()> {
    // The link first: the kernel may remove the namespace late, and the next cluster of this slot needs the link's name.
    let link = Path::new("/sys/class/net").join(slot.link());
    if link.exists()
        && let Err(error) = ip(&["link", "delete", &slot.link()]).await
        // The kernel may have removed it with its namespace meanwhile.
        && link.exists()
    {
        return Err(error);
    }
    // Only now, because the kernel goes on sending for the sockets of killed processes.
    for rule in forwarding_rules(slot) {
        while iptables("--check", &rule).await.is_ok() {
            iptables("--delete", &rule).await?;
        }
    }
    if slot.netns_path().exists() {
        ip(&["netns", "delete", &slot.netns()]).await?;
    }
    Ok(())
}

/// The host's rules for the packets of a cluster, in their order.
fn forwarding_rules(slot: Slot) -> [String; 2] {
    let link = slot.link();
    [
        // Docker makes the host drop forwarded packets by default.
        format!("FORWARD --in-interface {link} --out-interface {LINK_PREFIX}+ --jump ACCEPT"),
        // All others would take the host's default route. For example, containerd asks the host's DNS server for the
        // registry of each image that it lacks. With an answer, such a pull fails at once.
        format!("FORWARD --in-interface {link} --jump REJECT"),
    ]
}

async fn iptables(action: &str, rule: &str) -> Result<()> {
    Run::new("iptables").args(["--wait", action]).args(rule.split(' ')).output().await.map(drop)
}

async fn ip(args: &[&str]) -> Result<()> {
    Run::new("ip").args(args).output().await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Uplink, apt, or_skip};

    /// Opens `/dev/<protocol>/<address>/<port>` in the namespace of a cluster, and writes to it.
    async fn send(from: Slot, to: &str) -> Result<()> {
        ip(&["netns", "exec", &from.netns(), "timeout", "60", "bash", "-c", &format!("echo > /dev/{to}")]).await
    }

    async fn cluster(name: &str) -> Slot {
        let slot = Slot::claim(Path::new(name)).await.unwrap();
        create(slot).await.unwrap();
        slot
    }

    #[tokio::test]
    async fn clusters_reach_each_other_and_send_nothing_through_the_default_route() {
        let Some(_) = or_skip(apt::tool("iptables").await) else { return };
        let Some(uplink) = Uplink::of_own_machine().await else { return };
        let left = cluster("/left").await;
        let right = cluster("/right").await;

        // A DNS server, a Service that does not exist, and the node and a pod of a cluster that is down.
        for address in [Uplink::OUTSIDE, "10.96.0.99", "10.211.200.2", "10.244.200.2"] {
            send(left, &format!("udp/{address}/53")).await.unwrap();
        }
        // This packet follows the others over the same link, so the host has handled them when it has arrived.
        let count = "add table ip test; add counter ip test arrived; add chain ip test input { type filter hook input priority 0; };
                     add rule ip test input udp dport 9 counter name arrived";
        ip(&["netns", "exec", &right.netns(), "nft", count]).await.unwrap();
        send(left, &format!("udp/{}/9", right.node_address())).await.unwrap();
        let counter = Run::new("ip").args(["netns", "exec", &right.netns(), "nft", "list counter ip test arrived"]);
        let arrived =
            crate::wait_for(std::time::Duration::from_secs(60), "the packet at the other cluster", async || {
                let text = counter.clone().output().await.unwrap();
                if text.contains("packets 1 ") { Ok(()) } else { Err(text) }
            });
        arrived.await.unwrap();
        assert_eq!(uplink.packets().await.unwrap(), 0);

        remove(left).await.unwrap();
        remove(right).await.unwrap();
        let rules = Run::new("iptables").args(["--list-rules", "FORWARD"]).output().await.unwrap();
        assert_eq!(rules.trim(), "-P FORWARD ACCEPT");
    }
}
