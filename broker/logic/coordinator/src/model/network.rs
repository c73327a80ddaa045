//! The network between a model's clients and their coordinator, and the coordinator's failovers.
//!
//! Each client has a number, and at most one request in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use super::Schedule;
use crate::shard::{Shard, Ticket};
use crate::test_support::{Driver, Recount};

/// A late request arrives after this many other requests, and a late response after this many polls.
const DELAYS: [usize; 2] = [1, 4];
/// A former coordinator learns of its successor after this many requests to either.
const FORMER_REQUESTS: usize = 12;

/// A lost connection, a timeout or NOT_COORDINATOR. The client does not know whether its request had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Disconnected;

#[derive(Clone, Copy, Debug)]
enum Fault {
    RequestLost,
    ResponseLost,
    /// The client gives up, and its request arrives later.
    RequestLate(usize),
    ResponseLate(usize),
    /// The request arrives twice, and the client gets the second response. librdkafka retries so after a timeout.
    Repeated,
    /// The same, and the coordinator reloads in between.
    RepeatedAfterReload,
    /// The coordinator reloads before the request arrives.
    Reload,
    /// Another broker becomes the coordinator. The former one does not know that, and this client stays with it.
    Replaced,
    /// The client reaches the former coordinator.
    Misdirected,
}

const FAULTS: [Fault; 11] = [
    Fault::RequestLost,
    Fault::ResponseLost,
    Fault::RequestLate(DELAYS[0]),
    Fault::RequestLate(DELAYS[1]),
    Fault::ResponseLate(DELAYS[0]),
    Fault::ResponseLate(DELAYS[1]),
    Fault::Repeated,
    Fault::RepeatedAfterReload,
    Fault::Reload,
    Fault::Replaced,
    Fault::Misdirected,
];

/// A request whose result the client has not received yet.
enum InFlight<S: Shard> {
    Parked(Ticket),
    Done(Result<S::Reply, Disconnected>),
}

/// A coordinator that has been replaced without knowing it. It cannot replicate a record, or prove its leadership.
struct Former<S: Shard> {
    driver: Driver<S>,
    replicated_records: usize,
    /// The client that is still connected to it.
    client: Option<usize>,
    requests_left: usize,
}

/// Describes the state that a repeated request must not change. `None` if a repetition counts as a new request.
pub(crate) type Effect<S> = fn(&Driver<S>, &<S as Shard>::Request) -> Option<String>;

/// Delivers requests and responses, with the faults of a [`Schedule`].
pub(crate) struct Network<S: Shard> {
    /// The real coordinator. A model moves its clock, and changes its metadata.
    pub(crate) coordinator: Driver<S>,
    /// How often the coordinator has reloaded or been replaced.
    pub(crate) failovers: usize,
    /// The clients whose late requests have arrived. A model reads and clears this set.
    pub(crate) overtaken: BTreeSet<usize>,
    former: Option<Former<S>>,
    /// Each client's request, and the polls for which its response is delayed.
    in_flight: BTreeMap<usize, (InFlight<S>, usize)>,
    /// Each late request with its client, and the number of requests that overtake it.
    late: Vec<(usize, S::Request, usize)>,
    effect: Effect<S>,
}

impl<S> Network<S>
where
    S: Shard<Request: Clone + Debug, Reply: Debug, Record: Clone, Settings: Clone> + Recount,
{
    pub(crate) fn new(coordinator: Driver<S>, effect: Effect<S>) -> Self {
        Self {
            coordinator,
            failovers: 0,
            overtaken: BTreeSet::new(),
            former: None,
            in_flight: BTreeMap::new(),
            late: Vec::new(),
            effect,
        }
    }

    /// Sends a client's request. It replaces the client's request in flight, as a new connection would.
    pub(crate) fn send(&mut self, schedule: &mut Schedule, client: usize, request: S::Request) {
        self.count_request(schedule);
        let offered = if self.former.is_some() { &FAULTS[..] } else { &FAULTS[..FAULTS.len() - 1] };
        let fault = schedule.fault(offered);
        schedule.trace(|| format!("{client} sends {request:?}"));

        let failed = InFlight::Done(Err(Disconnected));
        let in_flight = match fault {
            None => (self.deliver(client, request), 0),
            Some(Fault::RequestLost) => (failed, 0),
            Some(Fault::ResponseLost) => {
                self.deliver(client, request);
                (failed, 0)
            }
            Some(Fault::RequestLate(requests)) => {
                self.late.push((client, request, requests));
                (failed, 0)
            }
            Some(Fault::ResponseLate(polls)) => (self.deliver(client, request), polls),
            Some(Fault::Repeated) => (self.deliver_twice(request, |_| {}), 0),
            Some(Fault::RepeatedAfterReload) => (self.deliver_twice(request, Self::reload), 0),
            Some(Fault::Reload) => {
                self.reload();
                (self.deliver(client, request), 0)
            }
            Some(Fault::Replaced) => {
                self.replace(client);
                (self.deliver(client, request), 0)
            }
            Some(Fault::Misdirected) => {
                self.former.as_mut().unwrap().client = Some(client);
                (self.deliver(client, request), 0)
            }
        };
        self.in_flight.insert(client, in_flight);
    }

    /// Whether the client has a request in flight.
    pub(crate) fn is_waiting(&self, client: usize) -> bool {
        self.in_flight.contains_key(&client)
    }

    /// Whether no request or response is under way, and no client uses a former coordinator.
    pub(crate) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty()
            && self.late.is_empty()
            && self.former.as_ref().is_none_or(|former| former.client.is_none())
    }

    /// The result of the client's request; `None` if it has none, or must wait longer.
    pub(crate) fn receive(&mut self, schedule: &Schedule, client: usize) -> Option<Result<S::Reply, Disconnected>> {
        self.collect_replies();
        match self.in_flight.remove(&client)? {
            (InFlight::Done(result), 0) => {
                schedule.trace(|| format!("{client} gets {result:?}"));
                Some(result)
            }
            (in_flight, polls) => {
                self.in_flight.insert(client, (in_flight, polls.saturating_sub(1)));
                None
            }
        }
    }

    /// Closes the client's connection. Its next request goes to the real coordinator.
    pub(crate) fn disconnect(&mut self, client: usize) {
        self.in_flight.remove(&client);
        if let Some(former) = &mut self.former {
            former.client.take_if(|connected| *connected == client);
        }
    }

    fn deliver(&mut self, client: usize, request: S::Request) -> InFlight<S> {
        let Some(former) = self.former.as_mut().filter(|former| former.client == Some(client)) else {
            return InFlight::Parked(self.coordinator.submit(request));
        };
        former.driver.advance(self.coordinator.now - former.driver.now);
        let ticket = former.driver.submit(request);
        let is_replicated = former.driver.log.len() == former.replicated_records;
        let reply = former.driver.take(ticket).filter(|reply| is_replicated && !S::needs_leadership_proof(reply));
        if reply.is_none() {
            former.client = None;
        }
        InFlight::Done(reply.ok_or(Disconnected))
    }

    fn deliver_twice(&mut self, request: S::Request, between: fn(&mut Self)) -> InFlight<S> {
        self.coordinator.submit(request.clone());
        between(self);
        let once = (self.effect)(&self.coordinator, &request);
        let ticket = self.coordinator.submit(request.clone());
        let twice = (self.effect)(&self.coordinator, &request);
        assert!(once.is_none() || once == twice, "retries: {request:?} changed\n{once:?} to\n{twice:?}");
        InFlight::Parked(ticket)
    }

    /// Delivers the late requests that are due, and ends a former coordinator whose time is over.
    fn count_request(&mut self, schedule: &Schedule) {
        for (client, request, overtakers) in std::mem::take(&mut self.late) {
            if overtakers == 0 {
                schedule.trace(|| format!("late: {request:?}"));
                self.coordinator.submit(request);
                self.overtaken.insert(client);
            } else {
                self.late.push((client, request, overtakers - 1));
            }
        }
        self.former.take_if(|former| {
            former.requests_left -= 1;
            former.requests_left == 0
        });
    }

    /// Takes the replies that the coordinator has released. A request that it has forgotten fails.
    fn collect_replies(&mut self) {
        for (in_flight, _) in self.in_flight.values_mut() {
            if let InFlight::Parked(ticket) = *in_flight
                && !self.coordinator.parked.contains_key(&ticket.id)
            {
                *in_flight = InFlight::Done(self.coordinator.take(ticket).ok_or(Disconnected));
            }
        }
    }

    fn reload(&mut self) {
        self.failovers += 1;
        self.coordinator.reload();
    }

    fn replace(&mut self, client: usize) {
        self.collect_replies();
        self.failovers += 1;
        let successor = self.coordinator.successor();
        let driver = std::mem::replace(&mut self.coordinator, successor);
        let replicated_records = driver.log.len();
        self.former = Some(Former { driver, replicated_records, client: Some(client), requests_left: FORMER_REQUESTS });
    }
}
