package fsm

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"unicode/utf8"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
)

const (
	// MaxOutputsBytes is the size of all that a job publishes, as a JSON object. Outputs are replicated.
	MaxOutputsBytes = 1 << 20
	// maxOutputName is the longest name of a member in bytes.
	maxOutputName = 256
	// MaxInputs is the most jobs whose outputs one job is given, and MaxInputsBytes the most of them: the first ones by their ids.
	// They are written to every node of the job.
	MaxInputs      = 1000
	MaxInputsBytes = 16 << 20
)

// publishOutputs adds to what the running attempt of a job published. It becomes the job's when the attempt ends well: see settleOutputs.
func (m *Machine) publishOutputs(p *logv1.PublishOutputs) *logv1.Result {
	job, refusal := m.ownedJob(p.JobId)
	if refusal != nil {
		return refused(refusal)
	}
	a := m.s.Attempt(job.Id, job.Status.Attempt)
	switch {
	case a == nil || a.State != attemptRunning:
		return refused(refuse("JOB_NOT_RUNNING", jobSubject(job.Id), "job %d does not run; only a running job publishes outputs", job.Id))
	case p.Attempt != 0 && p.Attempt != a.Number && !planted.Active(m.faults.IgnoreFence):
		return refused(refuse("FENCE_STALE", jobSubject(job.Id),
			"attempt %d of job %d is over, and what it published is forgotten: attempt %d runs", p.Attempt, job.Id, a.Number))
	}
	more := p.Json
	if p.JsonBlob != "" {
		if refusal := m.checkBlob(p.JsonBlob, "outputs", MaxOutputsBytes); refusal != nil {
			return refused(refusal)
		}
		more = m.s.Blob(p.JsonBlob).Data
	}
	var known []byte
	if a.OutputsBlob != "" {
		known = m.s.Blob(a.OutputsBlob).Data
	}
	merged, refusal := MergeOutputs(known, more)
	if refusal != nil {
		return refused(refusal)
	}
	next := state.CopyAttempt(a)
	next.Revision, next.OutputsBlob = m.rev, m.keepOutputs(merged)
	m.notePublication(next)
	m.s.PutAttempt(next)
	m.dropOutputs(a.OutputsBlob)
	return &logv1.Result{Attempt: a.Number}
}

// MergeOutputs adds the members of a JSON object to those of another; null removes one. Members are ordered by name, values stay byte for byte as they
// were published. Nothing is left of an object without members.
func MergeOutputs(known, more []byte) ([]byte, *apiv1.ErrorDetail) {
	bad := func(sentence string, args ...any) ([]byte, *apiv1.ErrorDetail) {
		return nil, refuse("OUTPUTS_INVALID", "outputs", sentence, args...)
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
		return nil, refuse("OUTPUTS_TOO_LARGE", "outputs", "the outputs would have %d bytes; a job publishes at most %d. Write large results to a file and publish its path",
			b.Len(), MaxOutputsBytes)
	}
	return b.Bytes(), nil
}

// keepOutputs stores outputs for one that refers to them, and returns their hash. Nobody uploaded them: they go with their last reference.
func (m *Machine) keepOutputs(data []byte) string {
	if len(data) == 0 {
		return ""
	}
	sha := hashOf(data)
	if m.s.Blob(sha) == nil {
		m.s.PutBlob(state.BlobKey{SHA256: sha}, &logv1.BlobRecord{Sha256: sha, Data: data, Size: uint64(len(data)), Revision: m.rev})
	}
	m.holdBlobs(sha)
	return sha
}

// dropOutputs counts one reference less to each, and removes those that nobody refers to or has uploaded: a job may publish every second, and Prune
// would come too late.
func (m *Machine) dropOutputs(shas ...string) {
	m.releaseBlobs(shas...)
	for _, sha := range shas {
		if b := m.s.Blob(sha); b != nil && b.References == 0 && b.BeginTime == nil {
			m.s.RemoveBlob(state.BlobKey{SHA256: sha})
		}
	}
}

// forgetOutputs drops what an attempt published that did not end well. The caller stores the attempt.
func (m *Machine) forgetOutputs(a *apiv1.Attempt) {
	if planted.Active(m.faults.KeepFailedOutputs) {
		return
	}
	m.dropOutputs(a.OutputsBlob)
	a.OutputsBlob = ""
}

// settleOutputs makes what the last attempt of a job published the job's, in the entry in which the job ends: whoever sees it ended sees them.
func (m *Machine) settleOutputs(s *apiv1.JobStatus, last *apiv1.Attempt) {
	before := s.OutputsBlob
	s.OutputsBlob = last.OutputsBlob
	m.holdBlobs(s.OutputsBlob)
	m.dropOutputs(before)
}

// allOutputs returns everything published that a job and its attempts refer to.
func allOutputs(v *View, job *apiv1.Job) []string {
	shas := ownOutputs(job)
	for a := range v.Attempts(job.Id) {
		shas = append(shas, a.OutputsBlob)
	}
	return shas
}

// ownOutputs returns what a job's status refers to.
func ownOutputs(job *apiv1.Job) []string {
	shas := []string{job.Status.OutputsBlob}
	for _, in := range job.Status.Inputs {
		shas = append(shas, in.Blob)
	}
	return shas
}

// handOver keeps for jobs that wait for a whole array what one element of it published: the element may be gone when the last one has ended.
func (m *Machine) handOver(producer *apiv1.Job, ids []uint32) {
	for _, id := range ids {
		if job := m.s.Job(id); job != nil && job.Status.State == jobPending && gives(producer, job) {
			m.changeJob(job, func(s *apiv1.JobStatus) { m.giveInputs(s, []*apiv1.Job{producer}) })
		}
	}
}

// gives tells whether a job has outputs for another one: only jobs of the same user get them.
func gives(producer, job *apiv1.Job) bool {
	return producer != nil && producer.Status.OutputsBlob != "" && producer.Owner.Uid == job.Owner.Uid
}

// producers returns the jobs with outputs for another one that a fulfilled condition of it names. Who stands for several elements, of which each depends
// on another one, is given nothing before an element is placed.
func (m *Machine) producers(job *apiv1.Job, c dependency.Condition) []*apiv1.Job {
	var producers []*apiv1.Job
	own := state.Elements(job)
	switch {
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON:
	case c.One:
		producers = append(producers, m.s.Element(c.Job, c.Element))
	case m.s.ArrayUse(c.Job) == (state.ArrayUse{}):
		producers = append(producers, m.s.Job(c.Job))
	case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && !own.Empty():
		if own.Count() == 1 {
			producers = append(producers, m.s.Element(c.Job, own.First()))
		}
	default:
		for other := range m.s.ArrayRecords(c.Job, false) {
			if producers = append(producers, other); len(producers) == maxGathered {
				break
			}
		}
	}
	return slices.DeleteFunc(producers, func(p *apiv1.Job) bool { return !gives(p, job) })
}

// maxGathered bounds the elements of an array that are looked at for outputs at once.
const maxGathered = 10 * MaxInputs

// giveInputs adds what jobs published to what a job is given. It stays when they are removed.
func (m *Machine) giveInputs(s *apiv1.JobStatus, producers []*apiv1.Job) {
	if len(producers) == 0 {
		return
	}
	var all []*apiv1.JobInput
	for _, p := range producers {
		all = append(all, inputOf(p))
	}
	known := make(map[*apiv1.JobInput]bool, len(s.Inputs)) // only looked up
	for _, in := range s.Inputs {
		known[in] = true
	}
	all = append(all, s.Inputs...) // Of the same job what it published last is first.
	slices.SortStableFunc(all, compareInputs)
	all = slices.CompactFunc(all, func(a, b *apiv1.JobInput) bool { return compareInputs(a, b) == 0 })
	size := uint64(0)
	for i, in := range all {
		if size += m.s.Blob(in.Blob).Size; i == MaxInputs || size > MaxInputsBytes {
			all = all[:i]
			break
		}
	}
	for _, in := range all {
		if !known[in] {
			m.holdBlobs(in.Blob)
		}
		delete(known, in)
	}
	for _, in := range s.Inputs {
		if known[in] {
			m.dropOutputs(in.Blob)
		}
	}
	s.Inputs = all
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

func compareInputs(a, b *apiv1.JobInput) int {
	return cmp.Or(cmp.Compare(a.JobId, b.JobId), cmp.Compare(a.GetArrayIndex(), b.GetArrayIndex()))
}
