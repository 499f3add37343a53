package level_test

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/level"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// randomEncoding encodes a few fields of a message in any order. Some are repeated, zero, unknown or of the wrong wire type.
func randomEncoding(random *rand.Rand, message protoreflect.MessageDescriptor, depth int) (encoded []byte) {
	if message.Fields().Len() == 0 || depth > 5 {
		return nil
	}
	for range 1 + random.IntN(3) {
		field := message.Fields().Get(random.IntN(message.Fields().Len()))
		number := field.Number()
		if random.IntN(100) == 0 {
			number = 999
		}
		varint := protowire.AppendVarint(nil, []uint64{0, 1, 1, 1, 2, 2, 3, 4, 1 << 32, 900}[random.IntN(10)])
		isText := field.Kind() == protoreflect.StringKind || field.Kind() == protoreflect.BytesKind
		var content []byte
		switch {
		case random.IntN(100) == 0 || (field.Message() == nil && !isText && !field.IsPacked()):
			encoded = append(protowire.AppendTag(encoded, number, protowire.VarintType), varint...)
			continue
		case random.IntN(10) == 0:
		case field.Message() != nil:
			content = randomEncoding(random, field.Message(), depth+1)
		case isText:
			content = []byte("text")
		default:
			content = varint
		}
		encoded = protowire.AppendBytes(protowire.AppendTag(encoded, number, protowire.BytesType), content)
	}
	return encoded
}

// isKnown reports whether a message has only known fields and enum values.
func isKnown(message protoreflect.Message) bool {
	known := len(message.GetUnknown()) == 0
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		values := []protoreflect.Value{value}
		if field.IsList() {
			values = nil
			for i := range value.List().Len() {
				values = append(values, value.List().Get(i))
			}
		}
		for _, value := range values {
			if field.Message() != nil {
				known = known && isKnown(value.Message())
			} else if field.Enum() != nil {
				known = known && field.Enum().Values().ByNumber(value.Enum()) != nil
			}
		}
		return known
	})
	return known
}

// Replicas of different releases take either way to a command's level, so a difference would split their states.
func TestTheEncodedAndTheDecodedCommandNeedTheSameLevel(t *testing.T) {
	const commands = 200_000
	random := rand.New(rand.NewPCG(1, 2))
	ladder := level.Current()
	plainByLevel := map[uint32]int{}
	for range commands {
		command := &logv1.Command{}
		encoded := randomEncoding(random, command.ProtoReflect().Descriptor(), 0)
		if proto.Unmarshal(encoded, command) != nil {
			continue
		}
		want, known := ladder.Of(command), isKnown(command.ProtoReflect())
		if got, plain := ladder.OfEncoded(encoded); plain && (got != want || !known) {
			t.Fatalf("%x is plain and needs level %d; decoded it needs %d, known: %v: %v", encoded, got, want, known, command)
		}
		if !known || command.Op == nil {
			continue
		}
		own, err := proto.Marshal(command)
		if err != nil {
			t.Fatal(err)
		}
		got, plain := ladder.OfEncoded(own)
		if plain && got != want {
			t.Fatalf("%v needs level %d, and its encoding %d", command, want, got)
		}
		if plain {
			plainByLevel[got]++
		}
	}
	for _, needed := range []uint32{1, 2, 3, 4, 5, 8} {
		if plainByLevel[needed] == 0 {
			t.Errorf("no command of level %d took the fast way: %v", needed, plainByLevel)
		}
	}
}
