package state

import (
	"bytes"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// oneFieldSet returns a job for each field of its spec, request, status and owner, with only that field set.
func oneFieldSet() []*apiv1.Job {
	var jobs []*apiv1.Job
	for _, part := range []func(*apiv1.Job) proto.Message{
		func(j *apiv1.Job) proto.Message { return j.Spec },
		func(j *apiv1.Job) proto.Message { return j.Status },
		func(j *apiv1.Job) proto.Message { j.Owner = &apiv1.JobOwner{}; return j.Owner },
		func(j *apiv1.Job) proto.Message { j.Spec.Resources = &apiv1.ResourceRequest{}; return j.Spec.Resources },
	} {
		full := part(emptyJob()).ProtoReflect()
		fill(full)
		full.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
			job := emptyJob()
			part(job).ProtoReflect().Set(field, value)
			jobs = append(jobs, job)
			return true
		})
	}
	return jobs
}

func emptyJob() *apiv1.Job { return &apiv1.Job{Spec: &apiv1.JobSpec{}, Status: &apiv1.JobStatus{}} }

func TestPackingKeepsEveryField(t *testing.T) {
	full := &apiv1.Job{}
	fill(full.ProtoReflect())
	fill(full.Spec.ProtoReflect())
	fill(full.Status.ProtoReflect())
	long := emptyJob()
	long.Spec.Name, long.Spec.Args = strings.Repeat("é", 200), []string{"", strings.Repeat("a", 128<<10), "\x00", ""}
	jobs := append(oneFieldSet(), full, long, emptyJob())

	var k packer
	var packed []*packedJob
	for _, job := range jobs {
		packed = append(packed, k.pack(job))
	}
	var reused jobBuffer
	for i, want := range jobs {
		if got := packed[i].unpack(&reused); !proto.Equal(got, want) {
			t.Errorf("unpacked %.500v, want %.500v", got, want)
		}
	}
}

// newQueue returns a bootstrapped state that packs jobs from so many rows on.
func newQueue(t *testing.T, packFrom int) *State {
	s := New()
	s.packer.from = packFrom
	revision := Rev{Incarnation: 1, Index: 1}.Proto()
	s.Advance(revision, &timestamppb.Timestamp{Seconds: 1000})
	s.Begin("cluster", 1, 0, revision)
	if err := s.Configure(&apiv1.Configuration{}, revision); err != nil {
		t.Fatal(err)
	}
	return s
}

// sweepJob is a job as a command decodes it: it shares no memory with another job.
func sweepJob(id uint32) *apiv1.Job {
	user, sweep, submitted := id%20, id%100, &timestamppb.Timestamp{Seconds: int64(id)}
	return &apiv1.Job{
		Id: id, Revision: Rev{Incarnation: 1, Index: uint64(id)}.Proto(),
		Owner: &apiv1.JobOwner{Uid: user, User: fmt.Sprint("user", user)},
		Spec: &apiv1.JobSpec{
			Name: fmt.Sprint("trial-", id), Args: []string{fmt.Sprint("--seed=", id)}, CommandLine: fmt.Sprint("sbatch train.sh --seed=", id),
			ScriptBlob: fmt.Sprintf("%064d", sweep), EnvironmentBlob: fmt.Sprintf("%064d", user), WorkDir: fmt.Sprint("/home/user/sweep", sweep),
			Resources: &apiv1.ResourceRequest{GpusPerNode: id % 8}, TaskOptions: &apiv1.TaskOptions{}, TimeLimitS: id,
		},
		Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, SubmitTime: submitted, EligibleTime: submitted, TimeLimitS: id},
	}
}

func submitSweep(s *State, jobs uint32) {
	for id := uint32(1); id <= jobs; id++ {
		s.PutJob(sweepJob(id))
	}
}

func snapshotOf(t *testing.T, v *View) []byte {
	var snapshot bytes.Buffer
	if err := v.WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	return snapshot.Bytes()
}

func TestPackingChangesNeitherDigestNorSnapshot(t *testing.T) {
	views := map[int]*View{}
	for _, packFrom := range []int{0, 100, math.MaxInt} {
		s := newQueue(t, packFrom)
		submitSweep(s, 300)
		s.Publish()
		for id := uint32(1); id <= 300; id += 7 {
			cancelled := CopyJob(s.Job(id))
			cancelled.Status = CopyJobStatus(cancelled.Status)
			cancelled.Status.State, cancelled.Status.EndTime = apiv1.JobState_JOB_STATE_CANCELLED, s.Now()
			s.PutJob(cancelled)
			if id%2 == 0 {
				s.RemoveJob(id)
			}
		}
		views[packFrom] = s.Publish()
	}
	want := views[math.MaxInt]
	for packFrom, v := range views {
		if err := v.CheckIndexes(); err != nil {
			t.Errorf("packing from %d jobs: %v", packFrom, err)
		}
		if v.Digest() != want.Digest() || v.Recompute() != want.Digest() {
			t.Errorf("packing from %d jobs changes the digest", packFrom)
		}
		if !bytes.Equal(snapshotOf(t, v), snapshotOf(t, want)) {
			t.Errorf("packing from %d jobs changes the snapshot", packFrom)
		}
	}
}

// bytesPerJob returns by how much the live heap grows for each job of a state.
func bytesPerJob(jobs int, build func() *State) int {
	live := func() int {
		runtime.GC()
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before := live()
	s := build()
	s.Publish()
	after := live()
	runtime.KeepAlive(s)
	return (after - before) / jobs
}

func restoreSuccessor(t *testing.T, s *State, snapshot []byte) *State {
	restored, err := s.RestoreSuccessor(bytes.NewReader(snapshot), func(proto.Message) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	return restored
}

func TestALongQueueTakesLittleMemory(t *testing.T) {
	const jobs = 20_000
	var s *State
	submitted := bytesPerJob(jobs, func() *State {
		s = newQueue(t, 0)
		submitSweep(s, jobs)
		return s
	})
	snapshot := snapshotOf(t, s.Publish())
	restored := bytesPerJob(jobs, func() *State { return restoreSuccessor(t, newQueue(t, 0), snapshot) })
	beside := bytesPerJob(jobs, func() *State { return restoreSuccessor(t, s, snapshot) })
	runtime.KeepAlive(s)
	runtime.KeepAlive(snapshot)
	t.Logf("bytes per job: %d submitted, %d restored, %d restored beside the old state", submitted, restored, beside)
	if submitted > 700 || restored > 700 || beside > 300 {
		t.Error("want at most 700, 700 and 300")
	}
}

func TestARestoreTakesNoDifferingJobFromTheOldState(t *testing.T) {
	leader, follower := newQueue(t, 0), newQueue(t, 0)
	submitSweep(leader, 10)
	submitSweep(follower, 12)
	diverged := sweepJob(3)
	diverged.Status.Sentence = "another text"
	follower.PutJob(diverged)

	want := snapshotOf(t, leader.Publish())
	restored := restoreSuccessor(t, follower, want).Publish()
	if !bytes.Equal(snapshotOf(t, restored), want) {
		t.Errorf("the restored state differs from the snapshot; job 3 is %v", restored.Job(3))
	}
	if restored.Lineage() == follower.Lineage() || follower.Publish().Lineage() != follower.Lineage() {
		t.Error("a restore, and only a restore, must begin a new lineage")
	}
}

func TestScansYieldEveryJobWithoutBuildingItsMessages(t *testing.T) {
	const jobs = 1000
	s := newQueue(t, jobs/2)
	submitSweep(s, jobs)
	v := s.Publish()
	for name, scan := range map[string]func(func(*apiv1.Job) bool){
		"ScanJobs": v.ScanJobs(0), "ScanActiveJobs": v.ScanActiveJobs(0), "ScanPendingJobs": v.ScanPendingJobs(),
	} {
		id := uint32(0)
		for job := range scan {
			id++
			if !proto.Equal(job, sweepJob(id)) {
				t.Fatalf("%s yields %v as job %d", name, job, id)
			}
		}
		if id != jobs {
			t.Errorf("%s yields %d jobs of %d", name, id, jobs)
		}
		// Each packed job allocates its list of arguments.
		if allocations := testing.AllocsPerRun(1, func() { scan(func(*apiv1.Job) bool { return true }) }); allocations > jobs/2+10 {
			t.Errorf("%s allocates %.0f times", name, allocations)
		}
	}
}

func TestPoolsAreBounded(t *testing.T) {
	var small, large pool[int]
	for i := range 3 * maxPoolEntries {
		small.share(fmt.Append(nil, i), func() int { return i })
		large.share(fmt.Appendf(nil, "%1000d", i), func() int { return i })
		if len(small.values) > maxPoolEntries || len(large.values) > maxPoolBytes/1000+1 {
			t.Fatalf("the pools have %d and %d values", len(small.values), len(large.values))
		}
	}
}
