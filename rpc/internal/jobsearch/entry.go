package jobsearch

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const pending = apiv1.JobState_JOB_STATE_PENDING

// entry is what a search filters and sorts a job record by.
type entry struct {
	id uint32
	// array is 0 for a job that belongs to no array.
	array uint32
	// order is the place in a list by id: the job's id, or in the list of an array's records the first index.
	order uint32
	// jobs is the number of array elements that the record covers; 1 for other jobs.
	jobs        uint32
	nodes, gpus uint32
	state       apiv1.JobState
	reason      apiv1.WaitReason
	// intervention is unspecified for a job that needs no person.
	intervention apiv1.Intervention_Kind
	wasPlaced    bool
	// priority is read through index.priorityOf.
	hasWeighedPriority bool
	priority           uint32
	// Times are nanoseconds since 1970; 0 if the time is not set.
	submitNs, startNs, endNs int64
	name                     string
	class                    *class
}

// class is the fields that many jobs have in common, so that a search tests them once.
type class struct {
	classKey
	// number counts the classes of a classSet from 0.
	number int
}

type classKey struct {
	uid                      uint32
	user, account, partition string
	// candidates are the requested partitions of a job that waits for its placement. Both lists are separated by commas.
	candidates, reservations string
}

// classSet makes entries, and shares their classes.
type classSet struct {
	byKey map[classKey]*class
	last  *class
}

func (s *classSet) classOf(job *apiv1.Job) *class {
	key := classKey{
		uid: job.Owner.GetUid(), user: job.Owner.GetUser(), account: job.Spec.GetAccount(), partition: job.Status.Partition,
		reservations: job.Spec.GetReservation(),
	}
	if isUnplaced(job) {
		key.candidates = strings.Join(job.Spec.GetPartitions(), ",")
	}
	if s.last != nil && s.last.classKey == key {
		return s.last
	}
	if s.byKey == nil {
		s.byKey = map[classKey]*class{}
	}
	s.last = s.byKey[key]
	if s.last == nil {
		s.last = &class{classKey: key, number: len(s.byKey)}
		s.byKey[key] = s.last
	}
	return s.last
}

// entryOf keeps only strings of the job, which may therefore be borrowed.
func (s *classSet) entryOf(job *apiv1.Job) entry {
	status := job.Status
	e := entry{
		id: job.Id, array: status.ArrayJobId, order: job.Id, jobs: countJobs(status.ArrayIndexes),
		nodes: status.NumNodes, gpus: status.NumGpus, state: status.State, reason: status.Reason, wasPlaced: status.Attempt > 0,
		submitNs: nanoseconds(status.SubmitTime), name: job.Spec.GetName(), class: s.classOf(job),
	}
	if status.State != pending {
		e.startNs = nanoseconds(status.StartTime)
	}
	if fsm.Ended(status.State) {
		e.endNs = nanoseconds(status.EndTime)
	} else {
		e.priority, e.intervention = status.Priority, status.Intervention.GetKind()
	}
	if isUnplaced(job) {
		need := shape.Of(job.Spec.GetResources())
		e.nodes = uint32(min(need.NodesMin, math.MaxUint32))
		e.gpus = uint32(min(max(need.GPUsTotal, need.GPUsPerNode*need.NodesMin), math.MaxUint32))
	}
	return e
}

func isUnplaced(job *apiv1.Job) bool { return job.Status.State == pending || job.Status.Attempt == 0 }

// countJobs returns the number of jobs that a record with these array indexes stands for.
func countJobs(arrayIndexes string) uint32 {
	if !strings.ContainsAny(arrayIndexes, ",-") {
		return 1
	}
	set, err := indexes.Read(arrayIndexes)
	if err != nil {
		panic(fmt.Sprintf("jobsearch: a job has the elements %q: %v", arrayIndexes, err)) // the state and the store check them
	}
	return set.Count()
}

// firstIndex returns the lowest of a record's array indexes, which are stored in ascending order.
func firstIndex(arrayIndexes string) uint32 {
	if end := strings.IndexAny(arrayIndexes, ",-"); end >= 0 {
		arrayIndexes = arrayIndexes[:end]
	}
	first, _ := strconv.ParseUint(arrayIndexes, 10, 32) // see countJobs
	return uint32(first)
}

func nanoseconds(t *timestamppb.Timestamp) int64 { return t.GetSeconds()*1e9 + int64(t.GetNanos()) }

func timestampOf(ns int64) *timestamppb.Timestamp {
	if ns == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: ns / 1e9, Nanos: int32(ns % 1e9)}
}
