"""read.py BROKER GROUP COUNT TOPIC...: reads so many events as a member of a group, and says where they were."""

import sys
from itertools import islice

from kafka import KafkaConsumer

broker, group, count, *topics = sys.argv[1:]
consumer = KafkaConsumer(*topics, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest")
consumer.topics()  # It joins only once if it knows the partitions before.
records = list(islice(consumer, int(count)))
consumer.commit()
consumer.close()

events = {record.value for record in records}
hosts = {record.key for record in records}
partitions = {(record.topic, record.partition) for record in records}
print(f"{group}: {len(events)} events of {len(hosts)} hosts from {len(partitions)} partitions")
