"""Prints recorded.txt: what Confluent's serializer for Python and buf make of the files in this folder.

pip install grpcio-tools 'confluent-kafka[protobuf,schemaregistry]'; npm install @bufbuild/buf
python record.py PATH_OF_BUF > recorded.txt
"""

import base64
import importlib
import pathlib
import shutil
import subprocess
import sys
import tempfile

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, text_format

here, work = pathlib.Path(__file__).resolve().parent, pathlib.Path(tempfile.mkdtemp())
for section in (here.parent / "built_in.txt").read_text().split("# ")[1:]:
    path, text = section.split("\n", 1)
    if not path.startswith("google/protobuf/"):
        (work / path).parent.mkdir(parents=True, exist_ok=True)
        (work / path).write_text(text)
files = ["common.proto", "order.proto"]
newer = ["groups.proto", "edition2023.proto", "edition2024.proto"]
for name in files:
    shutil.copy(here / name, work)

image = subprocess.check_output([sys.argv[1], "build", "--exclude-source-info", "-o", "-"], cwd=work)
for file in descriptor_pb2.FileDescriptorSet.FromString(image).file:
    if file.name in files:
        print("buf", file.name, base64.b64encode(file.SerializeToString()).decode())

for name in newer:
    shutil.copy(here / name, work)
subprocess.check_call([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", *files, *newer], cwd=work)
sys.path.insert(0, str(work))
confluent = importlib.import_module("confluent_kafka.schema_registry.confluent")
sys.modules.update({"confluent": confluent, "confluent.type": confluent.type})
modules = [importlib.import_module(name.replace(".proto", "_pb2")) for name in files + newer]
common_pb2, order_pb2, groups_pb2, edition2023_pb2, edition2024_pb2 = modules

for module in modules:
    print("python", module.DESCRIPTOR.name, base64.b64encode(module.DESCRIPTOR.serialized_pb).decode())

ORDER = r"""
order_id: -9007199254740993 flags { key: true value: "\xff" } lines_by_sku { key: "a" value { sku: "é" count: 4000000000 } }
card: "" gift_note: "" address { city: "Bern" codes: [1, -1] marks: [7] levels { key: -3 value: TOP } }
state: LOST deltas: [-1, 300] weights: [0.5, inf] placed { seconds: -1 nanos: 500000000 } wait { seconds: -1 nanos: -250000000 }
extra { fields { key: "k" value { list_value { values [{ null_value: NULL_VALUE }, { number_value: 1.5 }, { struct_value {} }] } } } }
big { value: 18446744073709551615 } total { value: "\xfb\x2e" precision: 4 scale: 2 } ratio: 0.1 offset: -2
"""
SEARCH = 'Result { url: "a" Preview { sizes: [1, 2] } } Result { url: "b" } ByName {} [shop.old.trace] { id: "t" }'
ITEM = r"""
count: 0 rank: 0 sku: "" packed: [1, 2] expanded: [3, 4] delimited { data: "d" } prefixed { data: "p" } parts {} parts {}
by_name { key: "k" value { data: "v" } } shape {} grade: BEST
"""
records = {
    "Order": text_format.Parse(ORDER, order_pb2.Order()),
    "Order.Refund": text_format.Parse("line { count: 1 }", order_pb2.Order.Refund()),
    "Line": order_pb2.Line(),
    "Address": text_format.Parse('city: "Bern" bell: 0 [shop.common.note]: "ring"', common_pb2.Address()),
    "Search": text_format.Parse(SEARCH, groups_pb2.Search()),
    "Search.Page": text_format.Parse('first { url: "c" }', groups_pb2.Search.Page()),
    "After": groups_pb2.After(),
    "Item": text_format.Parse(ITEM, edition2023_pb2.Item()),
    "Parcel": text_format.Parse('weight: 0 labels { text: "x" }', edition2024_pb2.Parcel()),
}
for name, record in records.items():
    client = SchemaRegistryClient.new_client({"url": "mock://"})
    serializer = ProtobufSerializer(type(record), client, {"subject.name.strategy.type": "TOPIC"})
    data = serializer(record, SerializationContext("orders", MessageField.VALUE))
    print("record", name, base64.b64encode(data[5:]).decode())
shutil.rmtree(work)
