//! A network of its own for the nodes and their clients, which can be cut in each direction.
//!
//! Every node has a network namespace, and so has this process with the clients; a bridge there joins them. No namespace has a
//! name: each lives as long as the processes in it, so nothing is left on the machine, however this program ends. Packets from
//! one node to another are lost while the first has a wrong hardware address for the second: no error tells it so.

use std::{
    io::{Read as _, Write as _},
    process::{ChildStdin, Command, Stdio},
};

use milena_test_nodes::Process;

use crate::{Outcome, cluster::free_port, run_command};

/// Nodes are numbered from 1, as their `node.id`s are.
pub(crate) type NodeId = usize;

/// Where the nodes run.
pub(crate) enum Network {
    /// In namespaces, each held by a process.
    Cuttable(Vec<Holder>),
    /// All on the machine's loopback device, which nothing cuts: ports for clients and controllers.
    Loopback(Vec<(u16, u16)>),
}

impl Network {
    /// Makes a namespace for each node. This process has one of its own already.
    pub(crate) fn cuttable(nodes: usize) -> Outcome<Self> {
        ip("link set lo up")?;
        ip("link add milena-bridge type bridge")?;
        ip("addr add 10.213.0.100/24 dev milena-bridge")?;
        ip("link set milena-bridge up")?;
        let mut holders = Vec::new();
        for node in 1..=nodes {
            let holder = Holder::start()?;
            let port = format!("milena-{node}");
            ip(&format!("link add {port} type veth peer name milena netns {}", holder.process.pid()))?;
            ip(&format!("link set {port} master milena-bridge up"))?;
            holder.ip("link set lo up")?;
            holder.ip(&format!("link set milena address {} up", hardware_address(node)))?;
            holder.ip(&format!("addr add {}/24 dev milena", ip_address(node)))?;
            holders.push(holder);
        }
        Ok(Self::Cuttable(holders))
    }

    /// For a machine that allows no namespaces.
    pub(crate) fn loopback(nodes: usize) -> Outcome<Self> {
        Ok(Self::Loopback((0..nodes).map(|_| Ok((free_port()?, free_port()?))).collect::<Outcome<_>>()?))
    }

    /// The ids of all nodes.
    pub(crate) fn nodes(&self) -> std::ops::RangeInclusive<NodeId> {
        match self {
            Self::Cuttable(holders) => 1..=holders.len(),
            Self::Loopback(ports) => 1..=ports.len(),
        }
    }

    /// `host:port` of a node for clients.
    pub(crate) fn address(&self, node: NodeId) -> String {
        match self {
            Self::Cuttable(_) => format!("{}:9092", ip_address(node)),
            Self::Loopback(ports) => format!("127.0.0.{node}:{}", ports[node - 1].0),
        }
    }

    /// `host:port` of a node for other controllers.
    pub(crate) fn controller(&self, node: NodeId) -> String {
        match self {
            Self::Cuttable(_) => format!("{}:9093", ip_address(node)),
            Self::Loopback(ports) => format!("127.0.0.{node}:{}", ports[node - 1].1),
        }
    }

    /// The words of a command that runs these words in the network of a node.
    pub(crate) fn inside(&self, node: NodeId, words: &[String]) -> Vec<String> {
        match self {
            Self::Cuttable(holders) => [&holders[node - 1].enter(), words].concat(),
            Self::Loopback(_) => words.to_vec(),
        }
    }

    /// Whether the connections between nodes can be cut.
    pub(crate) fn is_cuttable(&self) -> bool {
        matches!(self, Self::Cuttable(_))
    }

    /// Loses every packet from one node to another.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) -> Outcome {
        self.set_neighbour(from, to, &hardware_address(NOBODY))
    }

    /// Loses nothing any more.
    pub(crate) fn heal(&self) -> Outcome {
        let Self::Cuttable(holders) = self else { return Ok(()) };
        let nodes = 1..=holders.len();
        let mut pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        pairs.try_for_each(
            |(from, to)| {
                if from == to { Ok(()) } else { self.set_neighbour(from, to, &hardware_address(to)) }
            },
        )
    }

    fn set_neighbour(&self, from: NodeId, to: NodeId, hardware_address: &str) -> Outcome {
        let Self::Cuttable(holders) = self else { return Err("nothing cuts the loopback device".into()) };
        let to = ip_address(to);
        holders[from - 1].ip(&format!("neigh replace {to} lladdr {hardware_address} nud permanent dev milena"))
    }
}

/// No node has this number.
const NOBODY: NodeId = 99;

fn ip_address(node: NodeId) -> String {
    format!("10.213.0.{node}")
}

fn hardware_address(node: NodeId) -> String {
    format!("02:00:0a:d5:00:{node:02}")
}

/// A process that does nothing but keep a network namespace. It ends with this program.
pub(crate) struct Holder {
    process: Process,
    _stdin: ChildStdin,
}

impl Holder {
    fn start() -> Outcome<Self> {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::try_spawn_uncaptured("unshare", &mut unshare)?;
        // `cat` answers once it is in the namespace. It ends when its standard input closes.
        let mut stdin = process.take_stdin();
        stdin.write_all(b"?")?;
        process.take_stdout().read_exact(&mut [0])?;
        Ok(Self { process, _stdin: stdin })
    }

    /// The words that put a command into the namespace.
    fn enter(&self) -> [String; 2] {
        ["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", self.process.pid())]
    }

    fn ip(&self, arguments: &str) -> Outcome {
        let [nsenter, namespace] = self.enter();
        run_command(Command::new(nsenter).arg(namespace).arg("ip").args(arguments.split(' ')))
    }
}

fn ip(arguments: &str) -> Outcome {
    run_command(Command::new("ip").args(arguments.split(' ')))
}
