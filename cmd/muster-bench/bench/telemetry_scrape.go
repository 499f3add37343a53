package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	scrapesPerRun = 5
	// scrapePause is in multiples of the last scrape's duration. A controller would answer an earlier scrape from the same collection.
	scrapePause = 6
	// leaderMark is in a scrape once the controller reports on the cluster.
	leaderMark = "\nmuster_feature_level "
)

// measureScrapes scrapes a real controller that was started on a synthetic state: an empty one, and a full cluster with a long queue.
func measureScrapes(ctx context.Context, r *run) error {
	empty := &planned{ctx: ctx, machine: fsm.New(), now: time.Now()}
	empty.apply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 1, ClusterId: "bench",
		Configuration: &apiv1.Configuration{ClusterName: "bench", Partitions: []*apiv1.Partition{{Name: "gpu", Nodes: "ALL", IsDefault: true}}}}}})
	took, _, err := scrapeState(ctx, r, "empty", empty)
	if err != nil {
		return err
	}
	r.tell("scrape_empty", "ms", took...)

	r.say("%d nodes with %d GPUs, full, and %d pending jobs", planNodes, planGPUs, r.Pending)
	full := newPlanned(ctx)
	full.fill()
	full.queue(r.Pending)
	full.startPlaced()
	took, page, err := scrapeState(ctx, r, "full", full)
	if err != nil {
		return err
	}
	pending := full.machine.Publish().JobCounts()[apiv1.JobState_JOB_STATE_PENDING]
	for state, count := range map[string]int{"running": len(full.placed), "pending": pending} {
		if line := fmt.Sprintf("muster_jobs{partition=\"gpu\",state=%q} %g\n", state, float64(count)); !strings.Contains(page, line) {
			return fmt.Errorf("the scrape lacks the line %s", line)
		}
	}
	r.add("scrape_10000_nodes", "ms", 200, false, took)
	r.tell("scrape_running_jobs", "", float64(len(full.placed)))
	r.tell("scrape_pending_jobs", "", float64(pending))
	r.tell("scrape_series", "", float64(strings.Count(page, "\nmuster_")))
	return nil
}

// startPlaced starts the jobs that have nodes.
func (p *planned) startPlaced() {
	view := p.machine.Publish()
	for _, job := range p.placed {
		attempt := view.Attempt(job, 1)
		start := &logv1.StartAttempt{JobId: job, Fence: attempt.Fence}
		for _, node := range attempt.Unaccounted {
			start.Prepared = append(start.Prepared, &apiv1.PreparedNode{Node: node})
		}
		p.apply(&logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: start}})
	}
}

// scrapeState returns the mean milliseconds of a scrape in each run, and the last page.
func scrapeState(ctx context.Context, r *run, name string, state *planned) (means []float64, page string, err error) {
	address, stop, err := serveState(ctx, r, filepath.Join(r.dir, name), state)
	if err != nil {
		return nil, "", err
	}
	defer stop()
	var last time.Duration
	scrapeAfterPause := func() (err error) {
		time.Sleep(scrapePause * last)
		began := time.Now()
		page, err = scrape(ctx, address)
		last = time.Since(began)
		return err
	}
	for !strings.Contains(page, leaderMark) { // the controller's own time limit ends this
		if err := scrapeAfterPause(); err != nil {
			return nil, "", err
		}
	}
	for range r.Repeat {
		var sum time.Duration
		for range scrapesPerRun {
			if err := scrapeAfterPause(); err != nil {
				return nil, "", err
			}
			sum += last
		}
		means = append(means, milliseconds(sum)/scrapesPerRun)
	}
	return means, page, nil
}

// serveState starts a controller on a state, and returns the address of its metrics.
func serveState(ctx context.Context, r *run, dir string, state *planned) (address string, stop func(), err error) {
	addresses, err := subprocess.FreeAddresses(3)
	if err := errors.Join(state.err, err); err != nil {
		return "", nil, err
	}
	raftAddress, apiAddress, address := addresses[0], addresses[1], addresses[2]
	member := &apiv1.Member{Name: "c1", RaftAddress: raftAddress, ApiAddress: apiAddress}
	if _, err := replica.Restore(state.machine, replica.Restoration{Dir: dir, Member: member, Source: "a synthetic state"}); err != nil {
		return "", nil, err
	}
	if _, err := issueIdentity(member.Name, filepath.Join(dir, "tls")); err != nil {
		return "", nil, err
	}
	stop, err = r.startController(ctx, dir, member, "--metrics-listen", address)
	return address, stop, err
}

// scrape gets a daemon's metrics. Like Prometheus, Go's client asks for gzip.
func scrape(ctx context.Context, address string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("scrape %s: %s: %s", address, response.Status, page)
	}
	return string(page), err
}
