package roles

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// nodePatience is how long scale waits for nodes. The leader looks every second, so by then none is free.
const nodePatience = 10 * time.Second

func (r *command) scale() *cobra.Command {
	c := r.newChange(func(c *cobra.Command, args []string) (*apiv1.RoleChange, error) {
		if len(args) != 2 {
			return nil, cli.Usagef("role scale needs the name of a role and a number of replicas: %s", c.UseLine())
		}
		count, err := strconv.ParseUint(args[1], 10, 32)
		if err != nil || count == 0 {
			return nil, cli.Usagef("the number of replicas must be 1 or more, not %q", args[1])
		}
		return &apiv1.RoleChange{Name: args[0], Replicas: uint32(count)}, nil
	}, judgeScaling)
	c.Use, c.Short = "scale NAME N", "Change the number of replicas of a running service"
	c.Long = `Add or remove replicas of a service, and wait until it has N ready ones. The other replicas keep running. A replica that is
removed loses its address first, and is stopped after --stop-grace. If the job gets no nodes within 10 seconds, the command exits
with 1; the request stands, and the role grows when nodes become free.`
	c.Example = "  muster role scale rollout 8 --job 4711"
	return c
}

func (r *command) update() *cobra.Command {
	c := r.newChange(func(c *cobra.Command, args []string) (*apiv1.RoleChange, error) {
		if dash := c.ArgsLenAtDash(); dash != 1 && (dash >= 0 || len(args) != 1) {
			return nil, cli.Usagef("role update needs the name of a role; a new program follows after --: %s", c.UseLine())
		}
		return &apiv1.RoleChange{Name: args[0], Args: args[1:]}, nil
	}, judgeUpdate)
	c.Use, c.Short = "update NAME [-- PROGRAM ARGS…]", "Replace the replicas of a running service one by one"
	c.Long = `Restart a service without downtime, with a new program or with the same one, and wait until that is done. An extra replica
starts first, so the job needs nodes for one more. If a new replica fails or does not get ready, the old program stays, and the
command exits with 1.`
	c.Example = "  muster role update rollout --job 4711 -- python serve.py --model /data/v2"
	return c
}

// newChange makes a command that sends the change in its arguments, and waits until judge is content.
func (r *command) newChange(
	parse func(*cobra.Command, []string) (*apiv1.RoleChange, error), judge func(*apiv1.RoleStatus) verdict,
) *cobra.Command {
	var noWait bool
	c := &cobra.Command{RunE: func(c *cobra.Command, args []string) error {
		change, err := parse(c, args)
		if err != nil {
			return err
		}
		return r.withJob(c, func(ctx context.Context, j *job) error {
			answer, err := j.send(ctx, change)
			if err != nil {
				return err
			}
			if noWait || len(answer.Refusals) > 0 {
				return r.ReportChange(answer, answer.Refusals, func() {})
			}
			role, err := j.await(ctx, change.Name, judge)
			if err != nil {
				return err
			}
			if change.Replicas == 0 && role.UpdateMessage != "" {
				return j.failf(role.Name, "%s", describeFailedUpdate(role))
			}
			return r.Report(role, "%s: %d of %d replicas are ready\n", role.Name, role.Ready, role.Wanted)
		})
	}}
	c.Flags().BoolVar(&noWait, "no-wait", false, "return as soon as the change is accepted")
	r.addLimitFlag(c)
	return c
}

// send binds j to the current attempt, because a change that is in progress does not survive a restart of the job.
func (j *job) send(ctx context.Context, change *apiv1.RoleChange) (*apiv1.UpdateJobResponse, error) {
	_, before, err := j.read(ctx, &apiv1.GetRolesRequest{Name: change.Name})
	if err != nil {
		return nil, err
	}
	j.attempt = before.Attempt
	return j.api.UpdateJob(ctx, &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{j.id}, Change: &apiv1.UpdateJobRequest_Role{Role: change},
	})
}

// judgeChange does not count the grace periods of replicas, which may be longer than the ready timeout.
func judgeChange(role *apiv1.RoleStatus) verdict {
	v := judgeReadiness(role)
	if role.IsReady && role.IsChanging {
		v.isDone, v.problem = false, fmt.Sprintf("is still being changed: %d replicas are ready, and it wants %d", role.Ready, role.Wanted)
	}
	if slices.ContainsFunc(role.Replicas, func(r *apiv1.ReplicaStatus) bool { return r.State == apiv1.ReplicaState_REPLICA_STATE_STOPPING }) {
		v.patience = 0
	}
	return v
}

func judgeScaling(role *apiv1.RoleStatus) verdict {
	if placed := len(role.Replicas); placed > 0 && placed < int(role.Wanted) {
		return verdict{patience: nodePatience, problem: fmt.Sprintf("has nodes for only %d of %d replicas: no more are free, or a limit "+
			"forbids them. The request stands; to withdraw it, scale the role to %d", placed, role.Wanted, placed)}
	}
	v := judgeChange(role)
	if v.isDone && role.Ready < role.Wanted { // With --min-groups, the role is ready before its new replicas are.
		v.isDone, v.problem = false, fmt.Sprintf("has %d of %d ready replicas", role.Ready, role.Wanted)
	}
	return v
}

// judgeUpdate also waits for the return to the old program, so that another update can follow at once.
func judgeUpdate(role *apiv1.RoleStatus) verdict {
	v := judgeChange(role)
	switch {
	case role.UpdateMessage != "":
		v.isDone, v.problem = !role.IsChanging, describeFailedUpdate(role)
	case role.IsChanging:
		v.patience = 0 // The controllers give up an update that gets no further.
	}
	return v
}

func describeFailedUpdate(role *apiv1.RoleStatus) string {
	return "keeps its old program, because the update has failed: " + role.UpdateMessage
}
