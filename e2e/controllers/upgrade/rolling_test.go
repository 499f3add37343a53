package upgrade

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	requestInterval = 10 * time.Millisecond
	// slowestCall is the guarantee. Like every bound of the cluster tests it is stretched by MUSTER_SLACK.
	slowestCall = 1500 * time.Millisecond
)

// pageCommand returns the one command on the upgrade page that starts with prefix, with a shorter --settle.
func pageCommand(t *testing.T, prefix string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operator/upgrades.md")
	must(t, err)
	for line := range strings.Lines(string(page)) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "$ "); ok && strings.HasPrefix(command+"\n", prefix) {
			if strings.Contains(command, "--command") {
				command += " --settle 500ms"
			}
			return command
		}
	}
	t.Fatalf("the page has no command %q", prefix)
	return ""
}

// rollbackCommand returns the page's command for a release, whose programs report the version.
func rollbackCommand(t *testing.T, to release.Release, version string) string {
	words := strings.Fields(pageCommand(t, "muster cluster upgrade rollback"))
	words[slices.Index(words, "--to")+1] = version
	if to.Level == level.Max {
		words = append(words, "--same-level")
	}
	return strings.Join(words, " ")
}

func TestTheUpgradePageUpgradesAndRollsBackUnderLoad(t *testing.T) {
	s, from := newSite(t), release.Previous(t)
	old, current := s.addRelease(from.Build(t)), s.addRelease(cluster.Bin(t))
	s.start(old)
	s.await(current, "muster cluster upgrade check c1 && [ $(sinfo -hN -t idle | wc -l) = 3 ]")
	// New commands meet old controllers on a host that is upgraded early.
	s.must(current, "umask 0; [ $(srun sh -c umask) = 0000 ]")

	s.write("rank", "#!/bin/bash\necho $SLURM_JOB_ID.$SLURM_PROCID >>starts\nuntil [ -e finish ]; do sleep 0.2; done\n")
	jobs := s.must(old, "sbatch --parsable --requeue -N3 --wrap 'srun ./rank'") + "," + s.must(old, "sbatch --parsable --requeue --wrap 'srun ./rank'")
	s.await(old, "[ $(wc -l <starts) = 4 ]")

	upgrade := pageCommand(t, "muster cluster upgrade run")
	rollback := rollbackCommand(t, from, old)
	finalize := pageCommand(t, "muster cluster upgrade finalize\n")
	s.checkRefusals(old, current, upgrade)

	stop := s.steadyLoad(0)
	for _, stage := range []struct{ command, version string }{{upgrade, current}, {rollback, old}, {upgrade, current}} {
		t.Logf("$ %s\n%s", stage.command, s.must(current, stage.command))
		s.expectVersion(old, stage.version)
	}
	raisesLevel := from.Level < level.Max
	if status := s.must(current, pageCommand(t, "muster cluster upgrade\n")); strings.Contains(status, "finalize") != raisesLevel {
		t.Errorf("the next step is wrong after an upgrade from level %d:\n%s", from.Level, status)
	}
	s.must(current, pageCommand(t, "muster cluster upgrade finalize --dry-run"))
	isAtOldLevel := fmt.Sprintf("muster cluster level | grep '^level %d;'", from.Level)
	s.must(current, isAtOldLevel)
	s.must(current, finalize)
	s.await(current, "muster console | grep '^https://.*/login#'")
	stop()
	if raisesLevel {
		s.mustRefuse(current, isAtOldLevel, "")
		s.mustRefuse(current, rollback, "cannot open its state")
	}

	if drained := s.must(current, "sinfo -hR"); drained != "" {
		t.Errorf("nodes were drained:\n%s", drained)
	}
	s.write("finish", "")
	s.await(current, "[ $(sacct -nX -j "+jobs+" -o state | grep -c COMPLETED) = 2 ]")
	if starts := s.must(current, "wc -l <starts"); starts != "4" {
		t.Errorf("4 ranks were started %s times", starts)
	}
}

// expectVersion asks with the commands of one release whether all controllers and agents run another, or the same.
func (s *site) expectVersion(commands, want string) {
	s.t.Helper()
	if got := s.must(commands, "{ sinfo -hN -o %v; muster cluster members | awk 'NR>1 {print $7}'; } | sort -u"); got != want {
		s.t.Fatalf("the members run %q, want %q", got, want)
	}
}

// checkRefusals leaves the cluster as it finds it: healthy, and on the old release.
func (s *site) checkRefusals(old, current, upgrade string) {
	s.mustRefuse(current, "muster cluster upgrade run --command 'echo no such package; exit 100'", "no such package")
	s.mustRefuse(current, "muster cluster upgrade run --command true --settle 0 --wait 2s", " runs "+old)

	follower := s.must(current, `muster cluster members | awk '$2=="voter" {print $1; exit}'`)
	s.restart("controller", follower, current)
	s.await(current, "muster cluster upgrade | grep '^"+follower+" .* "+current+"'")
	s.mustRefuse(current, "muster cluster upgrade finalize", "not complete")
	// A stopped controller is listed with the version that it has announced last.
	s.await(current, "[ $(grep -c msg=announced "+follower+"/log) -ge 2 ]")
	s.must(current, "./stop "+follower)
	s.mustRefuse(current, upgrade, "Repair first: "+follower)
	s.restart("controller", follower, old)
	s.await(current, "for c in c1 c2 c3; do muster cluster upgrade check $c || exit; done")
	s.must(current, pageCommand(s.t, "muster cluster upgrade check"))
}

// await repeats a shell line until it succeeds.
func (s *site) await(version, line string) {
	s.t.Helper()
	deadline := time.Now().Add(cluster.Slack(time.Minute))
	for {
		out, err := s.run(version, line)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s: %v\n%s", line, err, out)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// callLog collects the outcomes of the calls of steadyLoad.
type callLog struct {
	mu        sync.Mutex
	durations []time.Duration
	failures  []error
	submitted []uint32
}

// steadyLoad starts 100 calls a second, whether or not earlier ones have returned: submissions and linearizable reads
// in turn. The returned function ends the load and checks the calls. They may wait out an outage of the given length.
func (s *site) steadyLoad(outage time.Duration) (stop func()) {
	// The client must not give up within the bound that is checked below.
	config := client.Config{Socket: s.socket(), Patient: outage > 0, Timeout: outage + client.DefaultTimeout}
	api, err := client.Open(context.Background(), config)
	must(s.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var log callLog
	var group sync.WaitGroup
	begin := time.Now()
	group.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			time.Sleep(time.Until(begin.Add(time.Duration(i) * requestInterval)))
			group.Go(func() { log.call(api, i) })
		}
	})
	end := sync.OnceFunc(func() {
		cancel()
		group.Wait()
	})
	s.t.Cleanup(api.Close)
	s.t.Cleanup(end)
	return func() {
		end()
		slices.Sort(log.durations)
		calls := len(log.durations)
		s.t.Logf("%d calls in %v: %d failed, 99th percentile %v, slowest %v",
			calls, time.Since(begin).Round(time.Second), len(log.failures), log.durations[calls*99/100], log.durations[calls-1])
		if len(log.failures) > 0 {
			s.t.Errorf("%d calls failed, the first with: %v", len(log.failures), log.failures[0])
		}
		if slowest := log.durations[calls-1]; slowest > outage+cluster.Slack(slowestCall) {
			s.t.Errorf("the slowest call took %v", slowest)
		}
		s.checkPendingJobs(api, log.submitted)
	}
}

func (l *callLog) call(api *client.Client, number int) {
	var submitted *apiv1.SubmitJobsResponse
	var err error
	begin := time.Now()
	if number%2 == 0 {
		_, err = api.Jobs().GetJob(context.Background(), &apiv1.GetJobRequest{JobId: 1})
	} else {
		spec := &apiv1.JobSpec{Name: fmt.Sprint("load-", number), Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: "/tmp", Hold: true}
		submitted, err = api.Jobs().SubmitJobs(context.Background(), &apiv1.SubmitJobsRequest{
			RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{{Script: []byte("#!/bin/sh\n"), Spec: spec}}})
	}
	took := time.Since(begin)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.durations = append(l.durations, took)
	if err != nil {
		l.failures = append(l.failures, err)
	}
	for _, result := range submitted.GetResults() {
		l.submitted = append(l.submitted, result.JobId)
	}
}

// checkPendingJobs fails unless exactly the acknowledged submissions are pending.
func (s *site) checkPendingJobs(api *client.Client, acknowledged []uint32) {
	var pending []uint32
	for request := new(apiv1.ListJobsRequest); ; {
		answer, err := api.Jobs().ListJobs(context.Background(), request)
		must(s.t, err)
		for _, job := range answer.Jobs {
			if job.Status.GetState() == apiv1.JobState_JOB_STATE_PENDING {
				pending = append(pending, job.Id)
			}
		}
		if answer.NextToken == "" {
			break
		}
		request.Page = &apiv1.Page{Token: answer.NextToken}
	}
	slices.Sort(pending)
	slices.Sort(acknowledged)
	if !slices.Equal(pending, acknowledged) {
		s.t.Errorf("%d submissions were acknowledged, but the %d pending jobs are others", len(acknowledged), len(pending))
	}
}
