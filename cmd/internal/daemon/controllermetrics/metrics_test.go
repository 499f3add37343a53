package controllermetrics

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is a real state machine without Raft.
type cluster struct {
	t       *testing.T
	machine *fsm.Machine
	index   uint64
	now     time.Time
}

func newCluster(t *testing.T, featureLevel uint32) *cluster {
	c := &cluster{t: t, machine: fsm.New(), now: time.Now().Add(-time.Hour)}
	c.apply(fmt.Sprintf(`level:%d bootstrap{incarnation:1 cluster_id:"c" configuration{cluster_name:"t"
		partitions{name:"main" nodes:"ALL" is_default:true} partitions{name:"debug" nodes:"n1"}}}`, featureLevel))
	return c
}

// apply applies a command in text format. Submissions are ann's, and everything else is the leader's.
func (c *cluster) apply(text string) {
	c.t.Helper()
	command := &logv1.Command{}
	must(c.t, prototext.Unmarshal([]byte(text), command))
	command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	if command.GetSubmitJobs() != nil {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 1000, Name: "ann"}
	}
	command.Level, command.ProposedAt = cmp.Or(command.Level, fsm.LevelOf(command)), timestamppb.New(c.now)
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	must(c.t, err)
	c.index++
	results, err := c.machine.Apply(c.index, 1, entry)
	must(c.t, err)
	if outcome := results[0].String(); strings.Contains(outcome, "refusal") {
		c.t.Fatalf("%s: %s", text, outcome)
	}
}

// join adds a node with 4 CPUs and 2 GPUs.
func (c *cluster) join(number int, gpuType string) {
	c.t.Helper()
	c.apply(fmt.Sprintf(`join_node{spec{name:"n%d" cpus:4 memory_mb:1000 gpus{type:%q} gpus{index:1 type:%[2]q}} instance{boot_id:"b" nonce:"x"}}`, number, gpuType))
}

func (c *cluster) submit(fields string) {
	c.t.Helper()
	c.apply(`submit_jobs{specs{kind:JOB_KIND_RUN work_dir:"/w" args:"train" requeue:true ` + fields + `}}`)
}

func (c *cluster) place(job, attempt, node, gpuMask int) {
	c.t.Helper()
	gpus := ""
	if gpuMask != 0 {
		gpus = fmt.Sprint("gpu_mask:", gpuMask)
	}
	c.apply(fmt.Sprintf(`place{job_id:%d attempt:%d placement_number:1 partition:"main" placement{groups{nodes:%d cpu_mask:1 tasks:1 %s} epochs:1}}`,
		job, attempt, node, gpus))
}

func fence(attempt int) string {
	return fmt.Sprintf("fence{incarnation:1 attempt:%d placement:1}", attempt)
}

func (c *cluster) run(job, attempt, node, gpuMask int) {
	c.t.Helper()
	c.place(job, attempt, node, gpuMask)
	c.apply(fmt.Sprintf(`start_attempt{job_id:%d %s prepared{node:%d}}`, job, fence(attempt), node))
}

// end ends an attempt of job 1, and confirms its cleanup.
func (c *cluster) end(attempt, node int, class string) {
	c.t.Helper()
	c.apply(fmt.Sprintf(`end_attempt{job_id:1 %s failure:FAILURE_CLASS_%s sentence:"ended"}`, fence(attempt), class))
	c.apply(fmt.Sprintf(`report_tasks{node:%d epoch:1 instance{boot_id:"b" nonce:"x"} reports{job_id:1 %s attempt_reaped{}}}`, node, fence(attempt)))
}

func openProvider(t *testing.T) *metrics.Provider {
	daemon, err := metrics.OpenDaemon(t.Context(), metrics.DaemonConfig{Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(daemon.Close)
	return daemon.Provider
}

func scrape(t *testing.T, provider *metrics.Provider) string {
	t.Helper()
	response := httptest.NewRecorder()
	provider.ServeScrape(response, httptest.NewRequest(http.MethodGet, "/metrics", nil), true)
	if response.Code != http.StatusOK {
		t.Fatal(response.Body)
	}
	return response.Body.String()
}

func (c *cluster) scrape() string {
	provider := openProvider(c.t)
	provider.AddSource(func(batch *metrics.Batch) { collectCluster(batch, c.machine.Publish()) })
	return scrape(c.t, provider)
}

func requireLines(t *testing.T, page string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(page, "\n"+line+"\n") {
			name, _, _ := strings.Cut(line, " ")
			_, rest, _ := strings.Cut(page, "\n"+name+" ")
			value, _, _ := strings.Cut(rest, "\n")
			t.Errorf("want %s, got the value %q", line, value)
		}
	}
}

// failAndRecover has job 1 fail, fail to launch 10 s later, and run again after 17 s in all.
func failAndRecover(c *cluster) {
	c.join(1, "h100")
	c.submit("")
	c.run(1, 1, 1, 0)
	c.end(1, 1, "HARDWARE")
	c.now = c.now.Add(10 * time.Second)
	c.place(1, 2, 1, 0)
	c.end(2, 1, "LAUNCH")
	c.now = c.now.Add(7 * time.Second)
	c.run(1, 3, 1, 0)
}

func TestARecoveryIsCountedOnceAndSurvivesASnapshot(t *testing.T) {
	c := newCluster(t, level.Min)
	failAndRecover(c)
	c.end(3, 1, "REQUEUED") // a person's requeue is neither a failure nor a recovery
	c.now = c.now.Add(time.Minute)
	c.run(1, 4, 1, 0)

	var snapshot bytes.Buffer
	must(t, c.machine.Publish().WriteSnapshot(&snapshot))
	c.machine = fsm.New()
	must(t, c.machine.Restore(&snapshot))
	requireLines(t, c.scrape(),
		`muster_attempt_failures_total{class="hardware"} 1`,
		`muster_attempt_failures_total{class="launch"} 1`,
		`muster_recoveries_total{class="hardware"} 1`,
		`muster_recoveries_total{class="launch"} 0`,
		`muster_recovery_duration_seconds_bucket{class="hardware",le="15"} 0`,
		`muster_recovery_duration_seconds_bucket{class="hardware",le="20"} 1`,
		`muster_recovery_duration_seconds_sum{class="hardware"} 17`)
}

func TestJobsNodesAndGPUsAreCountedByState(t *testing.T) {
	c := newCluster(t, fsm.MaxLevel)
	for node := 1; node <= 3; node++ {
		c.join(node, "h100")
	}
	c.submit("resources{gpus_per_node:1}")
	c.run(1, 1, 1, 1)
	const script = "#!/bin/sh\n"
	c.apply(fmt.Sprintf(`submit_jobs{blobs{sha256:"%x" data:%q} specs{kind:JOB_KIND_BATCH work_dir:"/w" script_blob:"%[1]x"
		array:"0-99" hold:true partitions:"debug"}}`, sha256.Sum256([]byte(script)), script))
	c.apply(`lose_node{node:2 epoch:1 sentence:"silent"}`)
	requireLines(t, c.scrape(),
		`muster_jobs{partition="main",state="running"} 1`,
		`muster_jobs{partition="debug",state="pending"} 100`,
		`muster_pending_jobs{partition="debug",reason="job_held_user"} 100`,
		`muster_queue_longest_wait_seconds{partition="debug"} 0`,
		`muster_nodes{state="mixed"} 1`,
		`muster_nodes{state="down"} 1`,
		`muster_nodes{state="idle"} 1`,
		`muster_gpus{state="allocated",type="h100"} 1`,
		`muster_gpus{state="idle",type="h100"} 3`,
		`muster_gpus{state="unavailable",type="h100"} 2`,
		`muster_cpus{state="idle"} 7`,
		`muster_partition_gpus{partition="debug",state="idle"} 1`,
		`muster_partition_nodes{partition="debug",state="down"} 0`,
		`muster_job_info{account="",job_id="1",partition="main",user="ann"} 1`,
		`muster_job_gpus{job_id="1"} 1`)
}

func TestSeriesAreBoundedAndTheLargestJobsAreKept(t *testing.T) {
	const jobs = maxReportedJobs + 10
	c := newCluster(t, fsm.MaxLevel)
	for job := 1; job < jobs; job++ {
		c.join(job, fmt.Sprint("type", job))
		c.submit("")
		c.run(job, 1, job, 0)
	}
	c.join(jobs, "h100")
	c.submit("resources{gpus_per_node:2}")
	c.run(jobs, 1, jobs, 3)
	page := c.scrape()
	requireLines(t, page, "muster_unreported_running_jobs 10", fmt.Sprintf(`muster_job_gpus{job_id="%d"} 2`, jobs), `muster_job_gpus{job_id="1"} 0`)
	if count := strings.Count(page, "\nmuster_job_info{"); count != maxReportedJobs {
		t.Errorf("%d jobs have series", count)
	}
	if count := strings.Count(page, "\n"+`muster_gpus{state="idle"`); count != maxGPUTypes+1 {
		t.Errorf("%d GPU types have series", count)
	}
}

func TestHistoryLagGrowsWhileBatchesAreReplacedButNotReleased(t *testing.T) {
	var wait archiveWait
	for _, step := range []struct{ open, released, wantSince int64 }{{100, 50, 100}, {130, 50, 100}, {160, 130, 160}} {
		wait = wait.next(&logv1.Archive{Open: &logv1.ArchiveBatch{Batch: step.open}, ReleasedBatch: step.released})
		if got := wait.since.UnixNano(); got != step.wantSince {
			t.Errorf("%+v: waiting since %d", step, got)
		}
	}
	if wait = wait.next(&logv1.Archive{ReleasedBatch: 160}); !wait.since.IsZero() {
		t.Error("there is a lag without an open batch")
	}
}

// member leads three voters, of which one is silent. It counts the calls that take Raft's locks.
type member struct {
	view        *fsm.View
	lockedCalls atomic.Int64
}

func (m *member) View() *fsm.View { return m.view }
func (m *member) Applied() uint64 { return 90 }
func (m *member) DiskFull() bool  { return false }

func (m *member) Leader() replica.Leader {
	m.lockedCalls.Add(1)
	return replica.Leader{ID: "a", IsSelf: true}
}

func (m *member) LeaderChanged() <-chan struct{} {
	m.lockedCalls.Add(1)
	return nil
}

func (m *member) WriteAge() time.Duration {
	m.lockedCalls.Add(1)
	return 7 * time.Second
}

func (m *member) Quarantined() string {
	m.lockedCalls.Add(1)
	return ""
}

func (m *member) Servers() []replica.Server {
	m.lockedCalls.Add(1)
	return []replica.Server{
		{ID: "a", Voter: true, LastIndex: 90},
		{ID: "b", Address: "b:1", Voter: true, LastIndex: 90, LastContact: time.Millisecond},
		{ID: "c", Address: "c:1", Voter: true, LastIndex: 50, LastContact: time.Minute},
		{ID: "learner", Address: "d:1", LastIndex: 90},
	}
}

func openIdentity(t *testing.T) *pki.Live {
	ca, err := pki.NewCA("t")
	must(t, err)
	issued, err := ca.Issue("c1", rpc.RoleController)
	must(t, err)
	dir := t.TempDir()
	must(t, issued.Save(dir))
	identity, err := pki.Open(dir, "c1", rpc.RoleController)
	must(t, err)
	return identity
}

func TestOnlyTheLeaderReportsOnTheClusterAndNoScrapeTakesALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider, raft := openProvider(t), &member{view: newCluster(t, fsm.MaxLevel).machine.Publish()}
		m, err := New(provider)
		must(t, err)
		go m.Run(t.Context(), raft, openIdentity(t))
		synctest.Wait()
		sampled := raft.lockedCalls.Load()

		must(t, m.WhileLeading(func(context.Context, uint64) error {
			m.AlarmChecked("overdue", true)
			m.LeasesSurveyed(3, 2)
			requireLines(t, scrape(t, provider), `muster_nodes{state="idle"} 0`, `muster_scheduler_alarm{alarm="overdue"} 1`,
				"muster_leases_overdue 3", "muster_leases_expired 2", "muster_raft_reachable_voters 2", `muster_raft_follower_lag_entries{controller="c:1"} 40`)
			return nil
		})(t.Context(), 1))

		page := scrape(t, provider)
		requireLines(t, page, "muster_raft_voters 3")
		for _, family := range []metrics.Family{nodesByState, recoveries, schedulerAlarm, raftReachable} {
			if strings.Contains(page, family.Name) {
				t.Errorf("%s is reported after the leader's term", family.Name)
			}
		}
		if calls := raft.lockedCalls.Load() - sampled; calls != 0 {
			t.Errorf("the scrapes made %d calls that take Raft's locks", calls)
		}
	})
}

func TestOnlyAJobWithAStragglerHasItsSeries(t *testing.T) {
	c := newCluster(t, level.Min)
	c.join(1, "h100")
	c.submit("")
	c.run(1, 1, 1, 0)
	if page := c.scrape(); strings.Contains(page, "straggler") || strings.Contains(page, "vacant_slots") {
		t.Error("a plain job has series of stragglers or groups")
	}
	c.apply(`observe_attempt{job_id:1 ` + fence(1) + ` stragglers{node:"n1" excess_percent:12}}`)
	requireLines(t, c.scrape(), `muster_job_straggler_excess_ratio{job_id="1",node="n1"} 0.12`)
}

func TestAJobThatIsFlaggedForIdleGPUsHasItsSeries(t *testing.T) {
	c := newCluster(t, level.Min)
	c.apply(`configure{configuration{cluster_name:"t" partitions{name:"main" nodes:"ALL" is_default:true} settings{idle_gpus{flag_after_s:60}}}}`)
	c.join(1, "h100")
	c.submit("")
	c.run(1, 1, 1, 0)
	c.apply(`observe_attempt{job_id:1 ` + fence(1) + ` gpus_idle_s:90}`)
	if page := c.scrape(); !strings.Contains(page, `muster_job_gpus_idle_seconds{job_id="1"}`) {
		t.Errorf("the series is missing:\n%s", page)
	}
}
