//! Requests to the transaction coordinator and the share coordinator.

use kafka_protocol::messages::DescribeTransactionsRequest;
use rand::Rng;

use super::{
    history::History,
    strings::{int32, offset, one_of, string},
};
use crate::{
    Outcome,
    raw::{
        share::{SharePartitions, alter_share_offsets, delete_share_offsets},
        text,
        transactions::{add_offsets, add_partitions, commit_in, end, go_on, init},
    },
    zookeeper::setup::{require, until},
};

impl History {
    pub(super) fn step_of_a_transaction(&mut self) -> Outcome {
        if self.producer.id < 0 || self.once_in(8) {
            self.init_producer()?;
        }
        let epoch = if self.once_in(12) { one_of(&mut self.random, &[-1, 0, i16::MAX]) } else { self.producer.epoch };
        let who = self.producer.in_epoch(epoch);
        let (topic, _) = one_of(&mut self.random, &self.topics);

        if self.once_in(2) {
            let partitions = [self.partition(), self.partition()];
            if let Some(response) = self.ask(3, &add_partitions(3, &who, &[(topic, &partitions), ("a", &[0])]))? {
                let row = &response.results_by_topic_v3_and_below[0].results_by_partition[0];
                self.tally.add("AddPartitionsToTxn", row.partition_error_code);
            }
        } else {
            let committer = self.committer();
            let partition = self.partition();
            let mut request = commit_in(&who, &self.group, topic, partition, offset(&mut self.random))
                .with_member_id(text(&committer.member_id))
                .with_generation_id_or_member_epoch(committer.generation);
            request.topics[0].partitions[0].committed_metadata = Some(text(&string(&mut self.random, &["note"])));
            // From version 5 on, the commit itself adds the group to the transaction.
            let version = self.random.random_range(3..=5);
            if version < 5 {
                self.ask(3, &add_offsets(&who, &self.group))?;
            }
            if let Some(response) = self.ask(version, &request)? {
                self.tally.add("TxnOffsetCommit", response.topics[0].partitions[0].error_code);
            }
        }

        let (version, commits) = (self.random.random_range(3..=5), !self.once_in(3));
        if self.once_in(2)
            && let Some(response) = self.ask(version, &end(&who, commits))?
            && self.tally.add("EndTxn", response.error_code)
            && version == 5
        {
            (self.producer.id, self.producer.epoch) = (response.producer_id.0, response.producer_epoch);
        }
        self.until_markers_are_written()
    }

    /// Aborts the open transaction, if there is one.
    pub(super) fn restart_producer(&mut self) -> Outcome {
        self.producer.id = -1;
        self.ask(4, &init(&self.producer))?;
        self.until_markers_are_written()
    }

    fn init_producer(&mut self) -> Outcome {
        let request =
            if self.producer.id >= 0 && self.once_in(2) { go_on(&self.producer) } else { init(&self.producer) };
        let request = request.with_transaction_timeout_ms(int32(&mut self.random, 600_000));
        if let Some(response) = self.ask(4, &request)? {
            self.tally.add("InitProducerId", response.error_code);
            (self.producer.id, self.producer.epoch) = (response.producer_id.0, response.producer_epoch);
        }
        Ok(())
    }

    /// A marker that is still due would change the offsets at an unknown time.
    fn until_markers_are_written(&mut self) -> Outcome {
        let ids = vec![text(&self.producer.transactional_id).into()];
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        until(|| {
            let states = self.ask(0, &request)?.ok_or("no DescribeTransactions")?.transaction_states;
            require(states.iter().all(|it| !it.transaction_state.starts_with("Prepare")), "the transaction is complete")
        })
    }

    /// Changes a share group's state with a request that an admin client or a partition leader would send.
    pub(super) fn change_share_state(&mut self) -> Outcome {
        let (group, partition) = (self.group.clone(), self.partition());
        let (topic, topic_id) = one_of(&mut self.random, &self.topics);
        let state = SharePartitions { group: &group, topic_id, partitions: &[partition] };
        match self.random.random_range(0..8) {
            0 => _ = self.ask(0, &state.delete())?,
            1 => _ = self.ask(0, &delete_share_offsets(&group, &[topic, topic]))?,
            2 => self.reset_share_offsets()?,
            _ => {
                let epochs = (int32(&mut self.random, 0), int32(&mut self.random, 0));
                let start_offset = offset(&mut self.random);
                self.ask(0, &state.initialize(epochs.0, start_offset))?;
                self.ask(0, &state.read(epochs.1))?;
                for _ in 0..2 {
                    self.write_share_state(state, epochs)?;
                }
            }
        }
        Ok(())
    }

    /// Sends AlterShareGroupOffsets, which succeeds only for an empty share group or a new group.
    pub(super) fn reset_share_offsets(&mut self) -> Outcome {
        let (topic, _) = one_of(&mut self.random, &self.topics);
        let rows = [(); 2].map(|()| (self.partition(), offset(&mut self.random)));
        if let Some(response) = self.ask(0, &alter_share_offsets(&self.group, &[(topic, &rows)]))? {
            self.tally.add("AlterShareGroupOffsets", response.error_code);
        }
        Ok(())
    }

    /// The batches may overlap, and may end before they begin.
    fn write_share_state(&mut self, state: SharePartitions<'_>, epochs: (i32, i32)) -> Outcome {
        let random = &mut self.random;
        let mut request = state.write(epochs, offset(random), &[(0, 0, 0, 0); 3]);
        let row = &mut request.topics[0].partitions[0];
        row.delivery_complete_count = int32(random, 0);
        for batch in &mut row.state_batches {
            (batch.first_offset, batch.last_offset) = (offset(random), offset(random));
            batch.delivery_state = one_of(random, &[0, 1, 2, 3, 4, -1, i8::MAX]);
            batch.delivery_count = one_of(random, &[0, 1, 2, -1, i16::MAX]);
        }
        if let Some(response) = self.ask(1, &request)? {
            self.tally.add("WriteShareGroupState", response.results[0].partitions[0].error_code);
        }
        Ok(())
    }
}
