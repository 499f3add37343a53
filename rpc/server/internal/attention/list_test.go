package attention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func user(uid uint32) *apiv1.Principal {
	return &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: uid, Gid: uid, Name: fmt.Sprint("u", uid)}
}

// stateOf has so many pending jobs, from id 1. change makes some of them need a person.
func stateOf(jobs uint32, isPrivate bool, change func(*apiv1.Job)) *fsm.View {
	s := state.New()
	s.SetLevel(level.Max)
	if err := s.Configure(&apiv1.Configuration{Settings: &apiv1.Settings{PrivateJobs: isPrivate}}, &apiv1.Revision{}); err != nil {
		panic(err)
	}
	for id := uint32(1); id <= jobs; id++ {
		job := &apiv1.Job{
			Id: id, Revision: &apiv1.Revision{Index: uint64(id)}, Owner: &apiv1.JobOwner{Uid: 1000}, Spec: &apiv1.JobSpec{},
			Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, Partition: "main"},
		}
		change(job)
		s.PutJob(job)
	}
	return &s.View
}

func healthy(view *fsm.View) Sources {
	return Sources{View: view, Cluster: &apiv1.GetClusterResponse{Scheduler: &apiv1.SchedulerStatus{}}, Now: time.Now()}
}

func TestEveryKindOfInterventionIsListedUntilTheJobEnds(t *testing.T) {
	for number := range apiv1.Intervention_Kind_name {
		view := stateOf(3, false, func(job *apiv1.Job) {
			if job.Id > 1 {
				job.Status.Intervention = &apiv1.Intervention{Kind: apiv1.Intervention_Kind(number), Message: "do this"}
			}
			if job.Id == 3 {
				job.Status.State = apiv1.JobState_JOB_STATE_CANCELLED
			}
		})
		items := List(healthy(view), user(1001)).Items
		if len(items) != 1 || !items[0].IsFailure || items[0].Count != 1 || items[0].Examples[0].JobId != 2 || items[0].Examples[0].Message != "do this" {
			t.Errorf("kind %d: %v", number, items)
		}
	}
}

func TestACallerGetsOwnJobsFirstAndNoTraceOfPrivateOnes(t *testing.T) {
	for isPrivate, want := range map[bool]string{false: "100 [100 1 2 3 4] waits behind job 7", true: "1 [100] waits behind job (private)"} {
		view := stateOf(100, isPrivate, func(job *apiv1.Job) {
			job.Status.Intervention = &apiv1.Intervention{Kind: apiv1.Intervention_KIND_HELD, Message: "waits behind job 7"}
			if job.Id == 100 {
				job.Owner.Uid = 1001
			}
		})
		item := List(healthy(view), user(1001)).Items[0]
		var ids []uint32
		for _, example := range item.Examples {
			ids = append(ids, example.JobId)
		}
		if got := fmt.Sprint(item.Count, " ", ids, " ", item.Examples[0].Message); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if items := List(healthy(view), user(1002)).Items; isPrivate && len(items) > 0 {
			t.Errorf("a user without jobs gets %v", items)
		}
		if count := List(healthy(view), nil).Items[0].Count; count != 100 {
			t.Errorf("the leader counts %d jobs", count)
		}
	}
}

func TestTheMattersOfTheClusterAreBoundedAndFailuresComeFirst(t *testing.T) {
	from := healthy(stateOf(0, false, nil))
	from.Cluster.Scheduler.Alarms = slices.Repeat([]string{"alarm"}, 100)
	from.Cluster.CertificateWarnings, from.Cluster.AccessWarnings = []string{"expires"}, []string{"no effect"}
	from.Cluster.Members = []*apiv1.Member{{Name: "c1", Version: "1"}, {Name: "c2", Version: "2", Quarantine: "diverged", Troubles: []string{"disk full"}}}
	var got []string
	for _, item := range List(from, nil).Items {
		got = append(got, fmt.Sprint(item.IsFailure, " ", item.Message))
	}
	want := append(slices.Repeat([]string{"true alarm"}, maxMatters), "true 80 more", "true controller c2: quarantined: diverged; disk full",
		"false expires", "false the controllers run different versions", "false no effect")
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got %q", got)
	}
	from.Cluster = &apiv1.GetClusterResponse{}
	if items := List(from, nil).Items; len(items) != 1 || !items[0].IsFailure {
		t.Errorf("without the leader's answer: %v", items)
	}
}

func BenchmarkListAmongAMillionJobs(b *testing.B) {
	from := healthy(stateOf(1_000_000, true, func(job *apiv1.Job) {
		if job.Id%1000 == 0 {
			job.Status.Attempt, job.Status.Intervention = 1, &apiv1.Intervention{Kind: apiv1.Intervention_KIND_HELD}
		}
	}))
	for b.Loop() {
		List(from, user(1000))
	}
}
