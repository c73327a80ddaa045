// The options, the commands that the manual's examples do not use, and the report of a failed test.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Kafka } from "kafkajs";
import { start, withCluster } from "milena-broker";

/** @type {(milena: import("milena-broker").Cluster, config?: Partial<import("kafkajs").KafkaConfig>) => Kafka} */
const client = (milena, config) =>
  new Kafka({ brokers: milena.bootstrapServers.split(","), retry: { retries: 10 }, ...config });

/**
 * Sends one record, and returns the name of its error.
 * @param {Kafka} kafka
 */
async function send(kafka) {
  const producer = kafka.producer();
  await producer.connect();
  const sent = producer.send({ topic: "orders", messages: [{ value: "value", partition: 0 }] });
  return sent.then(() => "NONE", (error) => (error.cause ?? error).type ?? `${error}`).finally(() => producer.disconnect());
}

async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  await once(server.close(), "close");
  return port;
}

test("rules select requests, and leaders and coordinators move", (t) =>
  withCluster({ nodes: 3, topics: { orders: 2 } }, async (milena) => {
    const [till, admin] = [client(milena, { clientId: "till" }), client(milena, { clientId: "clerk" }).admin()];
    t.after(() => admin.disconnect());
    await admin.connect();
    assert.equal((await milena.moveLeader("orders", 0, 2)).address, milena.nodes[1].address);
    const { partitions } = (await admin.fetchTopicMetadata({ topics: ["orders"] })).topics[0];
    assert.deepEqual([partitions.length, partitions.find((it) => it.partitionId === 0)?.leader], [2, 2]);

    const elsewhere = await milena.fail("Produce", "MESSAGE_TOO_LARGE", { node: 1 });
    const rule = await milena.fail("Produce", "MESSAGE_TOO_LARGE", { count: Infinity, clientId: "till" });
    const errors = [await send(till), await send(till), await send(client(milena))];
    assert.deepEqual(errors, ["MESSAGE_TOO_LARGE", "MESSAGE_TOO_LARGE", "NONE"]);
    await milena.clearRules();
    const rules = [elsewhere, rule, await milena.loseRequest("Produce", { count: 2 }), await milena.delay("Produce", 10)];
    assert.equal(await send(till), "NONE");
    assert.deepEqual(await Promise.all(rules.map((it) => it.fired())), [0, 2, 2, 1]);

    await assert.rejects(milena.fail("Prodce", "MESSAGE_TOO_LARGE"), /Prodce/);
    await assert.rejects(milena.loseResponse("Produce", { count: NaN }), /count|NaN/);
    // @ts-expect-error: JavaScript has no type check that would find this mistake.
    await assert.rejects(milena.loseResponse("Produce", 2), /must be a plain object/);

    assert.equal(await milena.disconnect({ clientId: "nobody" }), 0);
    assert.ok((await milena.disconnect({ clientId: "clerk" })) > 0);
    assert.equal((await milena.moveGroupCoordinator("shop", 3)).id, 3);
    assert.equal(await milena.expel("shop", { clientId: "nobody" }), 0);
    // @ts-expect-error: without the check, this mistake would expel all members.
    await assert.rejects(milena.expel("shop", "till"), /must be a plain object/);
    await milena.stopNode(2);
    assert.equal(await send(till), "NONE");
  }));

test("only the admin needs no ACLs", () =>
  withCluster({ topics: "orders", acls: true, tls: true }, async (milena) => {
    const ssl = { ca: readFileSync(`${milena.caFile}`) };
    const as = (/** @type {string} */ username) =>
      client(milena, { ssl, sasl: { mechanism: "scram-sha-256", username, password: milena.users[username] } });
    assert.deepEqual([await send(as("admin")), await send(as("alice"))], ["NONE", "TOPIC_AUTHORIZATION_FAILED"]);
    const env = { ...process.env, ...milena.env };
    assert.match(execFileSync("node_modules/.bin/milena", ["topics", "--list"], { env, encoding: "utf8" }), /orders/);
  }));

test("a directory keeps topics and ports, and a short retention removes a record", async (t) => {
  const [dir, port, schemaRegistryPort] = [mkdtempSync(join(tmpdir(), "kept-")), await freePort(), await freePort()];
  const topicConfigs = { orders: { "retention.ms": 1 } };
  await withCluster({ dir, port, schemaRegistryPort, topics: ["orders"], topicConfigs }, async (milena) => {
    assert.equal(milena.schemaRegistryUrl, `http://127.0.0.1:${schemaRegistryPort}`);
    assert.equal(await send(client(milena)), "NONE");
  });

  await withCluster({ dir, fastRetention: true }, async (milena) => {
    assert.equal(milena.bootstrapServers, `127.0.0.1:${port}`);
    const admin = client(milena).admin();
    t.after(() => admin.disconnect());
    for (let i = 0; (await admin.fetchTopicOffsets("orders"))[0].low !== "1"; i++) assert.ok(await sleep(100, i < 600));
  });
});

test("a wrong option fails at once", async () => {
  /** @type {[object, RegExp][]} */
  const cases = [
    [{ topics: new Map([["orders", 3]]) }, /topics must be a plain object/],
    [{ topics: { orders: { partitions: 3 } } }, /--topic orders/],
    [{ topicConfigs: { orders: "retention.ms=1" } }, /topicConfigs.orders must be a plain object/],
    [{ sasl: "plain" }, /sasl must be true or false/],
    [{ dir: null }, /dir must be a string/],
    [{ port: 70_000 }, /--port/],
  ];
  for (const [options, message] of cases) await assert.rejects(start(options), message);
});

test("the error of a failed test has the logs, which are kept", async () => {
  const error = await withCluster({ sasl: true }, (milena) => assert.fail(milena.clientConfig["security.protocol"])).catch((it) => it);
  assert.ok(error instanceof assert.AssertionError);
  for (const text of [error.message, `${error.stack}`]) assert.match(text, /SASL_PLAINTEXT\n[^]*Bootstrap server/);
  assert.ok(existsSync(`${error.message.match(/\/\S*\.log/)}`));
});

test("the recipe for Vitest passes, and reports the logs after a failure", () => {
  writeFileSync("failing.spec.mjs", readFileSync("orders.spec.mjs", "utf8").replace(".rejects.", ".rejects.not."));
  for (const [file, status] of Object.entries({ "orders.spec.mjs": 0, "failing.spec.mjs": 1 })) {
    const run = spawnSync("node_modules/.bin/vitest", ["run", file], { encoding: "utf8", timeout: 300_000 });
    assert.deepEqual([run.status, run.stderr.includes("Bootstrap server")], [status, status === 1], run.stderr);
  }
});
