//! What is broken now. Faults begin a trouble; the network, the disks and the checks look here.

use parking_lot::Mutex;

use crate::host;

static PRESENT: Mutex<Vec<Trouble>> = Mutex::new(Vec::new());

/// Something that is wrong with the nodes that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// No new process is started.
    Down(i32),
    /// The machine has no power: it neither answers nor refuses.
    Off(i32),
    /// The process does not run.
    Paused(i32),
    /// One connection of the node stands still. The [trap](crate::trap) has delayed its message already.
    Stalled(i32),
    /// Messages from the first node to the second wait, however long it takes.
    Held(i32, i32),
    /// Messages from the first node to the second are lost. TCP sends them again, and gives up after a while.
    Lost(i32, i32),
    /// Messages from and to the node are late by chance.
    Jitter(i32),
    /// This port of the node refuses connections, as a proxy that is down.
    Refusing(i32, u16),
    /// The disk finishes no job.
    Hanging(i32),
    /// The node cannot look up names.
    Nameless(i32),
    /// The operator has made a mistake, and has not mended it yet. The node may refuse to run.
    Accident(i32),
}

/// Ends its trouble when it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Lasting(Trouble);

impl Trouble {
    pub(crate) fn begin(self) -> Lasting {
        let trouble = self.of_hosts();
        tracing::info!("FAULT {trouble:?}");
        PRESENT.lock().push(trouble);
        Lasting(trouble)
    }

    pub(crate) fn is_present(self) -> bool {
        PRESENT.lock().contains(&self.of_hosts())
    }

    fn of_hosts(self) -> Self {
        match self {
            Self::Down(id) => Self::Down(host::of(id)),
            Self::Off(id) => Self::Off(host::of(id)),
            Self::Paused(id) => Self::Paused(host::of(id)),
            Self::Stalled(id) => Self::Stalled(host::of(id)),
            Self::Held(from, to) => Self::Held(host::of(from), host::of(to)),
            Self::Lost(from, to) => Self::Lost(host::of(from), host::of(to)),
            Self::Jitter(id) => Self::Jitter(host::of(id)),
            Self::Refusing(id, port) => Self::Refusing(host::of(id), port),
            Self::Hanging(id) => Self::Hanging(host::of(id)),
            Self::Nameless(id) => Self::Nameless(host::of(id)),
            Self::Accident(id) => Self::Accident(host::of(id)),
        }
    }

    fn names(self, id: i32) -> bool {
        match self {
            Self::Held(from, to) | Self::Lost(from, to) => from == id || to == id,
            Self::Down(node)
            | Self::Off(node)
            | Self::Paused(node)
            | Self::Stalled(node)
            | Self::Jitter(node)
            | Self::Refusing(node, _)
            | Self::Hanging(node)
            | Self::Nameless(node)
            | Self::Accident(node) => node == id,
        }
    }
}

impl Drop for Lasting {
    fn drop(&mut self) {
        tracing::info!("REPAIR {:?}", self.0);
        let mut present = PRESENT.lock();
        let index = present.iter().position(|trouble| *trouble == self.0).expect("it has begun");
        present.remove(index);
    }
}

/// The present troubles of a node.
pub(crate) fn of(id: i32) -> Vec<Trouble> {
    PRESENT.lock().iter().copied().filter(|trouble| trouble.names(host::of(id))).collect()
}
