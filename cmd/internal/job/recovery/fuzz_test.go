package recovery

import (
	"fmt"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// maxPolicyBytes is what a controller takes as JobSubmission.policy_text.
	maxPolicyBytes = 64 << 10
	// maxAllocatedBytes bounds the memory for reading one file. It stands for the time too, which would depend on the load.
	maxAllocatedBytes = 256 << 20
)

// costlyPolicies are small files that expand to very much.
var costlyPolicies = []string{
	"log: {progress: '(?:" + strings.Repeat("ab.", 330) + "){1000}'}",
	"log: {failure: '" + strings.Repeat(`\pL`, 20_000) + "'}",
	"saves: {dir: [&a $" + strings.Repeat("x", 30_000) + strings.Repeat(",*a", 10_000) + "]}",
	"a: &a {? " + strings.Repeat("K", 30_000) + ": 1}\nb: &b {<<: [" + strings.Repeat("*a,", 100) + "]}\n" +
		"log: {<<: [" + strings.Repeat("*b,", 100) + "]}",
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// readPolicy reads a text as sbatch and the controllers do.
func readPolicy(text string) (*apiv1.JobSpec, error) {
	file, err := ParsePolicy("p.yaml", text)
	if err != nil {
		return nil, err
	}
	spec := &apiv1.JobSpec{WorkDir: "/w", Kind: apiv1.JobKind_JOB_KIND_BATCH, Requeue: true}
	return spec, Fill(spec, Usual, file, given("--policy=p.yaml"))
}

func readPolicyWithinBounds(t *testing.T, text string) (*apiv1.JobSpec, error) {
	before := allocatedBytes()
	spec, err := readPolicy(text)
	if used := allocatedBytes() - before; used > maxAllocatedBytes {
		t.Fatalf("%d MiB were allocated for %d bytes: %.60q", used>>20, len(text), text)
	}
	return spec, err
}

func TestASmallPolicyFileThatExpandsToVeryMuchIsRefusedCheaply(t *testing.T) {
	for _, text := range costlyPolicies {
		if _, err := readPolicyWithinBounds(t, text); err == nil {
			t.Errorf("%.60q is accepted", text)
		}
	}
}

// FuzzPolicyFile checks that a refusal names the file, and that an accepted file is a valid policy which reads the same after printing.
func FuzzPolicyFile(f *testing.F) {
	f.Add(everyKey)
	for line := range strings.Lines(everyKey) {
		f.Add(line)
	}
	f.Add("{\n\t\"saves\": {\"dir\": [\"a\", \"/b\"]},\n\t\"responses\": {\"crash\": false}\n}")
	f.Add("saves:\n  dir: [out/%j, /a/../b]\n  name: '*/gen{step}-*.bin'\n  marker: ../gen{step}.ok\n  pointers:\n    - ../latest\n")
	f.Add("log:\n  progress: Megatron\n  failure: |\n    (?i)fatal|x{2,30}\nsignal: B:TERM\nexit-codes:\n  16: in-place:5\n")
	f.Add("errors:\n  - &a {name: A, kind: ignore, contains: &p [\"l\\u00f6st\", more]}\n  - {<<: *a, name: B, contains: *p}\n")
	f.Add("log: &a {<<: [*a, *a]}\n---\nsaves: ~")
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > maxPolicyBytes {
			return
		}
		spec, err := readPolicyWithinBounds(t, text)
		if err != nil {
			if !strings.HasPrefix(err.Error(), "p.yaml") {
				t.Fatalf("the error does not name the file: %v", err)
			}
			return
		}
		if _, err := proto.Marshal(spec); err != nil {
			t.Fatalf("the job cannot be sent: %v", err)
		}
		if err := policy.CheckLayout(spec.Checkpoint.GetLayout()); err != nil {
			t.Fatalf("a controller would refuse the layout: %v", err)
		}
		printed := printPolicy(spec)
		again, err := readPolicy(printed)
		if err != nil {
			t.Fatalf("%v, in:\n%s", err, printed)
		}
		for _, s := range []*apiv1.JobSpec{spec, again} {
			if err := policy.Complete(s, nil, nil); err != nil {
				t.Fatalf("a controller would refuse the policy: %v", err)
			}
		}
		if !proto.Equal(spec, again) {
			t.Fatalf("%v\nbecomes\n%v\nthrough:\n%s", spec, again, printed)
		}
	})
}

// flowList has the entries of a YAML list or mapping in one line.
type flowList []string

func (l flowList) String() string { return strings.Join(l, ", ") }

// quoteValue adds a newline, because the reader removes one.
func quoteValue(text string) string { return strconv.QuoteToASCII(text + "\n") }

// addText adds a key, unless its value is empty.
func (l *flowList) addText(key, text string) {
	if text != "" {
		*l = append(*l, key+": "+quoteValue(text))
	}
}

func (l *flowList) addNumber(key string, number uint32, unit string) {
	if number > 0 {
		l.addText(key, fmt.Sprint(number, unit))
	}
}

func (l *flowList) addList(key string, texts []string) {
	var items flowList
	for _, text := range texts {
		items = append(items, quoteValue(text))
	}
	*l = append(*l, fmt.Sprintf("%s: [%s]", key, items))
}

// printPolicy is the plain inverse of the reader.
func printPolicy(spec *apiv1.JobSpec) string {
	recovery, stored := spec.Recovery, spec.Recovery.Policy.GetLimits()
	var log, exitCodes, errorRules, limits, rules flowList
	log.addText("progress", recovery.Hang.GetProgressPattern())
	log.addText("failure", recovery.Hang.GetFailurePattern())
	log.addNumber("nan-lines", stored.GetNanLines(), "")
	for _, rule := range recovery.ExitRules {
		action := strings.TrimSuffix(fmt.Sprint(Action(rule.Action), ":", rule.Tries), ":0")
		exitCodes.addText(fmt.Sprint(rule.FirstCode, "-", rule.LastCode), action)
	}
	for _, rule := range recovery.ErrorRules {
		var keys flowList
		keys.addText("name", rule.Name)
		keys.addText("kind", ErrorKind(rule.Kind))
		keys.addList("contains", rule.Contains)
		errorRules = append(errorRules, "{"+keys.String()+"}")
	}
	for _, limit := range TimeLimits {
		limits.addNumber(limit.Name, limit.In(stored), "s")
	}
	limits.addNumber("stalled-tries", recovery.StalledTries, "")
	for _, rule := range recovery.Policy.GetRules() {
		rules.addText(policy.RowOf(rule.Finding).Name, Response(rule.Response))
	}
	return fmt.Sprintf("log: {%s}\nsaves: {%s}\nexit-codes: {%s}\nerrors: [%s]\nlimits: {%s}\nresponses: {%s}\n%s",
		log, printSaves(spec.Checkpoint), exitCodes, errorRules, limits, rules, printSignal(spec.WarnSignal))
}

func printSaves(options *apiv1.CheckpointOptions) (keys flowList) {
	keys.addList("dir", options.GetDirectories())
	keys.addText("name", options.GetLayout().GetName())
	keys.addText("marker", options.GetLayout().GetMarker())
	keys.addList("pointers", options.GetLayout().GetPointers())
	keys.addNumber("keep", options.GetKeep(), "")
	var words []string
	for _, word := range options.GetResumeArgs() {
		words = append(words, "'"+strings.ReplaceAll(word, "'", `'"'"'`)+"'")
	}
	keys.addText("resume-args", strings.Join(words, " "))
	return keys
}

func printSignal(signal *apiv1.WarnSignal) string {
	if signal == nil {
		return ""
	}
	var flags string
	if signal.BatchOnly {
		flags += "B"
	}
	if signal.OverlapsReservations {
		flags += "R"
	}
	return "signal: " + quoteValue(strings.TrimPrefix(fmt.Sprintf("%s:%d@%d", flags, signal.Signal, signal.LeadS), ":"))
}
