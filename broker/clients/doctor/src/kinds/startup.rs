//! The findings about nodes that do not serve yet. They come first in the list.

use super::{Error, Kind};

kinds! {
    NODE_STARTING "node-starting" Error {
        title: "A node is still starting",
        consequence: "The node accepts connections, but does not respond to clients yet.",
        cure: "If the node waits for other nodes, start them. Otherwise wait, and read the node's log.",
    }
    NO_RESPONSE "no-response" Error {
        title: "The port accepts connections, but does not respond",
        consequence: "Clients time out.",
        cure: "The node may be starting, stuck, or at its connection limit. A starting Milena node says what it waits \
            for in its log and on /readyz. The command below asks the controllers' listeners, and may need the \
            credentials of a node. If the node has started, check that the port is one of its listeners.",
    }
}
