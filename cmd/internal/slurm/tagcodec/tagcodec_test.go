package tagcodec

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fillRandomly sets a third of the fields, often to an edge value.
func fillRandomly(rng *rand.Rand, message protoreflect.Message, depth int) {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if rng.IntN(3) > 0 || (field.Message() != nil && depth == 0) {
			continue
		}
		switch {
		case field.IsMap():
			entries := message.Mutable(field).Map()
			key := randomValue(rng, field.MapKey(), nil, 0).MapKey()
			entries.Set(key, randomValue(rng, field.MapValue(), entries.NewValue, depth))
		case field.IsList():
			list := message.Mutable(field).List()
			for range rng.IntN(3) {
				list.Append(randomValue(rng, field, list.NewElement, depth))
			}
		default:
			message.Set(field, randomValue(rng, field, func() protoreflect.Value { return message.NewField(field) }, depth))
		}
	}
}

func randomValue(rng *rand.Rand, field protoreflect.FieldDescriptor, newMessage func() protoreflect.Value, depth int) protoreflect.Value {
	bits := []uint64{0, 1, 1 << 31, 1<<64 - 1, rng.Uint64()}[rng.IntN(5)]
	text := []string{"", "a", "näme", strings.Repeat("x", 200)}[rng.IntN(4)]
	switch field.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(bits != 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(bits))
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return protoreflect.ValueOfInt32(int32(bits))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOfInt64(int64(bits))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(bits))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(bits)
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(float32(bits))
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(float64(bits))
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text)
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(text))
	}
	value := newMessage()
	fillRandomly(rng, value.Message(), depth-1)
	return value
}

func checkDecoding(t *testing.T, kind protoreflect.MessageType, data []byte) {
	t.Helper()
	want := kind.New().Interface()
	wantErr := proto.Unmarshal(data, want)
	for _, unmarshal := range []func([]byte, proto.Message) error{Unmarshal, UnmarshalShared} {
		got := kind.New().Interface()
		if err := unmarshal(data, got); (err == nil) != (wantErr == nil) || (err == nil && !proto.Equal(got, want)) {
			t.Fatalf("%x as %s: %v (%v), the library has %v (%v)", data, kind.Descriptor().Name(), got, err, want, wantErr)
		}
	}
}

func TestEqualNeighboursAreSharedOnlyOnRequest(t *testing.T) {
	job := func(name string) *apiv1.Job {
		return &apiv1.Job{Spec: &apiv1.JobSpec{Name: name, Resources: &apiv1.ResourceRequest{Ntasks: 2}}}
	}
	data, _ := proto.Marshal(&apiv1.ListJobsResponse{Jobs: []*apiv1.Job{job("a"), job("a"), job("b")}})
	var shared, separate apiv1.ListJobsResponse
	if err := errors.Join(UnmarshalShared(data, &shared), Unmarshal(data, &separate)); err != nil {
		t.Fatal(err)
	}
	if jobs := shared.Jobs; jobs[0].Spec != jobs[1].Spec || jobs[1].Spec.Resources != jobs[2].Spec.Resources || jobs[2].Spec.Name != "b" {
		t.Errorf("equal parts are not shared: %v", jobs)
	}
	if separate.Jobs[0].Spec == separate.Jobs[1].Spec {
		t.Error("Unmarshal shares a part")
	}
}

func TestEveryMessageOfTheAPIIsCodedAsByTheLibrary(t *testing.T) {
	types, ownWork := 0, 0
	protoregistry.GlobalTypes.RangeMessages(func(kind protoreflect.MessageType) bool {
		types++
		for seed := range uint64(40) {
			rng := rand.New(rand.NewPCG(seed, 0))
			message := kind.New()
			fillRandomly(rng, message, 3)
			data, err := Marshal(message.Interface())
			decoded := kind.New().Interface()
			if err != nil || proto.Unmarshal(data, decoded) != nil || !proto.Equal(decoded, message.Interface()) {
				t.Fatalf("%s {%v} was encoded as {%v}: %v", kind.Descriptor().Name(), message, decoded, err)
			}
			if _, ok := appendMessage(nil, reflect.ValueOf(decoded)); ok {
				ownWork++
			}
			checkDecoding(t, kind, data)
			checkDecoding(t, kind, append(data, data...)) // repeated fields merge
			if len(data) > 0 {
				checkDecoding(t, kind, data[:rng.IntN(len(data))])
				data[rng.IntN(len(data))] = byte(rng.Uint32())
				checkDecoding(t, kind, data)
			}
		}
		return true
	})
	if types < 100 || ownWork < 30*types {
		t.Errorf("of 40 messages for each of %d types, only %d were not left to the library", types, ownWork)
	}
}

func TestInvalidTextIsRefusedAndUnknownFieldsAreKept(t *testing.T) {
	if _, err := Marshal(&apiv1.JobSpec{Name: "\xff"}); err == nil {
		t.Error("a name that is not UTF-8 was encoded")
	}
	unknown := []byte{0xf8, 0xff, 0x03, 1} // field 8191
	spec := new(apiv1.JobSpec)
	if err := Unmarshal(unknown, spec); err != nil {
		t.Fatal(err)
	}
	if data, err := Marshal(spec); err != nil || string(data) != string(unknown) {
		t.Errorf("an unknown field came back as %x: %v", data, err)
	}
}

func FuzzDecodingEqualsTheLibrarys(f *testing.F) {
	kind := (&apiv1.GetJobResponse{}).ProtoReflect().Type()
	for seed := range uint64(5) {
		message := kind.New()
		fillRandomly(rand.New(rand.NewPCG(seed, 1)), message, 3)
		data, _ := proto.Marshal(message.Interface())
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) { checkDecoding(t, kind, data) })
}
