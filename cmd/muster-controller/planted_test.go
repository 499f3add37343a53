//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted, which panics on jobs of certain names: run `make test-planted`.

package main

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 30 s: %s", what)
		}
	}
}

func TestTheClusterComesBackByTheCommandThatItsLogNames(t *testing.T) {
	s := newSite(t)
	alice, leader := s.client(1000, "alice"), s.leader()
	before, err := submit(t.Context(), alice, "before")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if _, err := submit(ctx, alice, "panic-in-apply"); err == nil {
		t.Fatal("the planted panic is missing")
	}
	await(t, "the leader names the command", func() bool { return strings.Contains(s.log(leader), "muster-controller skip") })
	remedy := regexp.MustCompile("`muster-controller skip --dir " + leader.dir + ` --index (\d+)`).FindStringSubmatch(s.log(leader))
	if remedy == nil || !strings.Contains(s.log(leader), "fsm/parts/submit/submit.go") {
		t.Fatalf("the log lacks the remedy or the stack:\n%s", s.log(leader))
	}
	for _, p := range s.processes {
		s.kill(p)
		var report strings.Builder
		if err := command(t.Context(), []string{"skip", "--dir", p.dir, "--index", remedy[1]}, &report, io.Discard); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: %s", p.name, &report)
	}
	s.startAll()
	if _, err := submit(t.Context(), alice, "panic-in-apply"); err == nil || !strings.Contains(errdetail.Sentence(err), "skipped-"+remedy[1]) {
		t.Errorf("the same submission again: %v", err)
	}
	if after, err := submit(t.Context(), alice, "after"); err != nil || after != before+1 {
		t.Errorf("job %d follows job %d: %v", after, before, err)
	}
	await(t, "all controllers have one digest", func() bool {
		var digests []string
		for _, p := range s.processes {
			one := *s
			one.processes = []*process{p}
			answer, err := one.client(0, "root").Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
			if err != nil || answer.JobsByState["PENDING"] != 2 {
				return false
			}
			digests = append(digests, answer.Digest)
		}
		return len(slices.Compact(digests)) == 1
	})
}

// startAll starts the controllers side by side: none is ready without a majority.
func (s *site) startAll() {
	var group sync.WaitGroup
	for _, p := range s.processes {
		group.Go(func() { s.start(p) })
	}
	group.Wait()
}

func TestEveryControllerShowsThePanicsOfALeaderThatNowFollows(t *testing.T) {
	s := newSite(t)
	root, first := s.client(0, "root"), s.leader()
	if _, err := submit(t.Context(), s.client(1000, "alice"), "panic-in-mirror"); err != nil {
		t.Fatal(err)
	}
	shows := func(p *process, text string) bool {
		one := *s
		one.processes = []*process{p}
		answer, _ := one.client(0, "root").Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
		return strings.Count(strings.Join(answer.GetScheduler().GetAlarms(), "\n"), text) == 1
	}
	await(t, "the job is set aside", func() bool { return shows(first, "fail on job 1.") })
	if _, err := root.Cluster().ChangeMember(t.Context(), &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Transfer{Transfer: "-"}}); err != nil {
		t.Fatal(err)
	}
	for _, p := range s.processes {
		await(t, p.name+" shows both alarms", func() bool { return shows(p, "panic on controller "+first.name) && shows(p, "fail on job 1.") })
	}
	if s.leader() == first {
		t.Error("the leader is the same")
	}
}
