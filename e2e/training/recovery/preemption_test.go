package recovery

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// saver is a task that begins to save at the signal in $1, finishes when the file "finish" appears, and exits with $2. In later attempts it
// completes at once.
const saver = `#!/bin/bash
[ "$MUSTER_ATTEMPT" = 1 ] || { echo resumed; exit 0; }
trap 'echo signal >>signals; until [ -e finish ]; do sleep 0.1; done; echo saved; exit $2' $1
touch running
while :; do sleep 0.1; done
`

// counter is a task that counts from SIGTERM until it is killed, first to its output and then to the file "counted".
const counter = `#!/bin/bash
[ "$MUSTER_ATTEMPT" = 1 ] || exit 0
trap 'trap "" TERM; for ((i = 1; ; i++)); do echo "count $i."; echo $i >>counted; sleep 0.02; done' TERM
touch running
while :; do sleep 0.1; done
`

var preemptionPatience = cluster.Slack(45 * time.Second)

// preemptingCluster has two nodes. The grace period is 10 minutes, so a signal that arrives in a test came at its beginning; in the partition
// "brief" it is 1 s. Jobs of the partition "urgent" preempt, and those of "cancel" are not requeued.
func preemptingCluster(t *testing.T) *cluster.Cluster {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	api := c.Client()
	known, err := api.Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	configuration := proto.CloneOf(known.Configuration)
	configuration.Partitions = append(configuration.Partitions,
		&apiv1.Partition{Name: "urgent", Nodes: "ALL", PriorityTier: 9},
		&apiv1.Partition{Name: "brief", Nodes: "ALL", PreemptGraceS: 1},
		&apiv1.Partition{Name: "cancel", Nodes: "ALL", PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_CANCEL})
	settings := configuration.Settings
	settings.PreemptMode, settings.PreemptGraceS, settings.KillGraceS = apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, 600, 2
	if _, err := api.Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}); err != nil {
		t.Fatal(err)
	}
	return c
}

// victim is a job on nodes of its own, in a directory of its own that holds the programs saver and counter.
type victim struct {
	*cluster.Cluster
	t         *testing.T
	dir       string
	nodes     string
	id        string
	preemptor string
}

func newVictim(t *testing.T, c *cluster.Cluster, nodes string) *victim {
	dir, err := os.MkdirTemp(c.Dir, "victim-")
	if err != nil {
		t.Fatal(err)
	}
	v := &victim{Cluster: c.For(t), t: t, dir: dir, nodes: nodes}
	v.write("saver", saver)
	v.write("counter", counter)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the job's log:\n%s", v.read("log"))
		}
		v.Run(dir, "scancel", "--name", v.name())
		v.Eventually(preemptionPatience, "the jobs are gone", func() bool { return v.Must(dir, "squeue", "-h", "--name", v.name()) == "" })
	})
	return v
}

// eachVictim runs cases side by side, each on one node.
func eachVictim(t *testing.T, c *cluster.Cluster, cases map[string]func(*victim)) {
	free := make(chan string, 2)
	free <- "n1"
	free <- "n2"
	for name, run := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := <-free
			t.Cleanup(func() { free <- node })
			run(newVictim(t, c, node))
		})
	}
}

func (v *victim) name() string { return filepath.Base(v.dir) }

func (v *victim) write(name, text string) {
	v.t.Helper()
	if err := os.WriteFile(filepath.Join(v.dir, name), []byte(text), 0o755); err != nil {
		v.t.Fatal(err)
	}
}

func (v *victim) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(v.dir, name)) // It may not be there yet.
	return string(text)
}

func (v *victim) awaitFile(name string) {
	v.t.Helper()
	v.Eventually(preemptionPatience, "there is a file "+name, func() bool {
		_, err := os.Stat(filepath.Join(v.dir, name))
		return err == nil
	})
}

func (v *victim) sbatch(args ...string) string {
	v.t.Helper()
	return v.Must(v.dir, "sbatch", append([]string{"--parsable", "-J", v.name()}, args...)...)
}

// start submits a bash script and waits until its task runs.
func (v *victim) start(script string, options ...string) {
	v.t.Helper()
	v.write("job", "#!/bin/bash\n"+script+"\n")
	v.id = v.sbatch(append(append([]string{"--requeue", "--exclusive", "-w", v.nodes, "-o", "log"}, options...), "job")...)
	v.awaitFile("running")
}

// startInteractive runs srun or salloc with its output in the log, and waits until its task runs. The channel is closed when it has exited.
func (v *victim) startInteractive(command string, args ...string) <-chan struct{} {
	v.t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		out := v.Run(v.dir, command, append([]string{"-J", v.name(), "--exclusive", "-n1", "-w", v.nodes}, args...)...)
		_ = os.WriteFile(filepath.Join(v.dir, "log"), []byte(out.Stdout+out.Stderr), 0o644) // The checks of the log fail otherwise.
	}()
	v.awaitFile("running")
	v.id = v.Must(v.dir, "squeue", "-h", "--name", v.name(), "-o", "%i")
	return done
}

func (v *victim) preempt() {
	v.t.Helper()
	v.preemptor = v.sbatch("-p", "urgent", "--exclusive", "-w", v.nodes, "--wrap", "sleep 600")
}

// save waits for the signal, and lets the task finish its save later than a process that nothing protects would be killed.
func (v *victim) save() {
	v.t.Helper()
	v.awaitFile("signals")
	outlasted := time.Now().Add(3 * time.Second)
	v.Eventually(preemptionPatience, "the time between TERM and KILL has passed", func() bool { return time.Now().After(outlasted) })
	v.write("finish", "")
}

func (v *victim) logMatches(patterns ...string) {
	v.t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(v.read("log")) {
			v.t.Errorf("the log lacks %q", pattern)
		}
	}
}

func (v *victim) shows(pattern string) {
	v.t.Helper()
	wanted := regexp.MustCompile(pattern)
	v.Eventually(preemptionPatience, "scontrol shows "+pattern, func() bool {
		return wanted.MatchString(v.Must(v.dir, "scontrol", "-o", "show", "job", v.id))
	})
}

// savedAndRequeued checks that the job saved after one signal and waits again.
func (v *victim) savedAndRequeued() {
	v.t.Helper()
	v.shows(`JobState=PENDING .* Restarts=1 `)
	v.logMatches(`saved\n`)
	if got := v.read("signals"); got != "signal\n" {
		v.t.Errorf("the task got these signals: %q", got)
	}
}

// countedToTheEnd checks that the log has the last line that the counter wrote, and that it was not killed early.
func (v *victim) countedToTheEnd() {
	v.t.Helper()
	counted := strings.Fields(v.read("counted"))
	if len(counted) == 0 {
		v.t.Fatal("the task got no SIGTERM")
	}
	v.logMatches(`count 1\.\n`, `count `+counted[len(counted)-1]+`\.\n`)
}

const preemptedJobLine = `\*\*\* JOB \d+ ON n\d CANCELLED AT \S+ DUE TO PREEMPTION \*\*\*`

// savesAndIsRequeued is the case of a script whose task saves when the job is preempted.
func savesAndIsRequeued(script string, options ...string) func(*victim) {
	return func(v *victim) {
		v.start(script, options...)
		v.preempt()
		v.save()
		v.savedAndRequeued()
		v.logMatches(preemptedJobLine)
	}
}

func TestAPreemptedJobSavesAndIsRequeued(t *testing.T) {
	c := preemptingCluster(t)
	t.Run("a rank fails while one on another node saves", func(t *testing.T) {
		script := `srun -K -N2 -n2 sh -c 'touch rank.$SLURM_PROCID; [ $SLURM_PROCID = 0 ] && exec sleep 600
			until [ -e rank.0 ]; do sleep 0.1; done; exec ./saver TERM 0'`
		savesAndIsRequeued(script, "-N2")(newVictim(t, c, "n[1-2]"))
	})
	t.Run("the agent restarts during the save", func(t *testing.T) { agentRestartsDuringTheSave(newVictim(t, c, "n2")) })
	t.Run("the agent is away", func(t *testing.T) { preemptedWhileTheAgentIsAway(newVictim(t, c, "n[1-2]")) })
	eachVictim(t, c, map[string]func(*victim){
		"no --signal":            savesAndIsRequeued("srun -n1 ./saver TERM 1"),
		"--signal=TERM, exit 0":  dependentsWaitForTheRequeuedJob,
		"--signal=USR1":          savesAndIsRequeued("srun -n1 ./saver USR1 0", "--signal=USR1@900"),
		"B:USR1 without srun":    savesAndIsRequeued("exec ./saver USR1 0", "--signal=B:USR1@900"),
		"the script exits first": savesAndIsRequeued("trap 'exit 0' USR1; srun -n1 ./saver TERM 0 & sleep 600 & wait", "--signal=B:USR1@900"),
		"a wrapper dies first":   savesAndIsRequeued("srun -n1 sh -c './saver TERM 0; true'"),
		"a rank fails on the same node": savesAndIsRequeued(`srun -K -n2 sh -c 'touch rank.$SLURM_PROCID; [ $SLURM_PROCID = 0 ] && exec sleep 600
			until [ -e rank.0 ]; do sleep 0.1; done; exec ./saver TERM 0'`),
		"a later step saves": savesAndIsRequeued("srun -n1 sh -c 'touch running; exec sleep 600'; srun -n1 sh -c " +
			"'echo signal >signals; until [ -e finish ]; do sleep 0.1; done; echo saved'"),
		"an array element": savesAndIsRequeued("srun -n1 ./saver TERM 0", "--array=7"),
		"withdrawn":        requeuedThoughThePreemptionWasWithdrawn,
		"drained":          requeuedAfterADrain,
		"mode CANCEL": func(v *victim) {
			v.start("srun -n1 ./saver TERM 0", "-p", "cancel")
			v.preempt()
			v.save()
			v.shows(`JobState=PREEMPTED .* PreemptTime=2`)
			v.logMatches(`saved\n`, preemptedJobLine)
		},
		"srun":   interactiveJobIsPreempted("srun", "./saver", "TERM", "0"),
		"salloc": interactiveJobIsPreempted("salloc", "srun", "./saver", "TERM", "0"),
	})
}

func dependentsWaitForTheRequeuedJob(v *victim) {
	v.start("srun -n1 ./saver TERM 0", "--signal=TERM@900")
	dependents := map[string]string{}
	for _, kind := range []string{"afterok", "afterany", "afternotok"} {
		dependents[kind] = v.sbatch("-d", kind+":"+v.id, "-w", v.nodes, "--wrap", "true")
	}
	v.shows(`PreemptEligibleTime=2\S+ PreemptTime=None`)
	v.preempt()
	v.shows(`JobState=RUNNING .* EndTime=2\S+ .* PreemptTime=2`)
	if got := v.Must(v.dir, "squeue", "-h", "-j", v.id, "-O", "PreemptTime"); !strings.HasPrefix(got, "2") {
		v.t.Errorf("squeue shows the PreemptTime %q", got)
	}
	v.save()
	v.savedAndRequeued()
	for kind, id := range dependents {
		if got := v.Must(v.dir, "squeue", "-h", "-j", id, "-o", "%T %E"); got != "PENDING "+kind+":"+v.id+"(unfulfilled)" {
			v.t.Errorf("the %s dependent: %s", kind, got)
		}
	}
	v.Must(v.dir, "scancel", v.preemptor)
	v.WaitState(preemptionPatience, dependents["afterok"], "COMPLETED")
	v.logMatches(`(?s)saved\n.*resumed\n`)
	for options, want := range map[string]string{"-D": "PREEMPTED|0\nCOMPLETED|1", "-sPR": "PREEMPTED|0", "-DsCD": "COMPLETED|1"} {
		if got := v.Must(v.dir, "sacct", "-XnP", options, "-j", v.id, "-o", "State,Restarts"); got != want {
			v.t.Errorf("sacct %s: %q, want %q", options, got, want)
		}
	}
	if got := v.Must(v.dir, "sacct", "-XD", "--json", "-j", v.id); !strings.Contains(got, `"PREEMPTED"`) {
		v.t.Errorf("sacct --json: %s", got)
	}
}

func requeuedThoughThePreemptionWasWithdrawn(v *victim) {
	v.start("srun -n1 ./saver TERM 0")
	v.preempt()
	v.awaitFile("signals")
	v.Must(v.dir, "scancel", v.preemptor)
	v.shows(`PreemptTime=None`)
	v.write("finish", "")
	v.shows(`JobState=COMPLETED .* Restarts=1 `)
	v.logMatches(`(?s)saved\n.*resumed\n`)
}

func requeuedAfterADrain(v *victim) {
	v.start("srun -n1 ./saver TERM 0")
	drain := &apiv1.UpdateNodesRequest{RequestId: client.NewRequestID(), Names: []string{v.nodes},
		Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "new fans", EndWorkAfterS: 601}
	if _, err := v.Client().Cluster().UpdateNodes(v.t.Context(), drain); err != nil {
		v.t.Fatal(err)
	}
	defer v.Must(v.dir, "scontrol", "update", "NodeName="+v.nodes, "State=RESUME")
	v.save()
	v.savedAndRequeued()
}

func agentRestartsDuringTheSave(v *victim) {
	v.start("srun -n1 ./saver TERM 0")
	v.preempt()
	v.awaitFile("signals")
	if err := syscall.Kill(v.Process(v.nodes).Pid, syscall.SIGKILL); err != nil {
		v.t.Fatal(err)
	}
	v.Eventually(preemptionPatience, "the agent is gone", func() bool { return !v.Process(v.nodes).Alive })
	v.Dev("start", v.nodes)
	v.save()
	v.savedAndRequeued()
}

// A node without its agent takes no new work, so the preemptor asks for the job's other node.
func preemptedWhileTheAgentIsAway(v *victim) {
	v.start("srun -N1 -n1 -w n2 ./saver TERM 0", "-N2")
	agent := v.Process("n2").Pid
	if err := syscall.Kill(agent, syscall.SIGSTOP); err != nil {
		v.t.Fatal(err)
	}
	defer syscall.Kill(agent, syscall.SIGCONT)
	v.preemptor = v.sbatch("-p", "urgent", "--exclusive", "-w", "n1", "--wrap", "sleep 600")
	v.save()
	v.savedAndRequeued()
}

func interactiveJobIsPreempted(command string, args ...string) func(*victim) {
	return func(v *victim) {
		done := v.startInteractive(command, args...)
		v.preempt()
		v.save()
		<-done
		v.WaitState(preemptionPatience, v.id, "PREEMPTED")
		v.logMatches(`saved\n`, `STEP \d+\.0 ON n\d CANCELLED AT \S+ DUE TO PREEMPTION`)
	}
}

func TestOutputUntilKillReachesTheLog(t *testing.T) {
	c := preemptingCluster(t)
	api := c.Client()
	cancel := func(v *victim) { v.Must(v.dir, "scancel", v.id) }
	requeue := func(v *victim) { v.Must(v.dir, "scontrol", "requeuehold", v.id) }
	timeOut := func(v *victim) {
		id, _ := strconv.Atoi(v.id)
		limit := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), JobIds: []uint32{uint32(id)}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 1}}
		if _, err := api.Jobs().UpdateJob(v.t.Context(), limit); err != nil {
			v.t.Fatal(err)
		}
	}
	ends := func(script string, end func(*victim), state, line string) func(*victim) {
		return func(v *victim) {
			v.start(script, "-p", "brief")
			end(v)
			v.shows("JobState=" + state)
			v.countedToTheEnd()
			v.logMatches(line)
		}
	}
	const step, cancelled = "srun -n1 ./counter; true", `JOB \d+ ON n\d CANCELLED AT \S+ \*\*\*`
	eachVictim(t, c, map[string]func(*victim){
		"scancel":                   ends(step, cancel, "CANCELLED", cancelled),
		"scancel, the script waits": ends("trap true TERM; "+step, cancel, "CANCELLED", cancelled),
		"preemption":                ends(step, (*victim).preempt, "PENDING", preemptedJobLine),
		"requeue":                   ends(step, requeue, "PENDING", "DUE TO JOB REQUEUE"),
		"time limit":                ends(step, timeOut, "TIMEOUT", "DUE TO TIME LIMIT"),
		"interactive srun": func(v *victim) {
			done := v.startInteractive("srun", "./counter")
			cancel(v)
			<-done
			v.countedToTheEnd()
		},
	})
}
