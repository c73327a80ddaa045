"""As secure_python.py, with a current librdkafka."""

import re
import sys
import time

from confluent_kafka import Consumer, Producer

stores, topic, *logins = sys.argv[1:]


def round_trip(name, server, user, password=None):
    outcomes = []

    def on_error(error):
        outcomes.extend(re.findall(r"SASL authentication error: [^(]*\w|alert [a-z ]*[a-z]", error.str()))

    settings = {"bootstrap.servers": server, "ssl.ca.location": f"{stores}/ca.pem", "error_cb": on_error, "log_level": 0}
    if password:
        settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512"}
        settings |= {"sasl.username": user, "sasl.password": password}
    else:
        file = f"{stores}/{user}"
        settings |= {"security.protocol": "SSL", "ssl.key.location": file, "ssl.certificate.location": file}
    producer = Producer(settings)
    producer.produce(topic, name, on_delivery=lambda error, _: outcomes.append(error and error.str()))
    give_up = time.monotonic() + 120
    while not outcomes and time.monotonic() < give_up:
        producer.poll(0.1)
    if outcomes[0]:
        return outcomes[0]
    consumer = Consumer(settings | {"group.id": f"{topic}-{name}", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while consumer.poll(120).value() != name.encode():
        pass
    consumer.close()
    return "read"


for words in (login.split(",") for login in logins):
    print(f"{words[0]}: {round_trip(*words)}")
