import assert from "node:assert/strict";
import { test } from "node:test";
import { Kafka } from "kafkajs";
import { start } from "milena-broker";

test("an order survives its leader", async (t) => {
  const milena = await start({ nodes: 3, topics: ["orders:1"] });
  const kafka = new Kafka({ brokers: milena.bootstrapServers.split(","), retry: { retries: 10 } });
  const [producer, admin] = [kafka.producer(), kafka.admin()];
  t.after(() => Promise.all([producer.disconnect(), admin.disconnect()]).finally(milena.stop));
  await Promise.all([producer.connect(), admin.connect()]);
  await producer.send({ topic: "orders", messages: [{ value: "first" }] });

  const { topics } = await admin.fetchTopicMetadata({ topics: ["orders"] });
  await milena.kill(topics[0].partitions[0].leader);

  const [{ baseOffset }] = await producer.send({ topic: "orders", messages: [{ value: "second" }] });
  assert.equal(baseOffset, "1");
});
