package fsm

import (
	"bytes"
	"fmt"
	"math/rand"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// fuzzedEntries is how many entries of a log are applied from the first changed one on, so that a bad record meets later commands.
const fuzzedEntries = 12

// fuzzedLog has the commands of a recorded test, one for each entry.
type fuzzedLog []*logv1.Command

// logsToFuzz returns the logs of the last release's tests, which have every kind of record.
func logsToFuzz(t testing.TB) (logs []fuzzedLog) {
	for _, recorded := range readAnswers(t, fmt.Sprintf("testdata/answers-level%d.gob.zst", releasedLevel)) {
		var log fuzzedLog
		for _, entry := range recorded.Entries {
			batch := &logv1.Batch{}
			if err := proto.Unmarshal(entry.Entry, batch); err != nil {
				t.Fatal(err)
			}
			log = append(log, batch.Commands...)
		}
		if len(log) > 1 {
			logs = append(logs, log[:min(len(log), 200)]) // Replaying more would take most of the time.
		}
	}
	return logs
}

// choices makes the fuzzer's bytes a source of random numbers, one byte for each, so that a small mutation is a small change.
type choices struct{ left []byte }

func (c *choices) Seed(int64) {}

func (c *choices) Int63() int64 {
	if len(c.left) == 0 {
		return 0
	}
	choice := int64(c.left[0])
	c.left = c.left[1:]
	return choice << 32 // Intn uses the upper half.
}

// mutator changes single fields of commands, to values of scalar or to the fuzzer's text and number.
type mutator struct {
	rng    *rand.Rand
	text   string
	number uint64
}

func (u mutator) value(f protoreflect.FieldDescriptor) protoreflect.Value {
	if u.rng.Intn(2) == 0 {
		switch f.Kind() {
		case protoreflect.StringKind:
			return protoreflect.ValueOfString(u.text)
		case protoreflect.BytesKind:
			return protoreflect.ValueOfBytes([]byte(u.text))
		case protoreflect.Uint32Kind:
			return protoreflect.ValueOfUint32(uint32(u.number))
		case protoreflect.Int32Kind:
			return protoreflect.ValueOfInt32(int32(u.number))
		case protoreflect.Uint64Kind:
			return protoreflect.ValueOfUint64(u.number)
		case protoreflect.Int64Kind:
			return protoreflect.ValueOfInt64(int64(u.number))
		}
	}
	return scalar(u.rng, f)
}

func (u mutator) mutate(m protoreflect.Message, depth int) {
	var all, set []protoreflect.FieldDescriptor
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		if all = append(all, f); m.Has(f) {
			set = append(set, f)
		}
	}
	if len(set) > 0 && u.rng.Intn(3) > 0 {
		all = set
	}
	if len(all) == 0 || depth > 8 {
		return
	}
	switch f, how := all[u.rng.Intn(len(all))], u.rng.Intn(8); {
	case how == 7:
		m.Clear(f)
	case f.IsList():
		u.mutateList(f, m.Mutable(f).List(), how, depth)
	case f.Message() != nil:
		u.mutate(m.Mutable(f).Message(), depth+1)
	default:
		m.Set(f, u.value(f))
	}
}

func (u mutator) mutateList(f protoreflect.FieldDescriptor, list protoreflect.List, how, depth int) {
	if list.Len() == 0 || how == 6 {
		list.Append(list.NewElement())
	}
	switch i := u.rng.Intn(list.Len()); {
	case how == 5:
		list.Append(list.Get(i))
	case how == 4:
		list.Truncate(i)
	case f.Message() != nil:
		u.mutate(list.Get(i).Message(), depth+1)
	default:
		list.Set(i, u.value(f))
	}
}

// change returns what is applied in place of a command: mostly that command with a few other fields, or another one before it.
func (u mutator) change(original *logv1.Command, log fuzzedLog) []*logv1.Command {
	cmd := proto.CloneOf(original)
	switch how := u.rng.Intn(16); how {
	case 0:
	case 12:
		return nil
	case 13:
		cmd.Principal = []*apiv1.Principal{member, root, alice, bob, agentOf("n1")}[u.rng.Intn(5)]
	case 14:
		other := proto.CloneOf(log[u.rng.Intn(len(log))])
		other.RequestId, other.ProposedAt = "", cmd.ProposedAt
		return []*logv1.Command{other, cmd}
	case 15:
		other := &logv1.Command{ProposedAt: cmd.ProposedAt}
		arms := other.ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
		scramble(u.rng, other.ProtoReflect().Mutable(arms.Get(u.rng.Intn(arms.Len()))).Message(), 0)
		return []*logv1.Command{other, cmd}
	default:
		for range 1 + how%3 {
			u.mutate(callOf(cmd).message.ProtoReflect(), 0)
		}
	}
	return []*logv1.Command{cmd}
}

// applyFuzzed applies a command as a leader would propose it, and returns its result.
func (r *rig) applyFuzzed(cmd *logv1.Command) *logv1.Result {
	if !r.m.s.Bootstrapped() {
		cmd.Level = MaxLevel
	} else {
		cmd.Level = max(1, neededLevel(cmd))
	}
	if raise := cmd.GetRaiseLevel(); raise != nil {
		raise.Level = min(raise.Level, MaxLevel) // A higher one stops this program, as it must.
	}
	cmd.DecidedInTerm = min(cmd.DecidedInTerm, r.term)
	results, err := r.try(cmd)
	if err != nil {
		r.t.Fatalf("%s: %v", text(cmd), err)
	}
	return results[0]
}

// FuzzApply replays a recorded log at the highest level up to some command, and changes the commands from there on field by field.
// Nothing may panic or stop the machine, the invariants hold after each command, and a snapshot gives the same state.
func FuzzApply(f *testing.F) {
	if *recordAnswers {
		f.Skip("its seeds are being recorded")
	}
	logs := logsToFuzz(f)
	seeds := map[string]int{}
	for i, log := range logs {
		for at, cmd := range log {
			if name := callOf(cmd).name; seeds[name] < 3 && at > len(log)/2 {
				seeds[name]++
				f.Add(uint16(i), uint8(at), []byte{byte(seeds[name]), 1, byte(i), 0, 1, byte(at), 1, 1, 2, 0, 1}, "n[1-2]", uint64(3))
				break
			}
		}
	}
	released := 0 // Logs are recorded at a release.
	for name := range operations {
		cmd := &logv1.Command{}
		cmd.ProtoReflect().Mutable(cmd.ProtoReflect().Descriptor().Fields().ByName(name))
		if neededLevel(cmd) <= releasedLevel {
			released++
		}
	}
	if len(seeds) < released-4 {
		f.Fatalf("the seeds have only %d of %d released operations", len(seeds), released)
	}
	f.Fuzz(func(t *testing.T, which uint16, at uint8, edits []byte, word string, number uint64) {
		if !utf8.ValidString(word) {
			t.Skip() // It cannot be encoded.
		}
		log, r := logs[int(which)%len(logs)], newRig(t)
		from := int(at) % len(log)
		for _, cmd := range log[:from] {
			r.applyFuzzed(proto.CloneOf(cmd))
		}
		var applied []*logv1.Command
		hasPassed := false
		defer func() {
			for _, cmd := range applied {
				if !hasPassed {
					t.Log(text(cmd))
				}
			}
		}()
		u := mutator{rng: rand.New(&choices{edits}), text: word, number: number}
		for _, original := range log[from:min(len(log), from+fuzzedEntries)] {
			for _, cmd := range u.change(original, log) {
				applied = append(applied, cmd)
				r.applyFuzzed(cmd)
				r.check()
			}
		}
		restored := New()
		if err := restored.Restore(bytes.NewReader(snapshotOf(t, r.m.Publish()))); err != nil || restored.Digest() != r.m.Digest() {
			t.Fatalf("the snapshot gives another state: %v", err)
		}
		hasPassed = true
	})
}
