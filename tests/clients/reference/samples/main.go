// Command samples prints, as JSON, every gRPC method in etcd's descriptors with sample messages: one for each
// field, also of nested messages, and for each value of an enumeration. src/server/api/v3/descriptors.rs reads it.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"slices"

	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	_ "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// No other type reads and writes one of these values in the same way.
var scalars = map[protoreflect.Kind]any{
	protoreflect.BoolKind:   true,
	protoreflect.Int64Kind:  int64(math.MinInt64),
	protoreflect.Uint32Kind: uint32(math.MaxUint32),
	protoreflect.Uint64Kind: uint64(math.MaxUint64),
	protoreflect.StringKind: "text",
	protoreflect.BytesKind:  []byte{0xff},
}

// samples are values by the path of what is set in them, such as ".kvs.key" or ".target=MOD".
type samples map[string]protoreflect.Value

func main() {
	methods := map[string]any{}
	for file := range protoregistry.GlobalFiles.RangeFiles {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				methods[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = map[string]any{
					"streams":   []bool{method.IsStreamingClient(), method.IsStreamingServer()},
					"requests":  encode(messages(method.Input(), nil)),
					"responses": encode(messages(method.Output(), nil)),
				}
			}
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(methods))
}

// messages returns the empty message and those with one field. A message within itself stays empty.
func messages(of protoreflect.MessageDescriptor, outer []protoreflect.FullName) samples {
	found := samples{"": protoreflect.ValueOf(dynamicpb.NewMessage(of))}
	if slices.Contains(outer, of.FullName()) {
		return found
	}
	for i := range of.Fields().Len() {
		field := of.Fields().Get(i)
		for path, value := range values(field, append(outer, of.FullName())) {
			message := dynamicpb.NewMessage(of)
			switch {
			case field.IsMap():
				// Only Health.List has a map. An entry needs no more than its key.
				message.Mutable(field).Map().Mutable(field.MapKey().Default().MapKey())
			case field.IsList():
				message.Mutable(field).List().Append(value)
				message.Mutable(field).List().Append(value)
			default:
				message.Set(field, value)
			}
			found["."+string(field.Name())+path] = protoreflect.ValueOf(message)
		}
	}
	return found
}

func values(field protoreflect.FieldDescriptor, outer []protoreflect.FullName) samples {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return messages(field.Message(), outer)
	case protoreflect.EnumKind:
		found := samples{}
		for i := range field.Enum().Values().Len() {
			value := field.Enum().Values().Get(i)
			found["="+string(value.Name())] = protoreflect.ValueOf(value.Number())
		}
		return found
	default:
		return samples{"": protoreflect.ValueOf(scalars[field.Kind()])}
	}
}

func encode(all samples) map[string]any {
	encoded := map[string]any{}
	for path, value := range all {
		protobuf, err := proto.Marshal(value.Message().Interface())
		check(err)
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(value.Message().Interface())
		check(err)
		encoded[path] = map[string]any{"protobuf": protobuf, "json": json.RawMessage(text)}
	}
	return encoded
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
