package state

import (
	"encoding/binary"
	"iter"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job's messages take about 2 KB, most of it fields that are unset or equal in many jobs. In a long queue, jobs that
// never started are stored packed, and every read builds their messages again. Packing is not part of the state: a
// packed job has the same encoding and the same hash, and replicas may pack different jobs.

const (
	// packFromJobs is the number of job records from which jobs are packed. Up to there they take about 300 MB, and
	// reading one allocates nothing.
	packFromJobs = 1 << 17
	// maxPoolEntries and maxPoolBytes bound each pool of shared values to about 20 MB. A full pool starts again empty.
	maxPoolEntries = 1 << 14
	maxPoolBytes   = 4 << 20
)

// storedJob is a row of the job table. One field is set, or none for a job that does not exist.
type storedJob struct {
	whole  *apiv1.Job
	packed *packedJob
}

// read returns the job. A packed job is built in buffer, or in new memory if buffer is nil.
func (s storedJob) read(buffer *jobBuffer) *apiv1.Job {
	if s.packed == nil {
		return s.whole
	}
	if buffer == nil {
		buffer = &jobBuffer{}
	}
	return s.packed.unpack(buffer)
}

// jobBuffer holds the messages of one unpacked job.
type jobBuffer struct {
	job    apiv1.Job
	spec   apiv1.JobSpec
	status apiv1.JobStatus
}

// packedJob is a job as shared templates plus the fields in which jobs commonly differ. It is immutable.
type packedJob struct {
	// spec and status have every field that is not stored below.
	spec      *apiv1.JobSpec
	status    *apiv1.JobStatus
	owner     *apiv1.JobOwner
	resources *apiv1.ResourceRequest
	trace     *apiv1.TraceContext

	revision                          *apiv1.Revision
	submitTime, eligibleTime, endTime *timestamppb.Timestamp
	beginTime, deadline               *timestamppb.Timestamp
	dependencies                      []*apiv1.Dependency

	// blobs and paths are shared between jobs; labels is the job's own. See packer.pack for their contents.
	blobs, paths, labels textList

	id, arrayJobID          uint32
	askedLimitS, timeLimitS uint32
}

func (p *packedJob) unpack(buffer *jobBuffer) *apiv1.Job {
	spec, status := &buffer.spec, &buffer.status
	copyJobSpecInto(spec, p.spec)
	spec.Resources, spec.TimeLimitS = p.resources, p.askedLimitS
	spec.BeginTime, spec.Deadline, spec.Dependencies = p.beginTime, p.deadline, p.dependencies

	copyJobStatusInto(status, p.status)
	status.SubmitTime, status.EligibleTime, status.EndTime = p.submitTime, p.eligibleTime, p.endTime
	status.ArrayJobId, status.TimeLimitS = p.arrayJobID, p.timeLimitS

	p.blobs.scan(&spec.ScriptBlob, &spec.EnvironmentBlob)
	p.paths.scan(&spec.WorkDir, &spec.StdinPath, &spec.StdoutPath, &spec.StderrPath)
	args := p.labels.scan(&spec.Name, &spec.Comment, &spec.CommandLine, &status.Dependency, &status.ArrayIndexes, &status.IdempotencyKey)
	spec.Args = args.all()

	buffer.job = apiv1.Job{Id: p.id, Revision: p.revision, Spec: spec, Owner: p.owner, Status: status, Trace: p.trace}
	return &buffer.job
}

// packer packs jobs. It belongs to the goroutine that owns the state.
type packer struct {
	// from is packFromJobs; tests lower it.
	from int

	specs     pool[*apiv1.JobSpec]
	statuses  pool[*apiv1.JobStatus]
	owners    pool[*apiv1.JobOwner]
	resources pool[*apiv1.ResourceRequest]
	texts     pool[textList]

	// Memory that is reused.
	template jobBuffer
	encoded  []byte
}

// store returns the row for a job in a table that has so many rows.
func (k *packer) store(j *apiv1.Job, rows int) storedJob {
	// Jobs that have started are read often, and their statuses have little in common.
	if rows < k.from || j.Status.Attempt > 0 {
		return storedJob{whole: j}
	}
	return storedJob{packed: k.pack(j)}
}

func (k *packer) pack(j *apiv1.Job) *packedJob {
	spec, status := j.Spec, j.Status
	p := &packedJob{
		id: j.Id, revision: j.Revision, spec: k.specTemplate(spec), status: k.statusTemplate(status),
		askedLimitS: spec.TimeLimitS, beginTime: spec.BeginTime, deadline: spec.Deadline, dependencies: spec.Dependencies,
		submitTime: status.SubmitTime, eligibleTime: status.EligibleTime, endTime: status.EndTime,
		arrayJobID: status.ArrayJobId, timeLimitS: status.TimeLimitS, trace: j.Trace,
	}
	if j.Owner != nil {
		p.owner = k.owners.share(k.encode(j.Owner), func() *apiv1.JobOwner { return j.Owner })
	}
	if spec.Resources != nil {
		p.resources = k.resources.share(k.encode(spec.Resources), func() *apiv1.ResourceRequest { return spec.Resources })
	}
	p.blobs = k.shareTexts(spec.ScriptBlob, spec.EnvironmentBlob)
	p.paths = k.shareTexts(spec.WorkDir, spec.StdinPath, spec.StdoutPath, spec.StderrPath)
	k.encoded = appendTexts(k.encoded[:0], spec.Name, spec.Comment, spec.CommandLine, status.Dependency, status.ArrayIndexes, status.IdempotencyKey)
	k.encoded = appendTexts(k.encoded, spec.Args...)
	p.labels = textList(k.encoded)
	return p
}

// specTemplate returns the shared spec without the fields that a packedJob stores itself.
func (k *packer) specTemplate(spec *apiv1.JobSpec) *apiv1.JobSpec {
	t := &k.template.spec
	copyJobSpecInto(t, spec)
	t.Resources, t.TimeLimitS = nil, 0
	t.BeginTime, t.Deadline, t.Dependencies = nil, nil, nil
	t.ScriptBlob, t.EnvironmentBlob = "", ""
	t.WorkDir, t.StdinPath, t.StdoutPath, t.StderrPath = "", "", "", ""
	t.Name, t.Comment, t.CommandLine, t.Args = "", "", "", nil
	return k.specs.share(k.encode(t), func() *apiv1.JobSpec { return CopyJobSpec(t) })
}

// statusTemplate does the same for a status.
func (k *packer) statusTemplate(status *apiv1.JobStatus) *apiv1.JobStatus {
	t := &k.template.status
	copyJobStatusInto(t, status)
	t.SubmitTime, t.EligibleTime, t.EndTime = nil, nil, nil
	t.ArrayJobId, t.TimeLimitS = 0, 0
	t.Dependency, t.ArrayIndexes, t.IdempotencyKey = "", "", ""
	return k.statuses.share(k.encode(t), func() *apiv1.JobStatus { return CopyJobStatus(t) })
}

func (k *packer) shareTexts(texts ...string) textList {
	k.encoded = appendTexts(k.encoded[:0], texts...)
	return k.texts.share(k.encoded, func() textList { return textList(k.encoded) })
}

// encode returns a message's canonical encoding, which is valid until the packer is used again.
func (k *packer) encode(m proto.Message) []byte {
	encoded, err := canonical.MarshalAppend(k.encoded[:0], m)
	if err != nil {
		panic("fsm/state: record cannot be encoded: " + err.Error()) // see hasher.message
	}
	k.encoded = encoded
	return encoded
}

// pool remembers immutable values by their encoding, so that equal values are stored once.
type pool[V any] struct {
	values   map[string]V
	keyBytes int
}

// share returns the value that is remembered for an encoding, or else a new one.
func (p *pool[V]) share(encoding []byte, create func() V) V {
	if value, known := p.values[string(encoding)]; known {
		return value
	}
	isFull := len(p.values) >= maxPoolEntries || p.keyBytes >= maxPoolBytes
	if p.values == nil || isFull {
		p.values, p.keyBytes = map[string]V{}, 0
	}
	value := create()
	p.values[string(encoding)] = value
	p.keyBytes += len(encoding)
	return value
}

// textList is several strings in one allocation, each preceded by its length as a varint.
type textList string

func appendTexts(list []byte, texts ...string) []byte {
	for _, text := range texts {
		list = binary.AppendUvarint(list, uint64(len(text)))
		list = append(list, text...)
	}
	return list
}

// cut returns the first string and the rest of the list.
func (l textList) cut() (string, textList) {
	length, width := binary.Uvarint([]byte(l[:min(len(l), binary.MaxVarintLen32)]))
	end := width + int(length)
	return string(l[width:end]), l[end:]
}

// scan stores the first strings in fields, and returns the rest of the list.
func (l textList) scan(fields ...*string) textList {
	for _, field := range fields {
		*field, l = l.cut()
	}
	return l
}

// all returns the strings; nil if there are none.
func (l textList) all() []string {
	count := 0
	for rest := l; rest != ""; count++ {
		_, rest = rest.cut()
	}
	if count == 0 {
		return nil
	}
	texts := make([]string, count)
	for i := range texts {
		texts[i], l = l.cut()
	}
	return texts
}

// The scans below lend each job to the loop's body: the Job, its Spec and its Status are overwritten by the next
// iteration. Strings, lists and other submessages may be kept. To keep a job, look it up with View.Job.
// In a long queue that saves a kilobyte of garbage for each job; see packed.go.

// ScanJobs is Jobs with borrowed records.
func (v *View) ScanJobs(from uint32) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for _, stored := range v.jobs.From(from) {
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}

// ScanActiveJobs is ActiveJobsFrom with borrowed records.
func (v *View) ScanActiveJobs(from uint32) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for id := range v.active.From(from) {
			stored, _ := v.jobs.Get(id)
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}

// ScanPendingJobs is PendingJobs with borrowed records.
func (v *View) ScanPendingJobs() iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for key := range v.pending.All() {
			stored, _ := v.jobs.Get(uint32(key))
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}
