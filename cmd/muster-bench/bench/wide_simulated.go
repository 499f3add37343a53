package bench

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// spareNodes is how many simulated nodes the jobs leave free. One takes the place of the node that fails.
	spareNodes = 1
	// mostFullAgents is the widest job whose agents also have standby connections and call their witnesses. More get light agents, because
	// those connections cost the simulation ten times the memory and the handshakes.
	mostFullAgents = 1024
	// leaderTargetMs is the leader's CPU time for each node of a launch or a restart.
	leaderTargetMs = 0.4
	// togetherTargetS is the CPU time of the leader and srun for a launch and a restart.
	togetherTargetS = 15
)

// simulatedWide is the benchmark "wide" on simulated agents.
type simulatedWide struct {
	*run
	fleet *fleet
	// figures are in the order of their first value.
	figures []*Figure
	// together is the CPU time of the leader and of srun in this run.
	together float64
}

// wideSimulated measures a real srun on simulated nodes, the restart of a job on them, and the replacement of a node.
func (r *run) wideSimulated(ctx context.Context) error {
	f := &fleet{agents: r.Nodes + spareNodes, isWide: true, isLight: r.Nodes > mostFullAgents, say: r.say, saidAt: time.Now()}
	defer f.stop()
	if err := f.start(ctx, r); err != nil {
		return err
	}
	if err := f.awaitAll(ctx, censusRequest{}, "have a lease", func(c census) int { return c.Leased }); err != nil {
		return err
	}
	// The handshakes of the standby connections, and the choice of witnesses, would count as work of the launch.
	if err := f.awaitAll(ctx, censusRequest{}, "have witnesses", func(c census) int { return c.WithWitnesses }); err != nil {
		return err
	}
	if !f.isLight {
		if err := f.awaitAll(ctx, censusRequest{}, "have a standby connection", func(c census) int { return c.WithStandby }); err != nil {
			return err
		}
	}
	r.say("%d simulated agents are connected", f.agents)
	w := &simulatedWide{run: r, fleet: f}
	for i := range r.Repeat {
		w.together = 0
		if err := w.measureSrun(ctx, fmt.Sprintf("wide-%d", i)); err != nil {
			return err
		}
		if err := w.measureRestart(ctx, fmt.Sprintf("restart-%d", i)); err != nil {
			return err
		}
		w.record("cpu_leader_and_srun", "CPU s", w.together).Target = togetherTargetS
	}
	if r.Nodes%replicaGroups == 0 && !f.isLight { // It costs the spare node, so it runs once, and last.
		if err := w.measureReplacement(ctx); err != nil {
			return err
		}
	}
	for _, figure := range w.figures {
		if figure.Target > 0 {
			r.add(figure.Name, figure.Unit, figure.Target, false, figure.Values)
		} else {
			r.tell(figure.Name, figure.Unit, figure.Values...)
		}
	}
	cluster, err := r.usages(ctx)
	r.tell("memory_of_controllers", "MB", peak(cluster, isController))
	return err
}

// record adds the value of one run to a figure.
func (w *simulatedWide) record(name, unit string, value float64) *Figure {
	i := slices.IndexFunc(w.figures, func(figure *Figure) bool { return figure.Name == name })
	if i < 0 {
		i, w.figures = len(w.figures), append(w.figures, &Figure{Name: name, Unit: unit})
	}
	w.figures[i].Values = append(w.figures[i].Values, value)
	return w.figures[i]
}

// recordProcess records the CPU time of the leader or of srun, in total and for each node. It returns the second figure.
func (w *simulatedWide) recordProcess(name string, seconds float64) *Figure {
	w.together += seconds
	w.record(name, "CPU s", seconds)
	return w.record(name+"_per_node", "CPU ms", 1000*seconds/float64(w.Nodes))
}

// recordCPU records the CPU time of the controllers and of the simulation during action.
func (w *simulatedWide) recordCPU(ctx context.Context, name string, action func() error) error {
	before, err := w.sampleLoad(ctx, w.fleet)
	if err != nil {
		return err
	}
	if err := action(); err != nil {
		return err
	}
	after, err := w.sampleLoad(ctx, w.fleet)
	if err != nil {
		return err
	}
	controllers, _ := spent(before.cluster, after.cluster, isController)
	leader, _ := spent(before.cluster, after.cluster, isLeader)
	if perNode := w.recordProcess(name+"_cpu_leader", leader); w.fleet.isLight { // In a narrow job, the cost of any job dominates.
		perNode.Target = leaderTargetMs
	}
	w.record(name+"_cpu_controllers", "CPU s", controllers)
	w.record(name+"_cpu_simulation", "CPU s", after.agents.cpu-before.agents.cpu)
	w.record(name+"_log_entries", "", float64(after.index-before.index))
	w.say("%s on %d nodes: %.1f s, %.1f CPU s of the controllers, %d of %d Syncs failed, %d leases expired", name, w.Nodes,
		after.at.Sub(before.at).Seconds(), controllers, after.census.FailedSyncs, after.census.Syncs, after.census.ExpiredLeases)
	return nil
}

// measureSrun runs `true` on all nodes. The CPU time counts until every node has confirmed cleanup.
func (w *simulatedWide) measureSrun(ctx context.Context, name string) error {
	return w.recordCPU(ctx, "srun", func() error {
		launch, err := w.wideSrun(ctx, name, "--constraint", simulatedFeature)
		if err != nil {
			return err
		}
		w.record("srun_last_exec", "s", launch.lastExec)
		w.record("srun_exit", "s", launch.exit)
		w.recordProcess("srun_cpu_srun", launch.srun)
		w.record("memory_of_srun", "MB", launch.srunMB)
		return w.awaitCleanup(ctx, name)
	})
}

// measureRestart takes a node from a job with --requeue that runs a step on all its nodes.
func (w *simulatedWide) measureRestart(ctx context.Context, name string) error {
	_, out, err := w.command(ctx, "sbatch", "--parsable", "--requeue", "-J", name, "-N", strconv.Itoa(w.Nodes), "--constraint", simulatedFeature,
		"--wrap", "srun sleep infinity")
	if err != nil {
		return err
	}
	job := strings.TrimSpace(out)
	if _, err := w.awaitAttempt(ctx, 1); err != nil {
		return err
	}
	// A simulated node runs no script, so this program calls the script's srun.
	srun, err := w.startStep(ctx, job)
	if err != nil {
		return err
	}
	defer stopSrun(srun)
	failed, err := w.lastNodeOf(ctx, job)
	if err != nil {
		return err
	}
	err = w.recordCPU(ctx, "restart", func() error {
		begin := time.Now()
		if _, _, err := w.command(ctx, "scontrol", "update", "nodename="+failed, "state=down", "reason=benchmark"); err != nil {
			return err
		}
		lastStart, err := w.awaitAttempt(ctx, 2)
		w.record("restart_all_nodes_run", "s", lastStart.Sub(begin).Seconds())
		return err
	})
	if err != nil {
		return err
	}
	stopSrun(srun) // Its whole life counts, and so stands in for the srun of the next attempt, which nothing starts here.
	w.recordProcess("restart_cpu_srun", (srun.ProcessState.UserTime() + srun.ProcessState.SystemTime()).Seconds())
	if _, _, err := w.command(ctx, "scancel", job); err != nil {
		return err
	}
	if _, _, err := w.command(ctx, "scontrol", "update", "nodename="+failed, "state=resume"); err != nil {
		return err
	}
	return w.awaitCleanup(ctx, name)
}

func (w *simulatedWide) lastNodeOf(ctx context.Context, job string) (string, error) {
	_, list, err := w.command(ctx, "squeue", "--noheader", "--format=%N", "--jobs", job)
	if err != nil {
		return "", err
	}
	names, err := notation.Expand(strings.TrimSpace(list))
	if err != nil || len(names) == 0 {
		return "", fmt.Errorf("squeue prints %q as the nodes of job %s", list, job)
	}
	return names[len(names)-1], nil
}

// awaitAttempt returns when the last node started the attempt with this number.
func (w *simulatedWide) awaitAttempt(ctx context.Context, number uint32) (lastStart time.Time, err error) {
	what := fmt.Sprintf("run attempt %d or are spare", number)
	err = w.fleet.awaitAll(ctx, censusRequest{Attempt: number}, what, func(c census) int {
		lastStart = c.LastStart
		return c.InAttempt + spareNodes
	})
	return lastStart, err
}

// startStep starts an srun in the first attempt of a job, and returns when its tasks run on all nodes.
func (w *simulatedWide) startStep(ctx context.Context, job string, env ...string) (*exec.Cmd, error) {
	path, err := w.find("srun")
	if err != nil {
		return nil, err
	}
	srun := exec.CommandContext(ctx, path, "--jobid", job, "-N", strconv.Itoa(w.Nodes), "sleep", "infinity")
	srun.Dir, srun.Env = w.dir, slices.Concat(w.env, env)
	if err := srun.Start(); err != nil {
		return nil, err
	}
	if _, err := w.awaitTasks(ctx, time.Time{}); err != nil {
		stopSrun(srun)
		return nil, err
	}
	return srun, nil
}

func stopSrun(srun *exec.Cmd) {
	_ = srun.Process.Kill() // It has usually ended with its step.
	_ = srun.Wait()
}

// awaitTasks waits until every node of a first attempt runs a task, the last of which has started after some time. It returns when.
func (w *simulatedWide) awaitTasks(ctx context.Context, after time.Time) (lastStart time.Time, err error) {
	err = w.fleet.awaitAll(ctx, censusRequest{Attempt: 1}, "run a task or are spare", func(c census) int {
		if lastStart = c.LastStart; !lastStart.After(after) {
			return 0
		}
		return c.WithTasks + spareNodes
	})
	return lastStart, err
}

// awaitCleanup waits until the job with this name has its final state, which follows the cleanup on its last node.
func (w *simulatedWide) awaitCleanup(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, agentsPatience)
	defer cancel()
	for {
		answer, err := w.api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: []string{name}}, Brief: true})
		if err != nil {
			return fmt.Errorf("wait for the end of job %s: %w", name, err)
		}
		if len(answer.Jobs) == 0 || state.Ended(answer.Jobs[0].Status.State) {
			return nil
		}
		if err := rest(ctx, censusInterval); err != nil {
			return fmt.Errorf("wait for the end of job %s: %w", name, err)
		}
	}
}
