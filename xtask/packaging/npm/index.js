"use strict";
// Starts Milena, a Kafka-compatible broker, for a test. The packaging generates `index.d.ts` from the types here.

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

/** @typedef {Record<string, string | number | boolean>} Configs */

/**
 * @typedef {object} Options
 * @property {number} [nodes] How many brokers; 1 by default.
 * @property {string | string[] | Record<string, number>} [topics] Topics to create first: `{orders: 3}` or `["orders:3"]`.
 * @property {Record<string, Configs>} [topicConfigs] Configs of these topics.
 * @property {Configs} [overrides] Broker configs.
 * @property {number} [port] The first node's port; the others use the next ports. By default, nodes get free ports.
 * @property {number} [schemaRegistryPort] Like `port`, for the schema registry.
 * @property {string} [dir] Keeps the data and the logs in this directory, instead of a temporary one.
 * @property {boolean} [sasl] Clients must log in as one of the cluster's `users`.
 * @property {boolean} [tls] Clients must use TLS, and trust the cluster's `caFile`.
 * @property {boolean} [acls] Enables SASL and the authorizer. Only the user `admin` needs no ACLs.
 * @property {boolean} [fastRetention] A short retention acts within seconds.
 */

/**
 * One broker. Its addresses stay the same across restarts.
 * @typedef {{id: number, address: string, schemaRegistryUrl: string, consoleUrl: string, metricsUrl: string, log: string}} Node
 */

/**
 * Selects the requests that a rule affects. `count` is 1 by default; `Infinity` means every request until `clearRules`.
 * @typedef {{count?: number, node?: number, topic?: string, clientId?: string}} Requests
 */

/**
 * A fault that the cluster applies to matching requests.
 * @typedef {object} Rule
 * @property {() => Promise<number>} fired How many requests the rule has affected so far.
 */

/**
 * Each command resolves when it has taken effect. The first node is 1. APIs and errors have Kafka's names, such as
 * `Produce` and `NOT_LEADER_OR_FOLLOWER`.
 * @typedef {object} Cluster
 * @property {string} bootstrapServers The comma-separated addresses of all nodes.
 * @property {string} schemaRegistryUrl
 * @property {Node[]} nodes
 * @property {Record<string, string>} clientConfig The configs that connect a client of librdkafka, with SASL as the user `admin`.
 * @property {Record<string, string>} env The environment variables that lead a child process, such as `milena topics`, to this cluster.
 * @property {Record<string, string>} users The password of each SASL user.
 * @property {string | null} caFile With TLS, the certificate of the CA in PEM format.
 * @property {(node: number) => Promise<void>} kill Kills a node with SIGKILL.
 * @property {(node: number) => Promise<void>} stopNode Stops a node with a controlled shutdown.
 * @property {(node: number) => Promise<void>} start Starts a killed or stopped node again, and waits until it accepts clients.
 * @property {(node: number) => Promise<void>} pause Freezes a node. Its connections stay open.
 * @property {(node: number) => Promise<void>} resume Lets a paused node continue.
 * @property {(api: string, error: string | number, requests?: Requests) => Promise<Rule>} fail Responds to the next request with an error, without executing it.
 * @property {(api: string, requests?: Requests) => Promise<Rule>} loseResponse Executes the next request, and closes its connection instead of responding.
 * @property {(api: string, requests?: Requests) => Promise<Rule>} loseRequest Closes the connection of the next request, without executing it.
 * @property {(api: string, ms: number, requests?: Requests) => Promise<Rule>} delay Executes the next request only after a delay.
 * @property {() => Promise<void>} clearRules Removes all rules, and ends running delays.
 * @property {(clients?: {node?: number, clientId?: string}) => Promise<number>} disconnect Closes the connections of clients, and returns their number.
 * @property {(group: string, members?: {clientId?: string}) => Promise<number>} expel Removes members from a group, as their session timeouts would. Returns their number.
 * @property {(topic: string, partition: number, node?: number) => Promise<Node>} moveLeader Makes `node`, or any other node, the partition's leader.
 * @property {(group: string, node?: number) => Promise<Node>} moveGroupCoordinator Makes `node`, or any other node, the group's coordinator.
 * @property {(transactionalId: string, node?: number) => Promise<Node>} moveTransactionCoordinator The same for a `transactional.id`.
 * @property {() => Promise<string>} keepLogs Keeps the log files after the cluster has stopped. Returns the path and the end of each node's log.
 * @property {() => Promise<void>} stop Stops all nodes, and removes their data unless `dir` was given.
 */

/**
 * Starts a cluster on loopback. It runs until `stop` is called, or until this process exits or is killed.
 * @param {Options} [options]
 * @returns {Promise<Cluster>}
 */
async function start(options = {}) {
  const given = entries("options", options).filter(([, value]) => value !== undefined);
  const { ready, ask, stop } = await launch(given.flatMap(([name, value]) => wordsOf(name, value)));

  /** @type {(command: string) => (node: number) => Promise<void>} */
  const onNode = (command) => async (node) => void (await ask(command, { node }));
  /** @type {(command: string, fields: object, requests?: Requests) => Promise<Rule>} */
  const addRule = async (command, fields, requests = {}) => {
    const { rule } = await ask(command, { ...Object.fromEntries(entries("requests", requests)), ...fields });
    return { fired: async () => (await ask("fired", { rule })).fired };
  };
  /** @type {Omit<Cluster, keyof typeof ready>} */
  const commands = {
    kill: onNode("kill"),
    stopNode: onNode("stop"),
    start: onNode("start"),
    pause: onNode("pause"),
    resume: onNode("resume"),
    fail: (api, error, requests) => addRule("fail", { api, error }, requests),
    loseResponse: (api, requests) => addRule("lose_response", { api }, requests),
    loseRequest: (api, requests) => addRule("lose_request", { api }, requests),
    delay: (api, ms, requests) => addRule("delay", { api, ms }, requests),
    clearRules: async () => void (await ask("clear", {})),
    disconnect: async (clients = {}) => (await ask("disconnect", clients)).connections,
    expel: async (group, members = {}) =>
      (await ask("expel", { ...Object.fromEntries(entries("members", members)), group })).members,
    moveLeader: async (topic, partition, node) => (await ask("move_leader", { topic, partition, node })).node,
    moveGroupCoordinator: async (group, node) => (await ask("move_coordinator", { group, node })).node,
    moveTransactionCoordinator: async (id, node) => (await ask("move_coordinator", { transactionalId: id, node })).node,
    keepLogs: async () => (await ask("keep_logs", {})).report,
    stop,
  };
  return { ...ready, ...commands };
}

/**
 * Runs `test` with a new cluster, and then stops the cluster. If `test` fails, the logs are kept, and the error's
 * message shows their ends.
 * @template T
 * @param {Options} options
 * @param {(cluster: Cluster) => T | Promise<T>} test
 * @returns {Promise<T>}
 */
async function withCluster(options, test) {
  const cluster = await start(options);
  try {
    return await test(cluster);
  } catch (thrown) {
    const logs = await cluster.keepLogs().catch(String);
    // Under Jest, Node's own errors are not instances of the global Error.
    const error = /** @type {Error} */ (typeof Object(thrown).stack === "string" ? thrown : new Error(String(thrown)));
    const message = `${error.message}\n\n${logs}`;
    // Some reporters print the message, and others the stack. Reflect does not throw if the error is frozen.
    Reflect.defineProperty(error, "stack", { value: error.stack?.replace(error.message, () => message) });
    Reflect.defineProperty(error, "message", { value: message });
    throw error;
  } finally {
    await cluster.stop();
  }
}

/**
 * Translates one option for `milena dev`, which checks its value.
 * @type {(name: string, value: unknown) => string[]}
 */
function wordsOf(name, value) {
  /** @type {(name: string, configs: unknown) => string[]} */
  const pairs = (name, configs) => entries(name, configs).map(([key, it]) => `${key}=${it}`);
  const flag = `--${separate(name, "-")}`;
  switch (name) {
    case "topics":
      if (typeof value === "string" || Array.isArray(value)) return [value].flat().map((topic) => `--topic=${topic}`);
      return entries(name, value).map(([topic, partitions]) => `--topic=${topic}:${partitions}`);
    case "topicConfigs":
      return entries(name, value).flatMap(([topic, configs]) =>
        pairs(`${name}.${topic}`, configs).map((pair) => `--topic-config=${topic}:${pair}`),
      );
    case "overrides":
      return pairs(name, value).map((pair) => `--override=${pair}`);
    case "dir":
      if (typeof value !== "string") throw new TypeError("dir must be a string");
      return [`${flag}=${value}`];
    case "nodes":
    case "port":
    case "schemaRegistryPort":
      return [`${flag}=${value}`];
    case "sasl":
    case "tls":
    case "acls":
    case "fastRetention":
      if (typeof value !== "boolean") throw new TypeError(`${name} must be true or false`);
      return value ? [flag] : [];
    default:
      throw new TypeError(
        `${name} is not an option; the options are nodes, topics, topicConfigs, overrides, port, schemaRegistryPort, ` +
          "dir, sasl, tls, acls and fastRetention",
      );
  }
}

/**
 * Runs `milena dev --json`, and waits until its cluster is ready.
 * @param {string[]} options
 */
async function launch(options) {
  // In its own session, the cluster survives Ctrl-C and stays available for the tests' teardown.
  const launcher = spawn(binary(), ["dev", "--json", ...options], { detached: true });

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
  /** @type {(command: string, fields: object) => Promise<any>} */
  const ask = async (command, fields) => {
    const renamed = entries(`the argument of ${command}`, fields).map(([name, value]) => [separate(name, "_"), value]);
    launcher.stdin.write(`${JSON.stringify({ ...Object.fromEntries(renamed), command }, spellNumbers)}\n`);
    const response = await read();
    if (!response.ok) throw new Error(response.error);
    return response;
  };
  const stop = async () => {
    launcher.kill();
    await waitFor(ended);
  };

  /** @type {Pick<Cluster, "bootstrapServers" | "schemaRegistryUrl" | "nodes" | "clientConfig" | "env" | "users" | "caFile">} */
  const ready = await read();
  return { ready, ask, stop };
}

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
 * Unlike `Object.entries`, it refuses a number, an array or a Map, which would silently lose their content.
 * @type {(name: string, value: unknown) => [string, unknown][]}
 */
function entries(name, value) {
  if (Object.prototype.toString.call(value) !== "[object Object]") throw new TypeError(`${name} must be a plain object`);
  return Object.entries(Object(value));
}

/** @type {(name: string, separator: string) => string} */
function separate(name, separator) {
  return name.replace(/[A-Z]/g, (letter) => separator + letter.toLowerCase());
}

/**
 * JSON would write NaN and Infinity as null, which means every request, or every node.
 * @type {(key: string, value: unknown) => unknown}
 */
function spellNumbers(key, value) {
  if (key === "count" && value === Infinity) return null;
  return typeof value === "number" && !Number.isFinite(value) ? String(value) : value;
}

/**
 * Renames the fields of a response. The names of environment variables are in upper case, and stay unchanged.
 * @type {(key: string, value: unknown) => unknown}
 */
function camelCase(_key, value) {
  if (value === null || typeof value !== "object" || Array.isArray(value)) return value;
  const renamed = Object.entries(value).map(([key, it]) => [key.replace(/_([a-z])/g, (_, first) => first.toUpperCase()), it]);
  return Object.fromEntries(renamed);
}

module.exports = { start, withCluster };
