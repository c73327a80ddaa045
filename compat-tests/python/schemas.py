"""The serializers of confluent-kafka. `compat-tests/src/schemas/clients.rs` explains the arguments."""

import json
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import schema_registry
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory

STRATEGIES = {
    "TopicName": schema_registry.topic_subject_name_strategy,
    "RecordName": schema_registry.record_subject_name_strategy,
    "TopicRecordName": schema_registry.topic_record_subject_name_strategy,
}
PLACES = {"payload": schema_registry.prefix_schema_id_serializer, "header": schema_registry.header_schema_id_serializer}


def order_class() -> Any:
    files = json_format.Parse(Path("descriptors.json").read_text(), descriptor_pb2.FileDescriptorSet())
    return message_factory.GetMessages(files.file)["shop.Order"]


def write(client: SchemaRegistryClient, context: SerializationContext, kind: str, order: Any, action: str) -> Any:
    registers = action != "lookup"
    settings: dict[str, Any] = {"auto.register.schemas": registers}
    if "," in action:
        strategy, place = action.split(",")
        settings |= {"subject.name.strategy": STRATEGIES[strategy], "schema.id.serializer": PLACES[place]}
    if kind == "proto":
        message = order_class()
        return ProtobufSerializer(message, client, settings)(message(**order), context)

    schema_type, subject = "AVRO" if kind == "avsc" else "JSON", f"customer.{kind}"
    customer = Schema(Path(subject).read_text(), schema_type)
    if registers:
        client.register_schema(subject, customer)
    version = client.lookup_schema(subject, customer).version
    reference = SchemaReference("shop.Customer" if kind == "avsc" else subject, subject, version)
    schema = Schema(Path(f"order.{kind}").read_text(), schema_type, [reference])
    if kind == "avsc":
        return AvroSerializer(client, schema, conf=settings)(order, context)
    return JSONSerializer(schema, client, conf=settings)(order, context)


def read(client: SchemaRegistryClient, context: SerializationContext, kind: str, value: bytes) -> Any:
    if kind == "proto":
        message: Any = ProtobufDeserializer(order_class(), None, client)(value, context)
        return json_format.MessageToDict(message)
    if kind == "avsc":
        return AvroDeserializer(client)(value, context)
    return JSONDeserializer(None, schema_registry_client=client)(value, context)


def main(url: str, *tasks: str) -> None:
    for task in tasks:
        action, kind, topic, data = task.split(" ", 3)
        # A new client has an empty cache.
        client = SchemaRegistryClient({"url": url})
        headers: list[tuple[str, Any]] = []
        context = SerializationContext(topic, MessageField.VALUE, headers)
        if action == "read":
            print(json.dumps(read(client, context, kind, bytes.fromhex(data))))
        else:
            value = write(client, context, kind, json.loads(data), action)
            # This client reads with the schema that the writer has cached. It refuses values below 6 bytes, even if
            # the id is in a header.
            assert headers or read(client, context, kind, value) == json.loads(data)
            print(value.hex(), *(header.hex() for _, header in headers))


main(*sys.argv[1:])
