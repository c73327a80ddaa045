"""Starts the image by Testcontainers in both modes, and prints a record that went through each."""

import subprocess

from testcontainers.community.kafka import KafkaContainer

IMAGE = "milena:7.6.0"

for name, container in [("zookeeper", KafkaContainer(IMAGE)), ("kraft", KafkaContainer(IMAGE).with_kraft())]:
    container.start(timeout=120)
    kcat = ["kcat", "-m", "60", "-b", container.get_bootstrap_server(), "-t", "names"]
    subprocess.run([*kcat, "-P"], input=name.encode(), check=True)
    subprocess.run([*kcat, "-C", "-o", "beginning", "-c", "1"], check=True)
    container.stop()
