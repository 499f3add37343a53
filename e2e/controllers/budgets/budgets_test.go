package budgets

import (
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const (
	// samples is how often a command is counted. Lease renewals add to some of the counts.
	samples = 15
	// syncsPerAppend is what bbolt makes.
	syncsPerAppend = 2
)

// cost is of one command: the entries and disk syncs of the leader's log, and the allocations of all controllers and agents.
type cost struct{ entries, syncs, allocations int }

type site struct {
	*cluster.Cluster
	t      *testing.T
	leader string
	// pages has the URL of each daemon's metrics.
	pages map[string]string
}

func TestEverydayCommandsKeepToTheirBudgets(t *testing.T) {
	s := startSite(t)
	scrape := s.count(func() {})
	for _, command := range []struct {
		name   string
		run    func()
		budget cost
	}{
		{"sbatch --hold", func() { s.Must(s.Dir, "sbatch", "--hold", "--wrap", "true") }, cost{1, 2, 3000}},
		{"a short job", func() { s.runToCleanup("sbatch", "--output=/dev/null", "--wrap", "true") }, cost{5, 10, 15000}},
		{"srun -N4", func() { s.runToCleanup("srun", "-N4", "true") }, cost{5, 10, 33000}},
	} {
		got := s.count(command.run)
		got.allocations -= scrape.allocations
		t.Logf("%s: %+v", command.name, got)
		if budget := command.budget; got.entries > budget.entries || got.syncs > budget.syncs || got.allocations > budget.allocations {
			t.Errorf("%s is above its budget of %+v", command.name, budget)
		}
		if got.entries == 0 || got.syncs == 0 || got.allocations <= 0 {
			t.Errorf("%s: something is not counted", command.name)
		}
	}
}

func startSite(t *testing.T) *site {
	s := &site{Cluster: cluster.Up(t, "--gpus", "0", "--metrics", "--timing", "production"), t: t, pages: map[string]string{}}
	s.AwaitWitnesses()
	var status struct {
		Processes []struct{ Name, Metrics string }
	}
	if err := json.Unmarshal([]byte(s.Dev("status", "--json")), &status); err != nil {
		t.Fatal(err)
	}
	for _, p := range status.Processes {
		s.pages[p.Name] = "http://" + p.Metrics + "/metrics"
	}
	s.leader = s.Leader()
	return s
}

// runToCleanup leaves the command's job time to end. Asking for its state would add to the counts.
func (s *site) runToCleanup(command string, args ...string) {
	s.Must(s.Dir, command, args...)
	time.Sleep(150 * time.Millisecond)
}

// count returns the medians.
func (s *site) count(run func()) cost {
	var entries, syncs, allocations []int
	for range samples {
		before := s.totals()
		run()
		after := s.totals()
		entries, syncs = append(entries, after.entries-before.entries), append(syncs, after.syncs-before.syncs)
		allocations = append(allocations, after.allocations-before.allocations)
	}
	slices.Sort(entries)
	slices.Sort(syncs)
	slices.Sort(allocations)
	return cost{entries[samples/2], syncs[samples/2], allocations[samples/2]}
}

func (s *site) totals() (c cost) {
	for name, url := range s.pages {
		page := s.fetch(url)
		c.allocations += s.value(page, "muster_process_allocations_total")
		if name == s.leader {
			c.entries = s.value(page, "muster_raft_applied_index")
			c.syncs = syncsPerAppend * s.value(page, "muster_raft_fsync_duration_seconds_count")
		}
	}
	return c
}

func (s *site) fetch(url string) string {
	response, err := http.Get(url)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(page)
}

func (s *site) value(page, metric string) int {
	line := regexp.MustCompile(`(?m)^` + metric + `[ {].*`).FindString(page)
	value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
	if err != nil {
		s.t.Fatalf("%s: %v", metric, err)
	}
	return int(value)
}
