//! A local network of network namespaces: a switch, and machines with one address each.

use peat_test_kit::node::Node;
use peat_test_kit::node::network::Network;

/// The first three parts of every address.
const SUBNET: &str = "10.0.0";

pub struct Lan {
    switch: Network,
    machines: Vec<Network>,
}

impl Lan {
    pub fn new() -> Self {
        let switch = Network::new();
        switch.run("ip link add lan type bridge mcast_snooping 0 && ip link set lan up");
        Self { switch, machines: Vec::new() }
    }

    /// Connects another machine. Returns its number, which is also the last part of its address.
    pub fn plug(&mut self) -> usize {
        let machine = self.switch.sibling();
        let number = self.machines.len() + 1;
        let (port, holder) = (format!("port{number}"), machine.pid());
        self.switch.run(&format!(
            "ip link add {port} type veth peer name eth0 netns {holder} && ip link set {port} master lan up"
        ));
        machine.run(&format!("ip address add {} dev eth0 && ip link set eth0 up", Self::subnet(number)));
        self.machines.push(machine);
        number
    }

    /// Prepares a node on a new machine, and does not start it.
    pub fn node(&mut self, flags: &[&str]) -> (Node, usize) {
        let number = self.plug();
        let mut node = Node::prepare(flags);
        node.in_network_of(self.machine(number).pid());
        (node, number)
    }

    pub fn machine(&self, number: usize) -> &Network {
        &self.machines[number - 1]
    }

    pub fn address(number: usize) -> String {
        format!("{SUBNET}.{number}")
    }

    fn subnet(number: usize) -> String {
        format!("{}/24", Self::address(number))
    }

    /// Cuts a machine off from the others. Its own interface stays up.
    pub fn cut(&self, number: usize) {
        self.switch.run(&format!("ip link set port{number} nomaster"));
    }

    pub fn heal(&self, number: usize) {
        self.switch.run(&format!("ip link set port{number} master lan"));
    }

    /// Changes the address of a machine to that of another number.
    pub fn move_to(&self, number: usize, new: usize) {
        let (old, new) = (Self::subnet(number), Self::subnet(new));
        self.machine(number).run(&format!("ip address del {old} dev eth0 && ip address add {new} dev eth0"));
    }
}
