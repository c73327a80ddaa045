// The registry client of franz-go. compat-tests/src/schemas/clients.rs explains the arguments.
//
// The client has no codecs, so this program makes them from the schemas that the registry returns.
package main

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	ID       int `avro:"id" json:"id"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
}

var (
	types  = map[string]sr.SchemaType{"avsc": sr.TypeAvro, "proto": sr.TypeProtobuf, "json": sr.TypeJSON}
	plain  = context.Background()
	binary = sr.WithParams(plain, sr.Format("serialized"))
	header sr.ConfluentHeader
)

func main() {
	log.SetFlags(log.Lshortfile)
	client := must(sr.NewClient(sr.URLs(os.Args[1])))
	for _, task := range os.Args[2:] {
		words := strings.SplitN(task, " ", 4)
		action, kind, topic, data := words[0], words[1], words[2], words[3]
		if action == "read" {
			fmt.Println(string(read(client, kind, must(hex.DecodeString(data)))))
		} else {
			fmt.Println(hex.EncodeToString(write(client, kind, topic, []byte(data), action == "register")))
		}
	}
}

func write(client *sr.Client, kind, topic string, text []byte, registers bool) []byte {
	find := client.LookupSchema
	if registers {
		find = client.CreateSchema
	}
	file := func(name string, references ...sr.SchemaReference) sr.Schema {
		return sr.Schema{Schema: string(must(os.ReadFile(name))), Type: types[kind], References: references}
	}
	subject := "customer." + kind
	reference := sr.SchemaReference{Name: subject, Subject: subject, Version: must(find(plain, subject, file(subject))).Version}
	if kind == "avsc" {
		reference.Name = "shop.Customer"
	}
	id := must(find(plain, topic+"-value", file("order."+kind, reference))).ID

	switch kind {
	case "avsc":
		var value order
		check(json.Unmarshal(text, &value))
		return append(must(header.AppendEncode(nil, id, nil)), must(avro.Marshal(avroSchema(client, id), value))...)
	case "proto":
		message := newMessage(client, id, 0)
		check(protojson.Unmarshal(text, message))
		return append(must(header.AppendEncode(nil, id, []int{0})), must(proto.Marshal(message))...)
	default:
		return append(must(header.AppendEncode(nil, id, nil)), text...)
	}
}

func read(client *sr.Client, kind string, value []byte) []byte {
	id, payload, err := header.DecodeID(value)
	check(err)
	if found := must(client.SchemaByID(plain, id)).Type; found != types[kind] {
		log.Fatalf("schema %d has the type %v", id, found)
	}

	switch kind {
	case "avsc":
		var decoded order
		check(avro.Unmarshal(avroSchema(client, id), payload, &decoded))
		return must(json.Marshal(decoded))
	case "proto":
		index, payload, err := header.DecodeIndex(payload, 1)
		check(err)
		message := newMessage(client, id, index[0])
		check(proto.Unmarshal(payload, message))
		return must(protojson.Marshal(message))
	default:
		return payload
	}
}

func avroSchema(client *sr.Client, id int) avro.Schema {
	schema, known := must(client.SchemaByID(plain, id)), &avro.SchemaCache{}
	for _, reference := range schema.References {
		referenced := must(client.SchemaByVersion(plain, reference.Subject, reference.Version))
		must(avro.ParseWithCache(referenced.Schema.Schema, "", known))
	}
	return must(avro.ParseWithCache(schema.Schema, "", known))
}

func newMessage(client *sr.Client, id, index int) *dynamicpb.Message {
	schema, known := must(client.SchemaByID(binary, id)), &protoregistry.Files{}
	for _, reference := range schema.References {
		referenced := must(client.SchemaByVersion(binary, reference.Subject, reference.Version))
		check(known.RegisterFile(protoFile(reference.Name, referenced.Schema.Schema, known)))
	}
	return dynamicpb.NewMessage(protoFile("order.proto", schema.Schema, known).Messages().Get(index))
}

func protoFile(name, serialized string, known *protoregistry.Files) protoreflect.FileDescriptor {
	file := &descriptorpb.FileDescriptorProto{}
	check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(serialized)), file))
	file.Name = &name
	return must(protodesc.NewFile(file, known))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// It panics, because the trace names the call that failed.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
