// Starts the image by Testcontainers, and prints a record that went through it.

import { execFileSync } from "node:child_process";
import { KafkaContainer } from "@testcontainers/kafka";

/**
 * @param {string} address
 * @returns {Promise<void>}
 */
async function runTest(address) {
  const options = ["-m", "60", "-b", address, "-t", "names"];
  execFileSync("kcat", [...options, "-P"], { input: "node" });
  execFileSync("kcat", [...options, "-C", "-o", "beginning", "-c", "1"], { stdio: "inherit" });
}

const kafka = await new KafkaContainer("milena:8.0.0").start();
try {
  await runTest(`${kafka.getHost()}:${kafka.getMappedPort(9093)}`);
} finally {
  await kafka.stop();
}
