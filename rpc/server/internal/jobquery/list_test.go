package jobquery

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// newQueue returns a view with pending jobs.
func newQueue(jobs uint32) *fsm.View {
	s := state.New()
	for id := uint32(1); id <= jobs; id++ {
		s.PutJob(&apiv1.Job{
			Id: id, Revision: &apiv1.Revision{Index: uint64(id)}, Owner: &apiv1.JobOwner{},
			Spec:   &apiv1.JobSpec{Name: fmt.Sprint(id)},
			Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, TimeLimitS: id},
		})
	}
	return s.Publish()
}

// The state packs the jobs of a long queue, and a scan lends them one at a time. A page must not keep what was lent.
func TestPagesOfALongQueueHaveEachJobsOwnFields(t *testing.T) {
	const jobs, listed = 140_000, 5
	view := newQueue(jobs)
	if first, again := view.Job(jobs), view.Job(jobs); first == again {
		t.Fatal("the last job is not packed; make the queue longer")
	}
	match, err := newMatcher(view, nil, &apiv1.JobFilter{Active: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, brief := range []bool{false, true} {
		query := jobQuery{ListJobsRequest: &apiv1.ListJobsRequest{Brief: brief}, from: jobs - listed + 1}
		body, err := query.encodePage(match, nil)
		if err != nil {
			t.Fatal(err)
		}
		decoded := &apiv1.ListJobsResponse{}
		if err := proto.Unmarshal(body, decoded); err != nil {
			t.Fatal(err)
		}
		for _, page := range []*apiv1.ListJobsResponse{query.buildPage(match, nil), decoded} {
			if len(page.Jobs) != listed {
				t.Fatalf("brief %v: %d jobs, want %d", brief, len(page.Jobs), listed)
			}
			for i, job := range page.Jobs {
				if want := view.Job(query.from + uint32(i)); !proto.Equal(job, want) {
					t.Errorf("brief %v: listed %v, want %v", brief, job, want)
				}
			}
		}
	}
}

func TestAPageIsSharedOnlyWithRequestsThatCameBeforeIt(t *testing.T) {
	listings := NewLargeListings(nil)
	key := pageKey{request: "all jobs"}
	pages := 0
	var lateArrival uint64
	makePage := func() (*jobPage, error) {
		pages++
		if pages == 1 {
			// This caller may have submitted a job after the page's view was taken.
			_, lateArrival = listings.join(key)
		}
		return &jobPage{}, nil
	}
	group, first := listings.join(key)
	_, second := listings.join(key)
	for _, step := range []struct {
		arrival   *uint64
		wantPages int
	}{{&first, 1}, {&second, 1}, {&lateArrival, 2}} {
		if _, err := listings.pageFor(group, *step.arrival, makePage); err != nil || pages != step.wantPages {
			t.Errorf("after request %d: %d pages were made, want %d (%v)", *step.arrival, pages, step.wantPages, err)
		}
		listings.leave(key, group)
	}
	if len(listings.groups) != 0 || listings.sharedPages != 0 {
		t.Errorf("%d groups and %d pages are kept without a request", len(listings.groups), listings.sharedPages)
	}
}

func TestEncodingAPageAllocatesNothingPerJob(t *testing.T) {
	const jobs = SmallListingJobs + 100
	match, _ := newMatcher(newQueue(jobs), nil, nil)
	query := jobQuery{ListJobsRequest: &apiv1.ListJobsRequest{Brief: true}}
	allocations := testing.AllocsPerRun(5, func() { _, _ = query.encodePage(match, nil) })
	if allocations > jobs/2 {
		t.Errorf("%v allocations for %d jobs", allocations, jobs)
	}
}

func TestAnEncodingServesOnlyItsOwnRecord(t *testing.T) {
	var cache briefCache
	job := &apiv1.Job{Id: 1, Revision: &apiv1.Revision{Index: 5}}
	cache.keep(job, []byte("brief"))
	if string(cache.find(job)) != "brief" {
		t.Error("the record's encoding is not found")
	}
	if cache.find(&apiv1.Job{Id: 1, Revision: job.Revision}) != nil {
		t.Error("another record with the same revision has the encoding")
	}
	job.Revision.Index++
	if cache.find(job) != nil {
		t.Error("memory that was used again has the encoding")
	}
}
