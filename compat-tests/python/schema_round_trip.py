"""Checks what the registry serves with confluent-kafka and protoc. `compat-tests/src/schemas/round_trip.rs` explains it.

Arguments: the registry's URL, and the file for the list of registered schemas. `MILENA_SEED` chooses other generated ones.
"""

import base64
import difflib
import io
import json
import os
import random
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any

import fastavro
import grpc_tools
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from fastavro.utils import generate_one
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc
from schema_samples import GOLDEN, Sample, all_samples

URL, LIST = sys.argv[1:]
SEED = int(os.environ.get("MILENA_SEED", "1"))
WORK = Path(LIST).parent
SAMPLES = {sample.subject: sample for sample in all_samples(SEED)}
REGISTERED: list[dict[str, Any]] = []
WRITER = SchemaRegistryClient({"url": URL})
# It has none of the writer's texts in its cache.
READER = SchemaRegistryClient({"url": URL})


def register(sample: Sample, subject: str, text: str) -> int:
    references = [SchemaReference(name, target, 1) for name, target in sample.references.items()]
    schema_id: int = WRITER.register_schema(subject, Schema(text, sample.schema_type, references))
    referred = [SAMPLES[target].text for target in sample.references.values()]
    is_text = text == sample.text
    REGISTERED.append({**asdict(sample), "subject": subject, "id": schema_id, "referred": referred, "is_text": is_text})
    return schema_id


def look_up(subject: str, served: Schema, printed: str, schema_id: int) -> None:
    found = READER.lookup_schema(subject, Schema(printed, served.schema_type, served.references)).schema_id
    assert found == schema_id, f"{subject} has the id {schema_id}, not {found}, with seed {SEED}: {printed}"


def framed(schema_id: int, payload: bytes) -> bytes:
    return b"\0" + schema_id.to_bytes(4, "big") + payload


def check_avro_or_json(sample: Sample) -> None:
    schema_id = register(sample, sample.subject, sample.text)
    served = READER.get_schema(schema_id)
    look_up(sample.subject, served, json.dumps(json.loads(served.schema_str or "")), schema_id)

    if not sample.suits_python:
        return
    context = SerializationContext("unknown", MessageField.VALUE)
    settings = {"subject.name.strategy.type": "TOPIC"}
    if sample.schema_type == "JSON":
        value = {"id": 1, "name": "Ada", "customer": {"name": "Ada"}, "z": -1} if "object" in sample.text else -1
        record = framed(schema_id, json.dumps(value).encode())
        assert JSONDeserializer(None, schema_registry_client=READER, conf=settings)(record, context) == value
        return
    names: dict[str, Any] = {}
    for text in [*REGISTERED[-1]["referred"], sample.text]:
        sent = fastavro.parse_schema(json.loads(text), names)
    payload = io.BytesIO()
    fastavro.schemaless_writer(payload, sent, generate_one(sent))
    expected = fastavro.schemaless_reader(io.BytesIO(payload.getvalue()), sent, None)
    assert AvroDeserializer(READER, conf=settings)(framed(schema_id, payload.getvalue()), context) == expected


def compiled(name: str, text: str) -> list[Any]:
    """The descriptors of the file's imports, and its own at the end."""
    (WORK / name).write_text(text)
    with tempfile.NamedTemporaryFile() as out:
        includes = [f"-I{WORK}", f"-I{Path(grpc_tools.__file__).parent / '_proto'}"]
        assert protoc.main(["protoc", *includes, "--include_imports", f"-o{out.name}", name]) == 0, text
        return list(descriptor_pb2.FileDescriptorSet.FromString(out.read()).file)


def messages(scope: Any, name: str, path: list[int]) -> Iterator[tuple[Any, str, list[int]]]:
    """Each message with its full name and its indexes."""
    for index, message in enumerate(scope.nested_type if path else scope.message_type):
        yield message, f"{name}.{message.name}", [*path, index]
        yield from messages(message, f"{name}.{message.name}", [*path, index])


def pool_of(files: list[Any]) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    return pool


def comparable(file: Any, pool: Any) -> Any:
    """Without what has no meaning: the file's name, the order of fields and imports, and the encoding of options."""
    plain = message_factory.GetMessageClass(pool.FindMessageTypeByName(file.DESCRIPTOR.full_name))()
    plain.ParseFromString(file.SerializeToString())
    plain.ClearField("name")
    public = [plain.dependency[index] for index in plain.public_dependency]
    plain.dependency.sort()
    plain.public_dependency[:] = sorted(list(plain.dependency).index(name) for name in public)
    for message, _, _ in messages(plain, "", []):
        message.field.sort(key=lambda member: member.number)
    for owner in [plain, *(method for service in plain.service for method in service.method)]:
        if not owner.options.features.ByteSize():
            owner.options.ClearField("features")
        if not owner.options.ByteSize():
            owner.ClearField("options")
    return plain


def require_equal(served: Any, own: Any, pool: Any) -> None:
    expected, found = (str(comparable(file, pool)).splitlines() for file in [own, served])
    assert expected == found, "\n".join([f"{own.name}, with seed {SEED}:", *difflib.unified_diff(expected, found)])


def filled(message: Any, depth: int) -> Any:
    for member in message.DESCRIPTOR.fields:
        inner, value = member.message_type, getattr(message, member.name)
        if member.name.startswith("of_"):
            setattr(message, member.name, "here")
        elif inner and depth < 2 and not inner.GetOptions().map_entry:
            filled(value.add() if member.is_repeated else value, depth + 1).SetInParent()
        elif member.type == member.TYPE_INT32 and member.is_repeated:
            value.extend([1, -1])
    return message


def check_protobuf(sample: Sample) -> None:
    *imports, own = compiled(sample.subject, sample.text)
    if all(file.name != descriptor_pb2.DESCRIPTOR.name for file in imports):
        imports.insert(0, descriptor_pb2.FileDescriptorProto.FromString(descriptor_pb2.DESCRIPTOR.serialized_pb))
    pool = pool_of([*imports, own])
    descriptor = base64.b64encode(own.SerializeToString()).decode()
    spellings = [(sample.subject, sample.text), (f"{sample.subject}-compiled", descriptor)]
    # The first spelling decides what a shared id serves.
    random.shuffle(spellings)
    for subject, text in spellings:
        schema_id = register(sample, subject, text)
        served = SchemaRegistryClient({"url": URL}).get_schema(schema_id, fmt="serialized")
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(served.schema_str or ""))
        require_equal(file, own, pool)
        look_up(subject, served, base64.b64encode(file.SerializeToString()).decode(), schema_id)

        # protoc does not take the entry of a map as a message, which is how generated code declares it.
        served_text = READER.get_schema(schema_id).schema_str or ""
        if "map_entry" not in served_text:
            require_equal(compiled("served.proto", served_text)[-1], own, pool)

        pools = [pool, pool_of([*imports, file])]
        for message, name, path in messages(own, own.package, []):
            for member in (member for member in message.field if member.name.startswith("of_")):
                sent, fetched = (message_factory.GetMessageClass(it.FindMessageTypeByName(name))() for it in pools)
                payload = filled(sent, 0).SerializeToString()
                assert fetched.FromString(payload) == filled(fetched, 0)
                if text != sample.text:
                    print(framed(schema_id, bytes(2 * n for n in [len(path), *path]) + payload).hex(), member.name)


def main() -> None:
    random.seed(SEED)
    for section in (GOLDEN.parent / "built_in.txt").read_text().split("# ")[1:]:
        path, text = section.split("\n", 1)
        if not path.startswith("google/protobuf/"):
            (WORK / path).parent.mkdir(parents=True, exist_ok=True)
            (WORK / path).write_text(text)
    for sample in SAMPLES.values():
        (check_protobuf if sample.schema_type == "PROTOBUF" else check_avro_or_json)(sample)
    Path(LIST).write_text(json.dumps(REGISTERED))


main()
