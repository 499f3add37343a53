package personal

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// stopFile tells the members that the coordinator has died, but not its node.
	stopFile   = "stop"
	deputyPoll = 5 * time.Second
)

// outliveCoordinator returns when the member is to stop, after its input has ended without that order. Only the member on the
// coordinator's node can tell a killed process from a dead node.
func (m *member) outliveCoordinator() {
	path := filepath.Join(m.planDir, stopFile)
	if m.name == m.plan.BatchHost {
		_ = os.WriteFile(path, nil, 0o600) // Without it the members stop with the allocation.
	}
	for m.plan.BatchHost != "" && m.name != m.plan.BatchHost {
		if _, err := os.Stat(path); err == nil || !wake.Sleep(m.alive, time.Second) {
			return
		}
	}
}

// isDeputy holds for the first node after the coordinator's.
func (m *member) isDeputy() bool {
	i := slices.IndexFunc(m.plan.Nodes, func(name string) bool { return name != m.plan.BatchHost })
	return m.plan.BatchHost != "" && i >= 0 && m.plan.Nodes[i] == m.name
}

// deputize does the coordinator's work once its node is dead, and then ends the allocation. With --no-kill, Slurm would keep that
// until its time limit. ctx ends when Slurm ends the allocation itself.
func (m *member) deputize(ctx context.Context) error {
	api, err := m.connect(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	for !m.hasLostBatchHost(ctx, api) {
		if !wake.Sleep(ctx, deputyPoll) {
			return nil
		}
	}
	exitCode := ExitUnfinished
	if len(m.plan.Nodes) >= controllerCount { // Otherwise that node had the majority.
		c := &coordinator{host: m.host, options: m.plan.Options, allocation: allocation{job: m.plan.SlurmJob}, api: api, step: &step{}}
		if c.record, err = m.dir.readRecord(); err != nil {
			return err
		}
		exitCode, err = c.oversee(ctx)
	}
	if ctx.Err() != nil || m.alive.Err() != nil {
		return nil
	}
	if exitCode == ExitUnfinished {
		if _, refusal := askSlurm(ctx, "scontrol", "requeue", m.plan.SlurmJob); refusal == nil {
			return err
		}
	}
	_, refusal := askSlurm(ctx, "scancel", m.plan.SlurmJob)
	return errors.Join(err, refusal)
}

// hasLostBatchHost goes by Slurm's verdict, because only that ends the outer script for good. Slurm is not asked while the node is up.
func (m *member) hasLostBatchHost(ctx context.Context, api *client.Client) bool {
	brief, cancel := context.WithTimeout(ctx, deputyPoll)
	defer cancel()
	if answer, err := api.Cluster().ListNodes(brief, &apiv1.ListNodesRequest{Names: []string{m.plan.BatchHost}}); err == nil && slices.ContainsFunc(answer.Nodes, isUp) {
		return false
	}
	list, _ := describeJob(ctx, m.plan.SlurmJob, "%N")
	nodes, _ := notation.Expand(list)
	return slices.Contains(nodes, m.name) && !slices.Contains(nodes, m.plan.BatchHost)
}
