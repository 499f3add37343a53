package outputs

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MaxOutputsBytes is the size of all that a job publishes, as a JSON object. Outputs are replicated.
	MaxOutputsBytes = 1 << 20
	// maxOutputName is the longest name of a member in bytes.
	maxOutputName = 256
	// MaxInputs is the most jobs whose outputs one job is given, and MaxInputsBytes the most of them. They are written to
	// every node of the job. Beyond either limit the job gets none; below level.WholeResults, those of the lowest ids.
	MaxInputs      = 1000
	MaxInputsBytes = 16 << 20
)

// MergeOutputs adds the members of a JSON object to those of another; null removes one. Members are ordered by name, values stay byte for byte as they
// were published. Nothing is left of an object without members.
func MergeOutputs(known, more []byte) ([]byte, *apiv1.ErrorDetail) {
	bad := func(sentence string, args ...any) ([]byte, *apiv1.ErrorDetail) {
		return nil, txn.Refuse("OUTPUTS_INVALID", "outputs", sentence, args...)
	}
	var all, added map[string]json.RawMessage
	if !utf8.Valid(more) || json.Unmarshal(more, &added) != nil || added == nil {
		return bad("outputs are published as a JSON object: {\"name\": value, …}")
	}
	if len(known) > 0 && json.Unmarshal(known, &all) != nil {
		panic("fsm: outputs that are no object are stored") // Only what this function returned is.
	}
	if all == nil {
		all = make(map[string]json.RawMessage, len(added))
	}
	for name, value := range added { // In any order: each name is there once.
		switch {
		case string(value) == "null":
			delete(all, name)
		default:
			all[name] = value
		}
	}
	names := slices.Sorted(maps.Keys(all))
	var b bytes.Buffer
	separator := byte('{')
	for _, name := range names {
		if name == "" || len(name) > maxOutputName {
			return bad("the name of an output has 1 to %d bytes, %q has %d", maxOutputName, name[:min(len(name), 40)], len(name))
		}
		b.WriteByte(separator)
		separator = ','
		quoted, err := json.Marshal(name)
		if err != nil {
			return bad("the name %q can't be written: %v", name, err)
		}
		b.Write(quoted)
		b.WriteByte(':')
		b.Write(all[name])
	}
	if b.Len() == 0 {
		return nil, nil
	}
	b.WriteByte('}')
	if b.Len() > MaxOutputsBytes {
		return nil, txn.Refuse("OUTPUTS_TOO_LARGE", "outputs", "the outputs would have %d bytes; a job publishes at most %d. Write large results to a file and publish its path",
			b.Len(), MaxOutputsBytes)
	}
	return b.Bytes(), nil
}

// Settle makes what the last attempt of a job published the job's, in the entry in which the job ends: whoever sees it ended sees them.
func Settle(tx txn.Tx, s *apiv1.JobStatus, last *apiv1.Attempt) {
	before := s.OutputsBlob
	s.OutputsBlob = last.OutputsBlob
	blobs.Hold(tx, s.OutputsBlob)
	blobs.DropGenerated(tx, before)
}

// OfJobAndAttempts returns everything published that a job and its attempts refer to.
func OfJobAndAttempts(v *state.View, job *apiv1.Job) []string {
	shas := OfStatus(job)
	for a := range v.Attempts(job.Id) {
		shas = append(shas, a.OutputsBlob)
	}
	return shas
}

// OfStatus returns what a job's status refers to.
func OfStatus(job *apiv1.Job) []string {
	shas := []string{job.Status.OutputsBlob}
	for _, in := range job.Status.Inputs {
		shas = append(shas, in.Blob)
	}
	return shas
}

// IsProducerFor tells whether a job has outputs for another one: only jobs of the same user get them.
func IsProducerFor(producer, job *apiv1.Job) bool {
	return producer != nil && (producer.Status.OutputsBlob != "" || wantsEvaluations(job, producer)) && producer.Owner.Uid == job.Owner.Uid
}

// FindProducers returns the jobs with outputs for another one that a fulfilled condition of it names. Who stands for several elements, of which each depends
// on another one, is given nothing before an element is placed.
func FindProducers(v *state.View, job *apiv1.Job, c dependency.Condition) []*apiv1.Job {
	var producers []*apiv1.Job
	own := state.Elements(job)
	switch {
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON, c.IsOnReadiness():
	case c.One:
		producers = append(producers, v.Element(c.Job, c.Element))
	case v.ArrayUse(c.Job) == (state.ArrayUse{}):
		producers = append(producers, v.Job(c.Job))
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && !own.Empty():
		if own.Count() == 1 {
			producers = append(producers, v.Element(c.Job, own.First()))
		}
	case v.ArrayUse(c.Job).Published > 0:
		for other := range v.ArrayRecords(c.Job, false) {
			if v.Level() >= level.WholeResults && !IsProducerFor(other, job) {
				continue
			}
			if producers = append(producers, other); len(producers) == maxGathered {
				break
			}
		}
	}
	return slices.DeleteFunc(producers, func(p *apiv1.Job) bool { return !IsProducerFor(p, job) })
}

// maxGathered bounds the elements of an array whose outputs are gathered at once.
const maxGathered = 10 * MaxInputs

// GiveInputs adds what jobs published to what a job is given. It stays when they are removed. If that exceeds a limit, the job
// has no inputs from then on.
func GiveInputs(tx txn.Tx, s *apiv1.JobStatus, producers []*apiv1.Job) {
	if len(producers) == 0 || s.InputsWithheld {
		return
	}
	all := inputsOf(producers)
	known := make(map[*apiv1.JobInput]bool, len(s.Inputs)) // only looked up
	for _, in := range s.Inputs {
		known[in] = true
	}
	all = append(all, s.Inputs...) // Of the same job what it published last is first.
	slices.SortStableFunc(all, CompareInputs)
	all = slices.CompactFunc(all, func(a, b *apiv1.JobInput) bool { return CompareInputs(a, b) == 0 })
	fitting := countFitting(tx.View(), all)
	// A placement adds only one input for each aftercorr, when it is too late to hold the job.
	switch isPlaced := s.State == apiv1.JobState_JOB_STATE_CONFIGURING; {
	case tx.State.Level() < level.WholeResults:
		all = all[:fitting]
	case fitting < len(all) && !isPlaced:
		all, s.InputsWithheld = nil, true
	}
	for _, in := range all {
		if !known[in] {
			blobs.Hold(tx, in.Blob)
		}
		delete(known, in)
	}
	for _, in := range s.Inputs {
		if known[in] {
			blobs.DropGenerated(tx, in.Blob)
		}
	}
	s.Inputs = all
}

// countFitting returns how many of the first inputs are within the limits.
func countFitting(v *state.View, inputs []*apiv1.JobInput) int {
	size := uint64(0)
	for i, in := range inputs {
		if size += v.Blob(in.Blob).Size; i == MaxInputs || size > MaxInputsBytes {
			return i
		}
	}
	return len(inputs)
}

// AreWithinLimits reports whether one job could be given the outputs of all producers.
func AreWithinLimits(v *state.View, producers []*apiv1.Job) bool {
	return countFitting(v, inputsOf(producers)) == len(producers)
}

func inputsOf(producers []*apiv1.Job) []*apiv1.JobInput {
	var inputs []*apiv1.JobInput
	for _, p := range producers {
		inputs = append(inputs, inputOf(p))
	}
	return inputs
}

// inputOf names what a job published as those that depend on it know it.
func inputOf(j *apiv1.Job) *apiv1.JobInput {
	in := &apiv1.JobInput{JobId: j.Id, Blob: j.Status.OutputsBlob}
	if elements := state.Elements(j); !elements.Empty() {
		element := elements.First() // It ran, so that it is one.
		in.JobId, in.ArrayIndex = j.Status.ArrayJobId, &element
	}
	return in
}

// CompareInputs orders inputs by job and array index.
func CompareInputs(a, b *apiv1.JobInput) int {
	return cmp.Or(cmp.Compare(a.JobId, b.JobId), cmp.Compare(a.GetArrayIndex(), b.GetArrayIndex()))
}

// A job's inputs are copies of its dependencies' outputs. The copies follow the dependencies until the job starts, and again when a
// finished job is requeued. They stay the same across restarts, so that one run never mixes two sets of values.

// HasInputFrom reports whether a job holds outputs of another.
func HasInputFrom(job, producer *apiv1.Job) bool {
	wanted := inputOf(producer)
	return slices.ContainsFunc(job.Status.Inputs, func(input *apiv1.JobInput) bool { return CompareInputs(input, wanted) == 0 })
}

// ReplaceInput puts the present outputs of a producer in place of its earlier ones, in s, the next status of a job.
func ReplaceInput(tx txn.Tx, job *apiv1.Job, s *apiv1.JobStatus, producer *apiv1.Job) {
	replaced := inputOf(producer)
	DropInputs(tx, s, func(input *apiv1.JobInput) bool { return CompareInputs(input, replaced) == 0 })
	if IsProducerFor(producer, job) {
		GiveResults(tx, job, s, []*apiv1.Job{producer})
	}
}

// RefreshInputs gives a finished job that is requeued the present outputs of its dependencies.
func RefreshInputs(tx txn.Tx, job *apiv1.Job, s *apiv1.JobStatus) {
	if tx.State.Level() < level.FreshInputs {
		return
	}
	DropInputs(tx, s, func(input *apiv1.JobInput) bool {
		producer := tx.State.Job(input.JobId)
		if input.ArrayIndex != nil {
			producer = tx.State.Element(input.JobId, *input.ArrayIndex)
		}
		hasNoOutputs := producer.GetStatus().GetState() == apiv1.JobState_JOB_STATE_COMPLETED && producer.Status.OutputsBlob == ""
		return hasNoOutputs && !wantsEvaluations(job, producer)
	})
	var producers []*apiv1.Job
	for _, d := range job.Spec.Dependencies {
		producers = append(producers, FindProducers(tx.View(), job, dependency.Of(d))...)
	}
	GiveResults(tx, job, s, producers)
}

// ForgetInputs drops the outputs of a job's former dependencies. The new ones hand theirs over as they are met.
func ForgetInputs(tx txn.Tx, s *apiv1.JobStatus) {
	if tx.State.Level() >= level.FreshInputs {
		DropInputs(tx, s, func(*apiv1.JobInput) bool { return true })
		s.InputsWithheld = false
	}
}

// DropInputs removes the inputs that isOutdated selects from the next status of a job.
func DropInputs(tx txn.Tx, s *apiv1.JobStatus, isOutdated func(*apiv1.JobInput) bool) {
	var kept []*apiv1.JobInput
	for _, input := range s.Inputs {
		if isOutdated(input) {
			blobs.DropGenerated(tx, input.Blob)
		} else {
			kept = append(kept, input)
		}
	}
	s.Inputs = kept
}
