package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// pollInterval is the pause between two looks at a member that restarts.
	pollInterval = 250 * time.Millisecond
	// maxTransfersInARow ends a run in which leadership keeps returning, as it does from a controller with a wrong clock.
	maxTransfersInARow = 3
)

// Installer puts a release on a member's machine and restarts the daemon there.
type Installer func(ctx context.Context, daemon Daemon, member Member, version string) error

// Driver carries out the steps towards a goal.
type Driver struct {
	API     apiv1connect.ClusterServiceClient
	Install Installer
	// Wait bounds one step: the site's command, and the return of its members.
	Wait time.Duration
	// Settle is how long a restarted member must stay healthy before the next step, so that a crash after the start is seen.
	Settle time.Duration
	// Progress gets a line for each step.
	Progress io.Writer
}

// Run takes steps until the goal is reached or one fails. It skips agents that are not up.
func (d Driver) Run(ctx context.Context, goal Goal) error {
	transfers := 0
	for {
		cluster, step, err := d.chooseStep(ctx, goal)
		if err != nil || step.Action == Done {
			return err
		}
		if step.Action != TransferLeadership {
			transfers = 0
		} else if transfers++; transfers > maxTransfersInARow {
			return fmt.Errorf("controller %s does not keep the leadership: see the alarms in `muster cluster status`", step.Names())
		}
		if err := d.take(ctx, cluster, step, goal.Version); err != nil {
			return err
		}
	}
}

// chooseStep returns the next step. One that may stop a controller is chosen again once the controllers have shown progress.
func (d Driver) chooseStep(ctx context.Context, goal Goal) (Cluster, Step, error) {
	cluster, err := Observe(ctx, d.API)
	if err != nil {
		return cluster, Step{}, err
	}
	step, err := cluster.Next(goal)
	stopsController := step.Action == RestartController || step.Action == RestartAgents && len(cluster.controllersBeside(step.Members[0])) > 0
	if err != nil || !stopsController {
		return cluster, step, err
	}
	if cluster, err = ConfirmProgress(ctx, d.API, cluster); err != nil {
		return cluster, Step{}, err
	}
	step, err = cluster.Next(goal)
	return cluster, step, err
}

func (d Driver) take(ctx context.Context, cluster Cluster, step Step, version string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, d.Wait, fmt.Errorf("%v passed (--wait)", d.Wait))
	defer cancel()
	if step.Action == TransferLeadership {
		return d.transfer(ctx, cluster, step.Members[0])
	}
	daemon := DaemonAgent
	if step.Action == RestartController {
		daemon = DaemonController
	}
	fmt.Fprintf(d.Progress, "Restarting %s %s with %s\n", daemon, step.Names(), version)
	begin := time.Now()
	failures := make([]error, len(step.Members))
	var group sync.WaitGroup
	for i, member := range step.Members {
		group.Go(func() { failures[i] = d.Install(ctx, daemon, member, version) })
	}
	group.Wait()
	if err := errors.Join(failures...); err != nil {
		return err
	}
	if err := d.awaitReturn(ctx, daemon, step, version); err != nil {
		return err
	}
	fmt.Fprintf(d.Progress, "  healthy after %v\n", time.Since(begin).Round(100*time.Millisecond))
	return nil
}

func (d Driver) transfer(ctx context.Context, cluster Cluster, to Member) error {
	fmt.Fprintf(d.Progress, "Transferring leadership to %s\n", to.Name)
	at := slices.IndexFunc(cluster.Controllers, func(c Controller) bool { return c.Member == to })
	_, err := d.API.ChangeMember(ctx, &apiv1.ChangeMemberRequest{
		Change: &apiv1.ChangeMemberRequest_Transfer{Transfer: cluster.Controllers[at].ID}})
	return err
}

// awaitReturn waits until the step's members have run the release without trouble for Settle. The cluster may not
// answer meanwhile, if it has a single controller.
func (d Driver) awaitReturn(ctx context.Context, daemon Daemon, step Step, version string) error {
	var healthySince time.Time
	waitingFor := "the cluster did not answer"
	for {
		cluster, err := Observe(ctx, d.API)
		if ctx.Err() != nil {
			return fmt.Errorf("%s %s did not return with %s: %w; %s. Repair it and run this command again",
				daemon, step.Names(), version, context.Cause(ctx), waitingFor)
		}
		if err != nil {
			waitingFor = errdetail.Sentence(err)
		} else {
			waitingFor = cluster.describeMissing(daemon, step.Members, version)
		}
		switch {
		case waitingFor != "":
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = time.Now()
		}
		if waitingFor == "" && time.Since(healthySince) >= d.Settle && cluster.hasCaughtUp(step.Members) {
			return nil
		}
		waitingFor = cmp.Or(waitingFor, "it has not settled and caught up yet")
		wake.Sleep(ctx, pollInterval)
	}
}

// describeMissing says which of the restarted members do not run the release, or are not healthy; empty if none.
func (c Cluster) describeMissing(daemon Daemon, restarted []Member, version string) string {
	current := c.Agents
	if daemon == DaemonController {
		current = nil
		for _, controller := range c.Controllers {
			current = append(current, controller.Member)
		}
	}
	names := map[string]bool{}
	for _, m := range restarted {
		names[m.Name] = true
	}
	var missing []string
	for _, m := range current {
		switch {
		case !names[m.Name]:
		case m.Trouble != "":
			missing = append(missing, m.Name+": "+m.Trouble)
		case m.Version != version:
			missing = append(missing, m.Name+" runs "+m.Version)
		}
	}
	return strings.Join(missing, ", ")
}

// hasCaughtUp reports whether the controllers among the restarted members have applied all that was committed.
func (c Cluster) hasCaughtUp(restarted []Member) bool {
	return !slices.ContainsFunc(c.Controllers, func(controller Controller) bool {
		return controller.applied < c.index && slices.ContainsFunc(restarted, func(m Member) bool { return m.Name == controller.Name })
	})
}
