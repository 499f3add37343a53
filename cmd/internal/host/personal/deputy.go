package personal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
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
		m.tidyAfterCoordinator(nil)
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
	if !m.awaitLossOfBatchHost(ctx, api) {
		return nil
	}
	c := &coordinator{
		host: m.host, options: m.plan.Options, api: api, step: &step{ending: make(chan struct{})},
		allocation: allocation{job: m.plan.SlurmJob, nodes: m.plan.Nodes}, usable: m.plan.Nodes,
	}
	defer context.AfterFunc(ctx, func() { close(c.step.ending) })()
	if c.record, err = m.dir.readRecord(); err != nil {
		return err
	}
	takeOverOutput(c.record.Output)
	say("Slurm has removed %s, which ran the outer script; %s takes over", m.plan.BatchHost, m.name)
	exitCode, err := c.oversee(ctx, func(ctx context.Context, w *watcher) error {
		w.output.stdout = os.Stderr // A member's standard output is for its reports.
		w.removed = []string{m.plan.BatchHost}
		if !c.hasScript() || w.hasLostMajority() {
			return nil
		}
		if job, _, _ := c.findJob(ctx, c.record.Job); job != nil { // The watcher reports controllers that do not answer.
			say("the output since the node's death is in %s", outputFiles(job)[0])
			w.limit.signalLead = time.Duration(job.Spec.WarnSignal.GetLeadS()) * time.Second
			w.output.follow(ctx, job, max(1, job.Status.Attempt), true)
		}
		return nil
	})
	err = errors.Join(err, m.dir.writeRecord(c.record))
	if ctx.Err() != nil || m.alive.Err() != nil {
		return nil
	}
	say("ending the allocation; the exit code would be %d", exitCode)
	if exitCode == ExitUnfinished && m.continueElsewhere(ctx) {
		return err
	}
	_, refusal := askSlurm(ctx, "scancel", m.plan.SlurmJob)
	return errors.Join(err, refusal)
}

func (m *member) continueElsewhere(ctx context.Context) (isRequeued bool) {
	var err error
	if m.plan.Options.Submission != "" {
		isRequeued, err = continueRun(ctx, m.plan.Options, m.plan.SlurmJob)
	} else {
		_, err = askSlurm(ctx, "scontrol", "requeue", m.plan.SlurmJob)
		isRequeued = err == nil
	}
	if err != nil && ctx.Err() == nil {
		say("the run is not continued: %v", err)
	}
	return isRequeued || ctx.Err() != nil // A requeue signals this process, and may kill the scontrol that asked for it.
}

// awaitLossOfBatchHost goes by Slurm's verdict, because only that ends the outer script for good. Slurm is not asked
// while the node is up.
func (m *member) awaitLossOfBatchHost(ctx context.Context, api *client.Client) (isLost bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reporter := startReporter(ctx)
	isNode, pause := slices.Contains(m.plan.Nodes, m.plan.BatchHost), deputyPoll
	if !isNode { // It has failed a start check, so only Slurm knows of it.
		pause = time.Minute
	}
	for wake.Sleep(ctx, pause) {
		brief, cancel := context.WithTimeout(ctx, deputyPoll)
		answer, _ := api.Cluster().ListNodes(brief, &apiv1.ListNodesRequest{Names: []string{m.plan.BatchHost}})
		cancel()
		if slices.ContainsFunc(answer.GetNodes(), isUp) {
			reporter.set(time.Now(), "")
			continue
		}
		if isNode {
			run, _ := m.dir.readRecord()
			takeOverOutput(run.Output)
			reporter.set(time.Now(), fmt.Sprintf("%s has no word of %s, which copies the output, and takes over if Slurm removes "+
				"that node; see: muster attach %s squeue", m.name, m.plan.BatchHost, m.dir))
		}
		list, _ := describeJob(ctx, m.plan.SlurmJob, "%N")
		if nodes, _ := notation.Expand(list); slices.Contains(nodes, m.name) && !slices.Contains(nodes, m.plan.BatchHost) {
			return true
		}
	}
	return false
}
