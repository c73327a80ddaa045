// The two clients for Node. The first argument is `confluent` or `kafkajs`; `compat-tests/src/schemas/clients.rs` explains the others.
const fs = require("fs");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");
const kafkajs = require("@kafkajs/confluent-schema-registry");

/** @typedef {"avsc" | "proto" | "json"} Kind */
/**
 * @typedef {object} Library
 * @property {(kind: Kind, topic: string, order: object, action: string, headers: Record<string, Buffer>) => Promise<Buffer>} write
 * @property {(kind: Kind, topic: string, value: Buffer) => Promise<unknown>} read
 */

const [name, url, ...tasks] = process.argv.slice(2);
const { AVRO, PROTOBUF, JSON: JSON_SCHEMA } = kafkajs.SchemaType;
const TYPES = /** @type {const} */ ({ avsc: AVRO, proto: PROTOBUF, json: JSON_SCHEMA });
const { VALUE } = confluent.SerdeType;

/** @param {string} file */
const text = (file) => fs.readFileSync(file, "utf8");
/** @param {Kind} kind */
const references = (kind) => [{ name: kind === "avsc" ? "shop.Customer" : `customer.${kind}`, subject: `customer.${kind}`, version: 1 }];

/** @type {Library} */
const withConfluent = {
  async write(kind, topic, order, action, headers) {
    const client = new confluent.SchemaRegistryClient({ baseURLs: [url] });
    const [registers, [strategy, place]] = [action !== "lookup", action.split(",")];
    const record = kind === "json" ? "Order" : "shop.Order";
    const subject = { RecordName: record, TopicRecordName: `${topic}-${record}` }[strategy] ?? `${topic}-value`;
    const schemaIdSerializer = place === "header" ? confluent.HeaderSchemaIdSerializer : confluent.PrefixSchemaIdSerializer;
    if (kind === "proto") {
      const files = protobuf.createFileRegistry(protobuf.fromJsonString(FileDescriptorSetSchema, text("descriptors.json")));
      const message = /** @type {protobuf.DescMessage} */ (files.getMessage("shop.Order"));
      const { RECORD, TOPIC_RECORD } = confluent.SubjectNameStrategyType;
      const subjectNameStrategyType = { RecordName: RECORD, TopicRecordName: TOPIC_RECORD }[strategy];
      const registry = protobuf.createMutableRegistry(files);
      const settings = { autoRegisterSchemas: registers, registry, subjectNameStrategyType, schemaIdSerializer };
      return new confluent.ProtobufSerializer(client, VALUE, settings).serialize(topic, protobuf.create(message, { ...order }), headers);
    }

    // In these formats, automatic registration guesses a schema from the value, and so has no references.
    const find = registers ? client.register.bind(client) : client.getId.bind(client);
    const schemaType = TYPES[kind];
    await find(`customer.${kind}`, { schemaType, schema: text(`customer.${kind}`) }, false);
    const useSchemaId = await find(subject, { schemaType, schema: text(`order.${kind}`), references: references(kind) }, false);
    const settings = { useSchemaId, schemaIdSerializer, subjectNameStrategy: place ? () => subject : undefined };
    return kind === "avsc"
      ? new confluent.AvroSerializer(client, VALUE, settings).serialize(topic, order, headers)
      : new confluent.JsonSerializer(client, VALUE, { ...settings, validate: true }).serialize(topic, order, headers);
  },

  read(kind, topic, value) {
    const client = new confluent.SchemaRegistryClient({ baseURLs: [url] });
    const deserializers = {
      avsc: () => new confluent.AvroDeserializer(client, VALUE, {}),
      proto: () => new confluent.ProtobufDeserializer(client, VALUE, {}),
      json: () => new confluent.JsonDeserializer(client, VALUE, { validate: true }),
    };
    return deserializers[kind]().deserialize(topic, value);
  },
};

/** @type {Library} */
const withKafkajs = {
  async write(kind, topic, order, action) {
    const registry = new kafkajs.SchemaRegistry({ host: url });
    const [type, subject] = [TYPES[kind], `${topic}-value`];
    const customer = { type, schema: text(`customer.${kind}`) };
    if (action === "register") {
      await registry.register(customer, { subject: `customer.${kind}` });
      const { id } = await registry.register({ type, schema: text(`order.${kind}`), references: references(kind) }, { subject });
      return registry.encode(id, order);
    }

    // Its lookup by text sends no references, so it can find only the customer.
    await registry.getRegistryIdBySchema(`customer.${kind}`, customer);
    return registry.encode(await registry.getLatestSchemaId(subject), order);
  },

  read: (_kind, _topic, value) => new kafkajs.SchemaRegistry({ host: url }).decode(value),
};

async function main() {
  const library = name === "confluent" ? withConfluent : withKafkajs;
  for (const task of tasks) {
    const [action, word, topic, ...rest] = task.split(" ");
    const [kind, data] = [/** @type {Kind} */ (word), rest.join(" ")];
    if (action === "read") {
      const order = await library.read(kind, topic, Buffer.from(data, "hex"));
      console.log(JSON.stringify(order, (key, value) => (key === "$typeName" ? undefined : value)));
    } else {
      const headers = /** @type {Record<string, Buffer>} */ ({});
      const value = await library.write(kind, topic, JSON.parse(data), action, headers);
      console.log(...[value, ...Object.values(headers)].map((bytes) => bytes.toString("hex")));
    }
  }
}

main().catch((error) => {
  console.error(error.stack ?? error);
  process.exitCode = 1;
});
