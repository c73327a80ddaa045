"""Writes a record and reads it in a group, once for each login: `name,server,user,password` or `name,server,file.pem`.

Arguments: the folder with the certificates, the topic, the logins.
"""

import logging
import os
import queue
import re
import sys
import threading

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

stores, topic, *logins = sys.argv[1:]


def round_trip(name, server, user, password=None):
    settings = {"bootstrap_servers": server, "ssl_cafile": f"{stores}/ca.pem"}
    if password:
        settings.update(security_protocol="SASL_SSL", sasl_mechanism="SCRAM-SHA-256")
        settings.update(sasl_plain_username=user, sasl_plain_password=password)
    else:
        settings.update(security_protocol="SSL", ssl_certfile=f"{stores}/{user}", ssl_keyfile=f"{stores}/{user}")
    try:
        KafkaProducer(enable_idempotence=False, **settings).send(topic, name.encode()).get(60)
        consumer = KafkaConsumer(topic, group_id=f"{topic}-{name}", auto_offset_reset="earliest", **settings)
        return next("read" for record in consumer if record.value == name.encode())
    except KafkaError as error:
        return str(error)


class FailedLogin(logging.Handler):
    """The client only logs a failed login, and tries again until its time is over."""

    def emit(self, record):
        error = re.search(r"SaslAuthenticationFailedError.*|alert [a-z ]*[a-z]", record.getMessage())
        if error:
            outcomes.put(error[0])


# A process for each login, because a client that still tries cannot be stopped.
for words in (login.split(",") for login in logins):
    if os.fork() == 0:
        outcomes = queue.Queue()
        logging.getLogger("kafka").addHandler(FailedLogin())
        threading.Thread(target=lambda: outcomes.put(round_trip(*words)), daemon=True).start()
        print(f"{words[0]}: {outcomes.get(timeout=120)}", flush=True)
        os._exit(0)
    os.wait()
