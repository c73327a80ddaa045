"use strict";
// Starts Milena, a Kafka-compatible broker, for a test. The packaging generates `index.d.ts` from the types here.

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

/**
 * @typedef {object} Options
 * @property {number} [nodes] How many brokers; 1 by default.
 * @property {string | string[]} [topics] Topics to create first, each as `name:partitions`.
 * @property {Record<string, string | number | boolean>} [overrides] Broker configs.
 */

/**
 * One broker. Its addresses stay the same across restarts.
 * @typedef {{id: number, address: string, schemaRegistryUrl: string, consoleUrl: string, metricsUrl: string, log: string}} Node
 */

/**
 * @typedef {object} Cluster
 * @property {string} bootstrapServers The comma-separated addresses of all nodes.
 * @property {string} schemaRegistryUrl
 * @property {Node[]} nodes
 * @property {(node: number) => Promise<void>} kill Kills a node with SIGKILL. The first node is 1.
 * @property {(node: number) => Promise<void>} start Starts a killed node again, and waits until it accepts clients.
 * @property {(node: number) => Promise<void>} pause Freezes a node. Its connections stay open.
 * @property {(node: number) => Promise<void>} resume Lets a paused node continue.
 * @property {() => Promise<void>} stop Stops all nodes, and removes their data.
 */

/** @returns {string} */
function binary() {
  const name = `milena-broker-${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${name}/milena`);
  } catch (cause) {
    throw new Error(`Install the package ${name}, which has Milena's binary for this machine`, { cause });
  }
}

/**
 * Starts a fresh cluster on loopback. It runs until `stop` is called, or until this process exits or is killed.
 * @param {Options} [options]
 * @returns {Promise<Cluster>}
 */
async function start({ nodes = 1, topics = [], overrides = {}, ...unknown } = {}) {
  const [name] = Object.keys(unknown);
  if (name) throw new TypeError(`${name} is not an option; the options are nodes, topics and overrides`);
  const keys = Object.entries(overrides).map(([key, value]) => `--override=${key}=${value}`);
  const words = ["dev", "--json", `--nodes=${nodes}`, ...[topics].flat().map((topic) => `--topic=${topic}`), ...keys];
  // In its own session, the cluster survives Ctrl-C and stays available for the tests' teardown.
  const launcher = spawn(binary(), words, { detached: true });

  let errors = "";
  launcher.stderr.on("data", (text) => (errors += text));
  launcher.on("error", (error) => (errors += error.message));
  // If the launcher has exited, reading the command's response reports that.
  launcher.stdin.on("error", () => {});
  const ended = new Promise((resolve) => launcher.on("close", resolve));
  const lines = createInterface({ input: launcher.stdout })[Symbol.asyncIterator]();

  // Only a call that is under way keeps Node running, so a test that never calls `stop` still ends.
  const pipes = /** @type {import("node:net").Socket[]} */ ([launcher.stdin, launcher.stdout, launcher.stderr]);
  for (const handle of [launcher, ...pipes]) handle?.unref();
  /** @type {<T>(promise: Promise<T>) => Promise<T>} */
  const waitFor = (promise) => {
    const timer = setInterval(() => {}, 60_000);
    return promise.finally(() => clearInterval(timer));
  };

  const read = async () => {
    const line = await waitFor(lines.next());
    if (line.done) {
      await waitFor(ended);
      throw new Error(errors.trim() || "the cluster has stopped");
    }
    return JSON.parse(line.value, camelCase);
  };
  /** @type {(action: string) => (node: number) => Promise<void>} */
  const command = (action) => async (node) => {
    launcher.stdin.write(`${action} ${node}\n`);
    const { error } = await read();
    if (error) throw new Error(error);
  };
  const stop = async () => {
    launcher.kill();
    await waitFor(ended);
  };

  const ready = await read();
  return { ...ready, kill: command("kill"), start: command("start"), pause: command("pause"), resume: command("resume"), stop };
}

/** @type {(key: string, value: unknown) => unknown} */
function camelCase(_key, value) {
  if (value === null || typeof value !== "object" || Array.isArray(value)) return value;
  const renamed = Object.entries(value).map(([key, it]) => [key.replace(/_(.)/g, (_, first) => first.toUpperCase()), it]);
  return Object.fromEntries(renamed);
}

module.exports = { start };
