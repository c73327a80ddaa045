"""The schemas of `schema_round_trip.py`: those in this repository, and generated ones."""

import json
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

GOLDEN = Path("broker/logic/schema/src/protobuf/golden")
COUNT = 60


@dataclass
class Sample:
    subject: str
    schema_type: str
    text: str
    # The subjects of the references, by their names.
    references: dict[str, str] = field(default_factory=dict)
    # Wire 7.2 knows no editions and only plain groups, and it cannot print the default of a `bytes` field.
    suits_wire: bool = True
    # confluent-kafka knows the inner types of an Avro reference only after a use of its outer type.
    suits_python: bool = True


def ours() -> Iterator[Sample]:
    for extension, schema_type in [("avsc", "AVRO"), ("json", "JSON"), ("proto", "PROTOBUF")]:
        customer, order = (Path(f"compat-tests/schemas/{name}.{extension}") for name in ["customer", "order"])
        yield Sample(customer.name, schema_type, customer.read_text())
        name = "shop.Customer" if schema_type == "AVRO" else customer.name
        yield Sample(f"small-{order.name}", schema_type, order.read_text(), {name: customer.name})
    for path in sorted(GOLDEN.glob("*.proto")):
        references = {"common.proto": "common.proto"} if path.name == "order.proto" else {}
        yield Sample(path.name, "PROTOBUF", path.read_text(), references, suits_wire=path.name == "order.proto")


class Protobuf:
    """Mixes fields, maps, groups, oneofs and messages. Each message has a field `of_…` with a name and a number of its own."""

    def __init__(self, dice: random.Random, syntax: str) -> None:
        self.dice, self.syntax, self.count = dice, syntax, 1
        self.types = ["int32", "sint64", "string", "bytes", "double", "bool"]
        self.label = "optional " if syntax == "proto2" else ""

    def number(self) -> int:
        self.count += 1
        return self.count

    def options(self, choices: list[str]) -> str:
        common = ["deprecated = true", f'json_name = "j{self.number()}"', r'(confluent.field_meta).doc = "\\d \"é\"\n"']
        choices = common + choices * self.syntax.isdigit()
        return f" [{self.dice.choice(choices)}]" if self.dice.random() < 0.4 else ""

    def member(self, label: str) -> str:
        number, kind = self.number(), self.dice.choice(self.types)
        if self.syntax == "proto2" and self.dice.random() < 0.2:
            inner = self.number()
            return f"{label}group G{number} = {number} {{ optional {kind} f{inner} = {inner}; }}"
        is_message = kind.startswith(".")
        choices = [f"features.message_encoding = {way}" for way in ["DELIMITED", "LENGTH_PREFIXED"] if is_message]
        if label == "repeated ":
            choices.append("features.repeated_field_encoding = EXPANDED")
        return f"{label}{kind} f{number} = {number}{self.options(choices)};"

    def message(self, scope: str, depth: int) -> str:
        own = self.number()
        name, parts = f"M{own}", [f"{self.label}string of_m{own} = {own};"]
        for _ in range(self.dice.randrange(7)):
            number, choice = self.number(), self.dice.randrange(7)
            if choice < 2:
                parts.append(f"map<string, {self.dice.choice(self.types)}> m{number} = {number}{self.options([])};")
            elif choice < 4 and depth < 2:
                parts.append(self.message(f"{scope}.{name}", depth + 1))
            elif choice == 4:
                # Wire's print lacks a oneof that has only groups.
                members = f"{self.member('')} bool b{number} = {number}; {self.member('')}"
                parts.append(f"oneof o{number} {{ {members} }}")
            elif choice == 5:
                parts.append(f"enum E{number} {{ V{number} = 0; W{number} = 4; X{number} = 2; }}")
            else:
                parts.append(self.member(self.dice.choice([self.label, "repeated "])))
        self.types.append(f"{scope}.{name}")
        self.dice.shuffle(parts)
        return f"message {name} {{ {' '.join(parts)} }}"


def protobuf(dice: random.Random, number: int) -> Iterator[Sample]:
    syntax = ["proto2", "proto3", "proto2", "proto3", "2023", "2024"][number % 6]
    generator, head = Protobuf(dice, syntax), f'{"edition" if syntax.isdigit() else "syntax"} = "{syntax}";'
    features = ["field_presence = IMPLICIT", "message_encoding = DELIMITED", "enum_type = CLOSED"]
    options = f"option features.{dice.choice(features)};" if syntax.isdigit() else ""
    if syntax == "2024":
        options += " option features.default_symbol_visibility = EXPORT_ALL;"
    references: dict[str, str] = {}
    for package in [f"base{number}", f"top{number}"]:
        imports = "".join(f'import "{name}"; ' for name in [*references, "confluent/meta.proto"])
        messages = " ".join(generator.message(f".{package}", 0) for _ in range(2))
        text = f"{head} package {package}; {imports}{options} {messages}"
        yield Sample(f"{package}.proto", "PROTOBUF", text, dict(references), suits_wire=not syntax.isdigit())
        references[f"{package}.proto"] = f"{package}.proto"


def avro(dice: random.Random, number: int) -> Iterator[Sample]:
    """The second schema uses any type of the first, also those that the first defines inline."""
    known: list[str] = []

    def named(kind: str, depth: int) -> Any:
        name, namespace = f"T{dice.randrange(10**9)}", dice.choice([f"shop{number}", "common.types"])
        fields = [{"name": f"f{n}", "type": any_type(depth + 1), "doc": "é\n"} for n in range(3) if kind == "record"]
        known.append(f"{namespace}.{name}")
        own: dict[str, Any] = {"record": {"fields": fields}, "enum": {"symbols": ["A", "B"]}, "fixed": {"size": 2}}
        return {"namespace": namespace, "name": name, "type": kind, "weight": 1.5e7, **own[kind]}

    def any_type(depth: int) -> Any:
        choice = dice.randrange(6)
        if choice < 2 and known:
            return dice.choice(known)
        if choice == 2 and depth < 3:
            return named(dice.choice(["record", "enum", "fixed"]), depth)
        if choice == 3 and depth < 3:
            return {"type": "array", "items": any_type(depth + 1)}
        return dice.choice(["long", {"type": "string"}, ["null", "int"], {"type": "int", "logicalType": "date"}])

    base = [named("enum", 0), named("record", 0)] if number % 4 == 0 else named("record", 0)
    yield Sample(f"base{number}.avsc", "AVRO", json.dumps(base, indent=1))
    outer, top, suits_python = known[-1], named("record", 0), number % 4 > 1
    if suits_python:
        top["fields"].insert(0, {"name": "first", "type": outer})
    yield Sample(f"top{number}.avsc", "AVRO", json.dumps(top), {outer: f"base{number}.avsc"}, suits_python=suits_python)


def json_schema(dice: random.Random, number: int) -> Iterator[Sample]:
    limit = dice.choice(["1e3", "1.50", "-0.0", "12345678901234567890", "2.5E-7"])
    base = f'{{"title": "\\u00e9\\/{number}", "type": "number", "maximum": {limit}}}'
    yield Sample(f"base{number}.json", "JSON", base)
    top = {"type": "object", "properties": {"z": {"$ref": "base.json"}, "a": {"default": number / 7}}}
    yield Sample(f"top{number}.json", "JSON", json.dumps(top), {"base.json": f"base{number}.json"})


def all_samples(seed: int) -> Iterator[Sample]:
    """Each comes after its references."""
    yield from ours()
    dice = random.Random(seed)
    for number in range(COUNT):
        for generate in [protobuf, avro, json_schema]:
            yield from generate(dice, number)
