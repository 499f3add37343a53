package clusterfile

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func TestOrdinaryVariationsReadTheSame(t *testing.T) {
	const plain = "partitions:\n  - name: no\n    nodes: ALL\n    max_time: 48h\n    max_nodes: 8\n    default: true\n" +
		"    default_memory_per_cpu: 1536M\n    preempt_mode: off\n    allow_accounts: [007, b]\n"
	want := &apiv1.ClusterFile{Partitions: []*apiv1.Partition{{
		Name: "no", Nodes: "ALL", MaxTimeS: 172800, MaxNodes: 8, IsDefault: true, DefaultMemoryPerCpuMb: 1536,
		PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_OFF, AllowAccounts: []string{"007", "b"},
	}}}
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(plain)
	must(t, err)
	variants := []string{
		plain, utf16, "\ufeff" + plain, "# caf\xe9\n" + plain, "---\n" + plain + "---\n",
		"x-base: &base {max_nodes: 8, max_time: 1h}\n" + strings.Replace(plain, "max_nodes: 8", "<<: *base", 1),
		strings.Replace(plain, "- name: no", "no:", 1),
		"{\n\t\"partitions\":[{\"name\":\"no\",\"nodes\":\"ALL\",\"maxTimeS\":172800,\"maxNodes\":8,\"isDefault\":true,\n" +
			"\t\t\"defaultMemoryPerCpuMb\":\"1536\",\"preemptMode\":\"PREEMPT_MODE_OFF\",\"allowAccounts\":[\"007\",\"b\"],},],\n}",
	}
	for _, pair := range [][2]string{
		{"\n", "\r\n"}, {"\n", "\r"}, {"ALL", `" ALL "`}, {"ALL", "all"}, {": 8", `: "8"`}, {": 8", ": 8.0"}, {": 8", ": 008"},
		{"48h", "2-00:00:00"}, {"48h", "48:00:00"}, {"48h", "1d 24h"}, {"48h", "2 days"}, {"max_time: 48h", "max_time_s: 172800"},
		{"max_time", "MaxTime"}, {"max_time", "max-time"}, {"true", "Yes"}, {"1536M", "1.5 GiB"}, {"off", "false"}, {"[007, b]", "007, b"},
	} {
		variants = append(variants, strings.ReplaceAll(plain, pair[0], pair[1]))
	}
	for _, text := range variants {
		f, err := Load("-", strings.NewReader(text))
		if err != nil {
			t.Errorf("%q: %v", text, err)
		} else if !proto.Equal(f.content, want) {
			t.Errorf("%q reads as %v", text, f.content)
		}
	}
}

func TestMistakesAreNamedWithTheirLine(t *testing.T) {
	bomb := "x-0: &a0 {kill_grace: 1s}\n"
	for i := 1; i < 12; i++ {
		bomb += fmt.Sprintf("x-%d: &a%d {<<: [%s]}\n", i, i, strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 9))
	}
	for text, want := range map[string]string{
		"partitions:\n- name: a\n  max_tiem: 1h":                `stdin:3: unknown key "max_tiem"; did you mean "max_time"?`,
		"partitions:\n- name: a\n  max_time: 60":                "stdin:3: max_time: \"60\" has no unit",
		"partitions:\n- name: a\n  max_nodes: 2.5":              "stdin:3: max_nodes: \"2.5\" is not a whole number",
		"partitions:\n- name: a\n  max_nodes: 4294967296":       "too large",
		"partitions:\n- name: a\n  preempt_mode: requeu":        `did you mean "requeue"?`,
		"partitions:\n- name: a\n- name: a":                     `stdin:3: "a" is already defined in line 2`,
		"partitions:\n- nodes: ALL":                             `stdin:2: this entry has no "name"`,
		"partitions:\n- {name: a, nodes: n[1-2]}":               "put a host list in quotes",
		"settings:\n  kill_grace: 1s\n  killGraceS: 2":          `stdin:3: "killGraceS" is already set in line 2`,
		"settings:\n  kill_grace: unlimited":                    "stdin:2: kill_grace",
		"settings:\n\tkill_grace: 1s":                           "stdin:2: invalid syntax",
		"licenses: {a: 1}\nsettings:\n  licenses: {b: 1}":       "stdin:3: licenses are already set",
		"qos: []\n---\naccounts: []":                            "second document",
		"version: 3\nqos: []":                                   "stdin:1: version",
		"settings:\n  kill_grace:\u00a01s\n  lemon_faults: 2":   "line 2 has a no-break space (U+00A0)",
		"settings:\n  kill_grace:\u00a01s":                      "no-break space",
		"settings:\n  kill\u200b_grace: 1s":                     "invisible character U+200B",
		"# nothing\n":                                           "is empty",
		"settings: &self {<<: *self}":                           "stdin:1: ",
		"{\"qos\": [\n{\"name\": \"a\"}\n{\"name\": \"b\"}\n]}": "stdin:3: invalid syntax",
		bomb + "settings: *a11":                                 "alias",
	} {
		_, err := Load("-", strings.NewReader(text))
		wantError(t, err, want)
	}
}

// fill sets every field, so that a new field of a type that files do not support fails the test.
func fill(t *testing.T, message protoreflect.Message) {
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		var value protoreflect.Value
		switch field.Kind() {
		case protoreflect.MessageKind:
			if field.IsList() {
				fill(t, message.Mutable(field).List().AppendMutable().Message())
			} else if at, isTime := message.Mutable(field).Message().Interface().(*timestamppb.Timestamp); isTime {
				at.Seconds = 1_800_000_000
			} else {
				fill(t, message.Mutable(field).Message())
			}
			continue
		case protoreflect.StringKind:
			value = protoreflect.ValueOfString(`a: "b" #[1,2] \ é`)
		case protoreflect.BytesKind:
			value = protoreflect.ValueOfBytes([]byte{0, 255})
		case protoreflect.BoolKind:
			value = protoreflect.ValueOfBool(true)
		case protoreflect.EnumKind:
			value = protoreflect.ValueOfEnum(field.Enum().Values().Get(1).Number())
		case protoreflect.Uint32Kind:
			value = protoreflect.ValueOfUint32(5400)
		case protoreflect.Sint32Kind:
			value = protoreflect.ValueOfInt32(-3600)
		case protoreflect.Uint64Kind:
			value = protoreflect.ValueOfUint64(1 << 40)
		default:
			t.Fatalf("%s has a type that package yamlproto does not support", field.FullName())
		}
		if field.IsList() {
			message.Mutable(field).List().Append(value)
		} else {
			message.Set(field, value)
		}
	}
}

func TestEveryFieldIsPrintedAndReadBack(t *testing.T) {
	content := &apiv1.ClusterFile{}
	fill(t, content.ProtoReflect())
	content.Version, content.Settings.Licenses, content.Settings.Switches = "1.2.3", nil, nil
	r := content.Reservations[0]
	r.Nodes, r.Shares, r.Owner = nil, nil, "" // The cluster sets them.
	text := Format(content, true)
	if got := parse(t, text).content; !proto.Equal(got, content) {
		t.Errorf("%s\nreads as %v", text, got)
	}
}

func TestTimesAreReadAsDatePrintsThemAndABadOneIsOneError(t *testing.T) {
	parse := func(start string) (*File, error) {
		return Parse("f", "reservations:\n- name: m\n  end_time: 2027-01-12\n  start_time: "+start)
	}
	for _, text := range []string{"2027-01-11T08:00:00+0000", "2027-01-11T09:00+01", "2027-01-11 09:00:00 +0100", "2027-01-11T08:00:00Z", "2027-01-11 08:00"} {
		if f, err := parse(text); err != nil || f.content.Reservations[0].StartTime.Seconds != 1_799_654_400 {
			t.Errorf("%s: %v", text, err)
		}
	}
	if _, err := parse("soon"); err == nil || strings.Contains(err.Error(), "\n") {
		t.Errorf("want one error, got %v", err)
	}
}

func TestResponsesMayBeWrittenAsInAPolicyFile(t *testing.T) {
	want := &apiv1.Settings{Responses: []*apiv1.FindingRule{{Finding: policy.NaNLoss, Response: policy.Off}}}
	for _, responses := range []string{"{nan-loss: off}", "[{finding: nan_loss, response: off}]"} {
		f, err := Parse("c.yaml", "settings:\n  responses: "+responses)
		if err != nil || !proto.Equal(f.content.Settings, want) {
			t.Errorf("%s reads as %v (%v)", responses, f, err)
		}
	}
	_, err := Parse("c.yaml", "settings:\n  responses:\n    nan-los: off")
	if err == nil || !strings.Contains(err.Error(), `c.yaml:3: finding: "nan-los" is unknown; did you mean "nan_loss"?`) {
		t.Errorf("a misspelt finding: %v", err)
	}
}
