"""Starts the image by Testcontainers in both modes, and prints a record that went through each."""

import subprocess

from testcontainers.community.kafka import KafkaContainer


def run_test(address: str) -> None:
    kcat = ["kcat", "-m", "60", "-b", address, "-t", "names"]
    subprocess.run([*kcat, "-P"], input=b"python", check=True)
    subprocess.run([*kcat, "-C", "-o", "beginning", "-c", "1"], check=True)


with KafkaContainer("milena:8.0.0").with_kraft() as kafka:
    run_test(kafka.get_bootstrap_server())

with KafkaContainer("milena:8.0.0") as with_zookeeper:
    run_test(with_zookeeper.get_bootstrap_server())
