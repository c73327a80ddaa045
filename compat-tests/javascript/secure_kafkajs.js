// Writes a record and reads it in a group, once for each login: `name,server,user,password` or `name,server,file.pem`.
// Arguments: the folder with the certificates, the topic, the logins.
const fs = require("fs");
const { Kafka, logLevel } = require("kafkajs");

const [stores, topic, ...logins] = process.argv.slice(2);
const read = (file) => fs.readFileSync(`${stores}/${file}`);

async function roundTrip(name, server, username, password) {
  const identity = password ? {} : { key: read(username), cert: read(username) };
  const kafka = new Kafka({
    brokers: [server],
    ssl: { ca: read("ca.pem"), ...identity },
    sasl: password && { mechanism: "scram-sha-512", username, password },
    logLevel: logLevel.NOTHING,
    connectionTimeout: 60000,
    authenticationTimeout: 60000,
  });
  const producer = kafka.producer({ retry: { retries: 0 } });
  await producer.connect();
  await producer.send({ topic, messages: [{ value: name }] });
  const consumer = kafka.consumer({ groupId: `${topic}-${name}`, maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((found) => consumer.run({ eachMessage: async ({ message }) => `${message.value}` === name && found() }));
  return "read";
}

// OpenSSL puts an address of memory and a line of its sources around an alert.
const shown = ({ name, message }) => `${name}: ${message.match(/alert [a-z ]*[a-z]/) ?? message.trim()}`;

async function main() {
  setTimeout(() => process.exit(1), 240000);
  for (const words of logins.map((login) => login.split(","))) {
    console.log(`${words[0]}: ${await roundTrip(...words).catch(shown)}`);
  }
  process.exit(0);
}

main();
