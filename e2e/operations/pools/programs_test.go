package pools

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// site is a cluster whose pool has the programs of testdata/site.sh, and the directory in which they work.
type site struct {
	*elastic
	dir, network string
	// callsBeforeHold is the number of calls of the held program from before the hold.
	callsBeforeHold int
}

type siteOptions struct {
	// controllers defaults to 1, and bootTimeout to patience.
	controllers int
	bootTimeout time.Duration
	persistent  bool
}

func startSite(t *testing.T, options siteOptions) *site {
	dir, err := os.MkdirTemp("", "muster-site-") // t.TempDir is too long for sockets
	must(t, err)
	s := &site{elastic: &elastic{t: t}, dir: dir, network: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))}
	t.Cleanup(s.tearDown)
	script, err := filepath.Abs("testdata/site.sh")
	must(t, err)
	for _, program := range []string{"resume", "suspend", "resume-fail"} {
		must(t, os.Symlink(script, s.path(program)))
	}
	must(t, os.Mkdir(s.path("machines"), 0o755))
	must(t, os.Mkdir(s.path("running"), 0o755))
	s.set("network", s.network)
	programs := &apiv1.ProgramsProvider{Resume: s.path("resume"), Suspend: s.path("suspend"), ResumeFail: s.path("resume-fail")}
	if options.persistent {
		programs.Persistent = true
		s.set("persistent", "")
	}
	pool := &apiv1.NodePool{
		Name: "cloud", Nodes: "p[1-8]", Shape: &apiv1.NodeShape{Cpus: 2, MemoryMb: 1024}, Provider: &apiv1.NodePool_Programs{Programs: programs},
		IdleTimeS: 1, BootTimeoutS: uint32(cmp.Or(options.bootTimeout, patience).Seconds()), ReleaseTimeoutS: 1,
	}
	s.elastic = startCluster(t, "--controllers", fmt.Sprint(max(options.controllers, 1)), "--config", writeConfiguration(t, nil, pool))
	return s
}

// tearDown runs after the controllers have ended.
func (s *site) tearDown() {
	s.set("refuse-resume", "the test is over")
	for _, hold := range s.list("hold-*") {
		must(s.t, os.Remove(hold))
	}
	for _, root := range s.list("machines/*") {
		hosts.PowerOff(s.t, root)
	}
	if s.t.Failed() {
		s.t.Logf("the site's files are kept in %s", s.dir)
		return
	}
	must(s.t, os.RemoveAll(s.dir))
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) list(pattern string) []string {
	paths, err := filepath.Glob(s.path(pattern))
	must(s.t, err)
	return paths
}

// set writes a file that steers the programs, until the returned function is called.
func (s *site) set(name, text string) (unset func()) {
	must(s.t, os.WriteFile(s.path(name), []byte(text), 0o644))
	return func() { must(s.t, os.Remove(s.path(name))) }
}

func (s *site) calls(program string) []string { return readWords(s.path(program + ".calls")) }
func (s *site) created() int                  { return len(s.list("machines/*")) }
func (s *site) existing() int                 { return len(s.list("running/*")) }

func programOf(at stage) string {
	if at == stageStopping {
		return "suspend"
	}
	return "resume"
}

func (s *site) hold(at stage) func() {
	if at == stageBooting {
		return s.set("hold-boot-p1", "")
	}
	s.callsBeforeHold = len(s.calls(programOf(at)))
	return s.set("hold-"+programOf(at), "")
}

func (s *site) awaitCall(at stage) {
	s.await("the program runs", func() bool { return len(s.calls(programOf(at))) > s.callsBeforeHold })
}

// awaitExplanation waits until squeue and `muster why` both give a reason why a job waits.
func (s *site) awaitExplanation(j job, inQueue, inWhy string) {
	s.t.Helper()
	s.await("squeue says "+inQueue+" and muster why says "+inWhy, func() bool {
		return strings.Contains(s.Must(s.Dir, "muster", "why", j.id), inWhy) &&
			strings.Contains(s.Must(s.Dir, "squeue", "-h", "-j", j.id, "-o", "%r"), inQueue)
	})
}

func TestResumeRunsOnceForEachRequestWhenTheLeaderDies(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteOptions{controllers: 3})
	stages := []stage{noStage, stageIssued, stageBooting, stageRunning, stageIdle, stageStopping}
	for cycle, killAt := range stages {
		s.awaitNodes(8, down)
		s.runCycle(s, killAt)
		if calls := s.calls("resume"); len(calls) != cycle+1 || calls[cycle] != "p[1-4]" {
			t.Fatalf("after %d jobs, resume was called for %v", cycle+1, calls)
		}
	}
	s.await("the new leader has repeated the suspend", func() bool {
		nodes := s.nodesIn(stopping)
		return len(s.nodesIn(down)) == 8 || (len(nodes) > 0 && nodes[0].Power.AcceptTime != nil)
	})
	if calls := s.calls("resume-fail"); len(calls) > 0 {
		t.Errorf("resume-fail was called for %v", calls)
	}
}

func TestATokenAdmitsOneMachineAndAFailingSuspendIsRepeated(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteOptions{})
	boot := s.set("hold-boot-p1", "")
	job := s.submit("-N2")
	s.awaitExplanation(job, "NodesStarting", "starting")
	s.awaitNodes(1, up)
	if file := strings.Join(readWords(s.path("resume.json")), ""); !strings.Contains(file, `"job_id":`+job.id+`,"nodes_alloc":"p[1-2]"`) {
		t.Errorf("SLURM_RESUME_FILE was %s", file)
	}
	requireRefusal := func(tokenOf, name, want string) {
		t.Helper()
		root := s.path("machines/other")
		out := s.RunWith(cluster.Command{
			Name: "muster", Args: []string{"join", "-", "--name", name, "--address", s.network + "200"},
			Stdin: readWords(s.path("token-" + tokenOf))[0], Env: []string{"MUSTER_ROOT=" + root},
		})
		if out.Code == 0 || !strings.Contains(out.Stderr, want) {
			t.Fatalf("joining as %s with the token of %s: exit %d\n%s%s", name, tokenOf, out.Code, out.Stdout, out.Stderr)
		}
	}
	s.await("p1 has its token", func() bool { return len(readWords(s.path("token-p1"))) == 1 })
	requireRefusal("p1", "p3", "admits only node p1")
	requireRefusal("p2", "p2", "join token")
	boot()
	job.awaitAttempt("1")

	repair := s.set("refuse-suspend", "the API is down")
	job.finish()
	hasAlarm := func() bool {
		return strings.Contains(s.Run(s.Dir, "muster", "cluster", "status").Stdout, "the API is down")
	}
	s.await("the failing suspend raises an alarm", hasAlarm)
	s.await("suspend is repeated", func() bool { return len(s.calls("suspend")) > 2 })
	s.awaitNodes(2, stopping)
	repair()
	s.awaitNodes(8, down)
	s.await("the alarm ends", func() bool { return !hasAlarm() })
	requireRefusal("p1", "p1", "join token")
	if s.existing() != 0 {
		t.Errorf("%d machines are left", s.existing())
	}
	if log := s.Dev("logs", "c1"); strings.Contains(log, "muster1.") || !strings.Contains(log, "the API is down") {
		t.Errorf("the log has a token, or lacks the program's output:\n%s", log)
	}
}

func TestAPersistentMachineComesBackWithItsCertificate(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteOptions{persistent: true})
	for range 2 {
		s.awaitNodes(8, down)
		job := s.submit("--nodelist=p1")
		job.awaitAttempt("1")
		job.finish()
	}
	if s.created() != 1 || len(s.calls("resume")) != 2 {
		t.Errorf("%d machines joined with a token, in the calls %v", s.created(), s.calls("resume"))
	}
}

func TestAProviderWithoutCapacityMakesThePoolBackOff(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteOptions{})
	addCapacity := s.set("refuse-resume", "InsufficientInstanceCapacity")
	job := s.submit("-N2")
	var status *apiv1.PoolStatus
	s.await("the pool backs off", func() bool {
		answer, err := s.api.Pools().ListPools(t.Context(), &apiv1.ListPoolsRequest{})
		must(t, err)
		status = answer.Pools[0].Status
		return status.GetFailures() > 0
	})
	s.awaitExplanation(job, "PoolUnavailable", "InsufficientInstanceCapacity")
	addCapacity()
	job.awaitAttempt("1")
	for _, node := range s.nodesIn(up) {
		if node.Power.Since.AsTime().Before(status.RetryTime.AsTime()) {
			t.Errorf("%s came up during the back-off", node.Spec.Name)
		}
	}
	if s.created() != 2 {
		t.Errorf("%d machines were created for a job with 2 nodes", s.created())
	}
}

func TestANodeThatNeverComesUpLeavesNoHalfGang(t *testing.T) {
	t.Parallel()
	s := startSite(t, siteOptions{bootTimeout: cluster.Slack(6 * time.Second)})
	s.set("broken-p2", "")
	job := s.submit("-N3", "--exclude=p[4-8]")
	s.awaitNodes(2, up)
	s.await("all machines of the gang are gone", func() bool { return s.existing() == 0 })
	s.awaitExplanation(job, "PoolUnavailable", "p2 did not join")
	if calls := s.calls("resume-fail"); !slices.Contains(calls, "p2") {
		t.Errorf("resume-fail was called for %v", calls)
	}
}
