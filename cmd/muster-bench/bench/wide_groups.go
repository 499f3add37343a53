package bench

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// replicaGroups is as in the model of useful time.
const replicaGroups = 16

// measureReplacement kills a node of a job with replica groups and a spare. The target is 1 s beyond the lease, the fence window and the
// leader's margin of 2 s.
func (w *simulatedWide) measureReplacement(ctx context.Context) error {
	nodes, size := strconv.Itoa(w.Nodes), strconv.Itoa(w.Nodes/replicaGroups)
	_, out, err := w.command(ctx, "sbatch", "--parsable", "-N", nodes, "--group-size", size, "--spares=1", "--constraint", simulatedFeature,
		"--wrap", "srun sleep infinity")
	if err != nil {
		return err
	}
	job := strings.TrimSpace(out)
	if _, err := w.awaitAttempt(ctx, 1); err != nil {
		return err
	}
	srun, err := w.startStep(ctx, job,
		"SLURM_JOB_ID="+job, "SLURM_JOB_NUM_NODES="+nodes, "MUSTER_JOB_ID="+job, "MUSTER_ATTEMPT=1", "MUSTER_GROUP_SIZE="+size)
	if err != nil {
		return err
	}
	defer stopSrun(srun)
	victim, err := w.lastNodeOf(ctx, job)
	if err != nil {
		return err
	}
	// Failures shortly after a launch are judged more slowly, while the nodes still connect to their witnesses.
	if err := w.fleet.awaitAll(ctx, censusRequest{}, "have reached their witnesses or are spare", func(c census) int { return c.Connected + spareNodes }); err != nil {
		return err
	}
	if err := w.fleet.collectGarbage(); err != nil {
		return err
	}
	return w.recordCPU(ctx, "replacement", func() error {
		killed := time.Now()
		if _, err := w.fleet.takeCensus(censusRequest{Kill: victim}); err != nil {
			return err
		}
		restarted, err := w.awaitTasks(ctx, killed)
		if err != nil {
			return err
		}
		w.record("replacement_group_runs", "s", restarted.Sub(killed).Seconds())
		return w.recordReplacement(ctx, job, restarted)
	})
}

// recordReplacement counts from the dead node's last Sync, from which its lease runs.
func (w *simulatedWide) recordReplacement(ctx context.Context, job string, restarted time.Time) error {
	id, _ := strconv.ParseUint(job, 10, 32) // sbatch has printed it
	answer, err := w.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: uint32(id)})
	if err != nil {
		return err
	}
	changes := answer.Attempts[0].GetMembership().GetChanges()
	if len(answer.Attempts) != 1 || len(changes) != 1 || len(answer.Steps) != 1+replicaGroups+1 {
		return fmt.Errorf("job %s has %d attempts, %d changes of nodes and %d steps; only one group should have restarted",
			job, len(answer.Attempts), len(changes), len(answer.Steps))
	}
	cluster, err := w.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	settings, change := cluster.EffectiveSettings, changes[0]
	fenced := change.FaultTime.AsTime().Add(time.Duration(settings.LeaseMs+settings.FenceWindowMs) * time.Millisecond)
	w.say("after the fence window: slot vacant %.2f s, filled %.2f s, step started %.2f s", change.Time.AsTime().Sub(fenced).Seconds(),
		change.ReplaceTime.AsTime().Sub(fenced).Seconds(), change.RestartTime.AsTime().Sub(fenced).Seconds())
	w.add("replacement_after_fence_window", "s", 3, false, []float64{restarted.Sub(fenced).Seconds()})
	return nil
}
