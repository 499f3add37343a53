package personal

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// userSignals are those with which users ask a program to save.
var userSignals = []os.Signal{syscall.SIGUSR1, syscall.SIGUSR2}

// relaySignals calls pass for userSignals, until ctx ends.
func relaySignals(ctx context.Context, pass func(number uint32)) {
	signals, passed := make(chan os.Signal, len(userSignals)), map[os.Signal]time.Time{}
	signal.Notify(signals, userSignals...)
	defer signal.Stop(signals)
	for {
		select {
		case s := <-signals:
			if isEcho := time.Since(passed[s]) < time.Second; !isEcho { // Slurm may signal both a member and its reaper.
				pass(uint32(s.(syscall.Signal)))
				passed[s] = time.Now()
			}
		case <-ctx.Done():
			return
		}
	}
}

// signalJobs signals the scripts or the steps of the running jobs, as scancel does with and without --batch.
func signalJobs(ctx context.Context, api *client.Client, number uint32, batchOnly bool) {
	_, err := api.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{
		RequestId: client.NewRequestID(), Signal: number, BatchOnly: batchOnly,
		Filter: &apiv1.JobFilter{States: []apiv1.JobState{apiv1.JobState_JOB_STATE_RUNNING}},
	})
	if err != nil {
		say("signal %d was not passed on: %s", number, errdetail.Sentence(err))
	}
}

// forwardSignals passes on what Slurm sends to its step. All members get that, so only the first that is up acts.
func (m *member) forwardSignals() {
	candidates := m.plan.Nodes[:min(controllerCount, len(m.plan.Nodes))]
	if !slices.Contains(candidates, m.name) {
		return
	}
	relaySignals(m.alive, func(number uint32) {
		api, err := m.connect(m.alive)
		if err != nil {
			return // The watcher reports controllers that do not answer.
		}
		defer api.Close()
		up, _ := listNodes(m.alive, api, func(n *apiv1.Node) bool { return isUp(n) && slices.Contains(candidates, n.Spec.Name) })
		if len(up) > 0 && up[0] == m.name {
			signalJobs(m.alive, api, number, false)
		}
	})
}
