//! The loads on the coordinators. Each function sets up one size, and adds its clients to the load.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, HeartbeatResponse, JoinGroupResponse, OffsetCommitRequest, SyncGroupResponse,
};
use milena_metadata::image::ConfigResourceType;
use milena_protocol::messages::share_fetch::ShareFetchRequest;
use tokio::{sync::Semaphore, time::sleep};

use super::{
    link::{Frame, Link},
    meter::Load,
    records::{PRODUCE, by_name, one_record, write},
    site::Site,
};
use crate::{
    Outcome,
    bench::load::consumer::Member,
    raw::{
        groups::{Identity, commit, committed, consumer_assignment, coordinator_of, heartbeat, join_as_consumer, sync},
        share::{ACCEPT, acknowledged, share_fetch, share_heartbeat, share_join},
        transactions::{self, Producer},
    },
    scenarios::produce::now_ms,
};

const JOIN: i16 = 9;
const SYNC: i16 = 5;
const HEARTBEAT: i16 = 4;
const COMMIT: i16 = 9;
const PROTOCOL: (&str, &str) = ("consumer", "range");

/// The key types of FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// The connections of a load whose size is not a number of clients.
const CLIENTS: usize = 5;
/// How many producers of a client have no open transaction. Each commit thus ends before its producer is used again.
const RESTING_PRODUCERS: usize = 10;

/// All share consumers wait on one partition. One of them gets each record, and accepts it with its next fetch.
pub(super) async fn share_consumers(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (name, mut link) = (site.topic(&[])?, coordinator(site, GROUP).await?);
    site.configure(ConfigResourceType::Group, &name, "share.auto.offset.reset", "earliest").await?;
    let mut beat = link.ask(1, &share_join(&name, "member-0", &[&name])).await?;
    let topic_id = loop {
        if let Some(row) = beat.assignment.iter().flat_map(|it| &it.topic_partitions).next() {
            break row.topic_id;
        }
        sleep(Duration::from_millis(20)).await;
        beat = link.ask(1, &share_heartbeat(&name, "member-0", beat.member_epoch)).await?;
    };

    let delivered = Rc::new(Semaphore::new(0));
    for index in 0..size {
        let (group, member, delivered) = (name.clone(), format!("member-{index}"), Rc::clone(&delivered));
        let mut link = site.link().await?;
        if index > 0 {
            link.ask(1, &share_join(&group, &member, &[&group])).await?;
        }
        load.background(async move {
            let mut acquired = Vec::new();
            for epoch in 0..i32::MAX {
                let request = share_fetch(&group, &member, epoch, vec![acknowledged(topic_id, 0, &acquired)]);
                let response = link.ask(1, &ShareFetchRequest { max_wait_ms: 5000, ..request }).await?;
                let ranges =
                    response.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.acquired_records);
                acquired = ranges.map(|range| (range.first_offset, range.last_offset, &[ACCEPT][..])).collect();
                delivered.add_permits(acquired.iter().map(|(first, last, _)| (last - first + 1) as usize).sum());
            }
            Ok(())
        });
    }

    let record = write(&name, 1, &one_record())?;
    load.client(1.0, async move || {
        link.call(&record).await?;
        delivered.acquire().await?.forget();
        Ok(())
    });
    Ok(())
}

/// `size` transactions are open on one partition. A step opens another one with a record, and commits the oldest.
pub(super) async fn transactions(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let topic = site.topic(&[])?;
    for client in 0..CLIENTS.min(size) {
        let (topic, mut link) = (topic.clone(), coordinator(site, TRANSACTION).await?);
        let (open, mut producers) = ((client..size).step_by(CLIENTS).len(), VecDeque::new());
        for index in 0..open + RESTING_PRODUCERS {
            let new = Producer::new(&format!("{topic}-{client}-{index}"));
            let given = link.ask(4, &transactions::init(&new)).await?;
            producers.push_back(new.with_id(*given.producer_id).in_epoch(given.producer_epoch));
        }
        for producer in producers.range(..open) {
            begin(&mut link, producer, &topic).await?;
        }
        load.client(1.0, async move || {
            begin(&mut link, &producers[open], &topic).await?;
            let next = link.ask(5, &transactions::end(&producers[0], true)).await?;
            (producers[0].id, producers[0].epoch) = (*next.producer_id, next.producer_epoch);
            producers.rotate_left(1);
            Ok(())
        });
    }
    Ok(())
}

/// Each transaction has a new epoch (KIP-890), so its sequence begins at 0.
async fn begin(link: &mut Link, producer: &Producer, topic: &str) -> Outcome {
    let batch = transactions::batch(producer, 0, "value", now_ms());
    link.ask(PRODUCE, &transactions::produce_in(PRODUCE, producer, by_name(topic), &[(0, batch)])).await.map(drop)
}

/// A step is a rebalance of a classic group: each member joins with a changed subscription, syncs, and sends a heartbeat.
pub(super) async fn classic_members(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (group, mut members) = (site.name(), Vec::new());
    // The others get only their ids. The first rebalance waits for them.
    let mut first = coordinator(site, GROUP).await?;
    let who = found_group(&mut first, &group).await?;
    members.push((first, who));
    for _ in 1..size {
        let mut link = site.link().await?;
        let who = new_member(&mut link, &group).await?;
        members.push((link, who));
    }

    let assignments: Vec<_> = (0..size as i32).map(|partition| consumer_assignment(&group, &[partition])).collect();
    let mut topics = ["odd", "even"];
    load.client(size as f64, async move || {
        topics.reverse();
        for (link, who) in &mut members {
            link.send(&Frame::new(JOIN, &join_as_consumer(JOIN, who, &[&group, topics[0]]))?).await?;
        }
        for (link, who) in &mut members {
            let joined: JoinGroupResponse = link.receive(JOIN).await?;
            who.generation = joined.generation_id;
            // Only the leader's response lists the members.
            let rows = joined.members.iter().zip(&assignments).map(|(it, bytes)| (it.member_id.as_str(), &bytes[..]));
            link.send(&Frame::new(SYNC, &sync(SYNC, who, PROTOCOL, &rows.collect::<Vec<_>>()))?).await?;
        }
        for (link, who) in &mut members {
            if link.receive::<SyncGroupResponse>(SYNC).await?.assignment.is_empty() {
                return Err("a member has no assignment".into());
            }
            link.send(&Frame::new(HEARTBEAT, &heartbeat(HEARTBEAT, who))?).await?;
        }
        for (link, _) in &mut members {
            link.receive::<HeartbeatResponse>(HEARTBEAT).await?;
        }
        Ok(())
    });
    Ok(())
}

/// In a group of KIP-848 with a partition for each member, one more member joins and leaves. All send a heartbeat after each.
pub(super) async fn consumer_members(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let (topic, mut visitor_link, mut members) = (site.wide_topic(size)?, coordinator(site, GROUP).await?, Vec::new());
    for index in 0..size {
        let (mut link, mut member) = (site.link().await?, Member::new(&site.name(), index));
        let joined = link.ask(1, &member.join(&topic)).await?;
        member.follow(&joined)?;
        members.push((link, member));
    }

    let mut visitor = Member::new(&site.name(), size);
    load.client(2.0 * (size + 1) as f64, async move || {
        for change in [visitor.join(&topic), visitor.leave()] {
            visitor_link.ask(1, &change).await?;
            for (link, member) in &mut members {
                link.send(&Frame::new(1, &member.beat())?).await?;
            }
            for (link, member) in &mut members {
                member.follow(&link.receive::<ConsumerGroupHeartbeatResponse>(1).await?)?;
            }
        }
        Ok(())
    });
    Ok(())
}

/// `size` classic groups have one member each. In turn they send a heartbeat and commit an offset.
pub(super) async fn groups(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let topic = site.wide_topic(1)?;
    for client in 0..CLIENTS.min(size) {
        let (mut link, mut frames) = (coordinator(site, GROUP).await?, VecDeque::new());
        for index in (client..size).step_by(CLIENTS) {
            let who = found_group(&mut link, &format!("{}-{index}", site.name())).await?;
            frames.push_back((Frame::new(HEARTBEAT, &heartbeat(HEARTBEAT, &who))?, offsets(&who, &topic, 1)?));
        }
        load.client(2.0, async move || {
            frames.rotate_left(1);
            link.call(&frames[0].0).await?;
            link.call(&frames[0].1).await.map(drop)
        });
    }
    Ok(())
}

/// A few groups commit the offsets of `size` partitions in each request.
pub(super) async fn commits(site: &Site, size: usize, load: &mut Load) -> Outcome {
    let topic = site.wide_topic(size)?;
    for client in 0..CLIENTS {
        let mut link = coordinator(site, GROUP).await?;
        let frame = offsets(&found_group(&mut link, &format!("{}-{client}", site.name())).await?, &topic, size)?;
        load.client(size as f64, async move || link.call(&frame).await.map(drop));
    }
    Ok(())
}

fn offsets(who: &Identity, topic: &str, partitions: usize) -> Outcome<Frame<OffsetCommitRequest>> {
    let rows = (0..partitions as i32).map(|partition| committed(partition, 0)).collect();
    Frame::new(COMMIT, &commit(COMMIT, who, by_name(topic), rows))
}

/// Connects to the only node. The first FindCoordinator creates the internal topic.
async fn coordinator(site: &Site, key_type: i8) -> Outcome<Link> {
    let mut link = site.link().await?;
    link.ask(4, &coordinator_of(4, &site.name(), key_type)).await?;
    Ok(link)
}

/// Gets the id of a new member of a classic group.
async fn new_member(link: &mut Link, group: &str) -> Outcome<Identity> {
    let nobody = Identity { group: group.to_owned(), ..Identity::default() };
    Ok(nobody.called(&link.ask(JOIN, &join_as_consumer(JOIN, &nobody, &[group])).await?.member_id))
}

/// Makes a stable classic group with one member.
async fn found_group(link: &mut Link, group: &str) -> Outcome<Identity> {
    let mut who = new_member(link, group).await?;
    who.generation = link.ask(JOIN, &join_as_consumer(JOIN, &who, &[group])).await?.generation_id;
    link.ask(SYNC, &sync(SYNC, &who, PROTOCOL, &[(&who.member_id, &consumer_assignment(group, &[0]))])).await?;
    Ok(who)
}
