package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	linkNode = "n3" // A job on four of the five nodes has it, whichever is left out at an end.
	// The second job is short: it crashes after its first checkpoint.
	linkSteps, linkBreak = 3 * saveEvery, saveEvery + 20
)

// breakLink shows a crash that is traced to a link, and the repair of its node.
func (s *show) breakLink(ctx context.Context) error {
	s.say("\nA second job meets a dead link. The site has a rule that repairs links, here with `muster dev mend`.\n")
	if _, err := s.cluster.Start(ctx, lostNode, ""); err != nil {
		return err
	}
	if err := errors.Join(s.addRepairRule(ctx), s.submit(ctx, linkSteps)); err != nil {
		return err
	}
	step, err := s.awaitStep(ctx, linkBreak)
	if err != nil {
		return err
	}
	task := slices.IndexFunc(s.processes, func(p localcluster.JobProcess) bool { return filepath.Base(filepath.Dir(p.Socket)) == linkNode })
	if task < 0 {
		return fmt.Errorf("job %d has no task on %s", s.job, linkNode)
	}
	began := time.Now()
	if err := errors.Join(s.cluster.BreakLink(linkNode, 1), syscall.Kill(s.processes[task].Pid, syscall.SIGKILL)); err != nil {
		return err
	}
	s.say("a link of %s goes down at step %d, and a task there is killed in place of the transport's error\n", linkNode, step)
	o, err := s.await(ctx, "resume from a checkpoint", output.trainsAgain)
	if err != nil {
		return err
	}
	s.say("  after %.1f s the job trains again, from the checkpoint of step %d\n\n", time.Since(began).Seconds(), o.resumedStep)
	if err := s.awaitRepair(ctx); err != nil {
		return err
	}
	return s.showFailures(ctx)
}

func (s *show) addRepairRule(ctx context.Context) error {
	known, err := s.client.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return fmt.Errorf("get the configuration: %w", err)
	}
	muster, err := filepath.Abs(filepath.Join(s.Bin, "muster"))
	if err != nil {
		return fmt.Errorf("find the program muster: %w", err)
	}
	mend := &apiv1.RepairAction{Kind: apiv1.RepairAction_KIND_CONTROLLER_PROGRAM, Command: []string{muster, "dev", "mend", "--dir", s.cluster.Dir()}}
	if known.Configuration.Settings == nil {
		known.Configuration.Settings = &apiv1.Settings{}
	}
	known.Configuration.Settings.Repairs = []*apiv1.RepairRule{{Faults: []string{"link"}, Actions: []*apiv1.RepairAction{mend}, AfterS: new(uint32(0))}}
	if _, err = s.client.Cluster().Configure(ctx, &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: known.Configuration}); err != nil {
		return fmt.Errorf("add the repair rule: %w", err)
	}
	return nil
}

// awaitRepair returns when the report has the crash with its cause, and the node's return.
func (s *show) awaitRepair(ctx context.Context) error {
	for {
		report, err := s.client.Failures().ListFailures(ctx, &apiv1.ListFailuresRequest{Nodes: []string{linkNode}})
		isTraced := slices.ContainsFunc(report.GetIncidents(), func(i *apiv1.Incident) bool {
			return i.Cause == "link/LINK_DOWN" && slices.Contains(i.JobIds, s.job)
		})
		switch {
		case err != nil:
			return fmt.Errorf("list the failures: %w", err)
		case !isTraced:
			return fmt.Errorf("the crash of job %d was not traced to the link of %s: %v", s.job, linkNode, report.Incidents)
		case report.Total.Repairs > 0:
			return nil
		case !wake.Sleep(ctx, 100*time.Millisecond):
			return fmt.Errorf("%s was not repaired: %w", linkNode, context.Cause(ctx))
		}
	}
}

func (s *show) showFailures(ctx context.Context) error {
	variables, err := s.cluster.Env("n4")
	if err != nil {
		return err
	}
	s.say("$ muster failures\n")
	command := exec.CommandContext(ctx, filepath.Join(s.Bin, "muster"), "failures")
	command.Stdout, command.Stderr, command.Env = s.Out, s.Out, os.Environ()
	for _, v := range variables {
		command.Env = append(command.Env, v.Name+"="+v.Value)
	}
	return command.Run()
}
