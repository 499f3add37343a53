package core

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
)

// Propose has a command applied and returns its result. Repeatable says that applying it twice does no harm; commands
// with a request id are always repeatable. A refusal by Apply is in the result, not in the error.
func (c *Controller) Propose(ctx context.Context, command *logv1.Command, repeatable bool) (*logv1.Result, error) {
	endSpan := c.attachTrace(ctx, command)
	defer endSpan()
	repeatable = repeatable || command.RequestId != ""
	var result *logv1.Result
	err := c.OnLeader(ctx, "the request",
		func(err error) bool {
			return c.unsent(err) && !c.isLeaderlessAndFull(err) || repeatable && unclear(err)
		},
		func(ctx context.Context) (err error) {
			result, err = c.Apply(ctx, command)
			return err
		},
		func(ctx context.Context, leader PeerClient) error {
			answer, err := leader.Propose(ctx, &peerv1.ProposeRequest{Commands: []*logv1.Command{command}})
			if err != nil {
				return err
			}
			if len(answer.Results) != 1 {
				return fmt.Errorf("the leader gave %d results for one command", len(answer.Results))
			}
			result = answer.Results[0]
			return nil
		})
	return result, err
}

// ProposeAll is Propose for repeatable commands that go to the leader in one call. After an error, any of them may have been applied.
func (c *Controller) ProposeAll(ctx context.Context, commands []*logv1.Command) (results []*logv1.Result, err error) {
	err = c.OnLeader(ctx, "the requests", c.MayRetry,
		func(ctx context.Context) (err error) {
			results, err = c.ApplyAll(ctx, commands)
			return err
		},
		func(ctx context.Context, leader PeerClient) error {
			answer, err := leader.Propose(ctx, &peerv1.ProposeRequest{Commands: commands})
			if results = answer.GetResults(); err == nil && len(results) != len(commands) {
				return fmt.Errorf("the leader gave %d results for %d commands", len(results), len(commands))
			}
			return err
		})
	return results, err
}

// ApplyAll applies commands side by side, so that they share log entries.
func (c *Controller) ApplyAll(ctx context.Context, commands []*logv1.Command) ([]*logv1.Result, error) {
	results, errs := make([]*logv1.Result, len(commands)), make([]error, len(commands))
	var group sync.WaitGroup
	for i, command := range commands {
		apply := func() { results[i], errs[i] = c.Apply(ctx, command) }
		if i == len(commands)-1 {
			apply()
		} else {
			group.Go(apply)
		}
	}
	group.Wait()
	return results, cmp.Or(errs...)
}

// Commit is Propose for a caller to whom the state machine's refusal is an error like any other.
func (c *Controller) Commit(ctx context.Context, command *logv1.Command, repeatable bool) (*logv1.Result, error) {
	result, err := c.Propose(ctx, command, repeatable)
	if err != nil {
		return nil, err
	}
	if result.Refusal != nil {
		return nil, rpc.FromDetail(result.Refusal)
	}
	return result, nil
}

// CommitAndView has a repeatable command applied, and returns a view that includes it. A refusal by Apply is an error.
func (c *Controller) CommitAndView(ctx context.Context, command *logv1.Command) (*fsm.View, error) {
	ctx, cancel := WithDeadline(ctx)
	defer cancel()
	result, err := c.Commit(ctx, command, true)
	if err != nil {
		return nil, err
	}
	return c.ViewAt(ctx, result.Revision)
}

// Block makes Apply refuse every command with a message while this controller leads; an empty message ends that.
func (c *Controller) Block(sentence string) {
	if sentence == "" {
		c.blocked.Store(nil)
		return
	}
	c.blocked.Store(&sentence)
}

// Apply proposes on this controller's member.
func (c *Controller) Apply(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	if why := c.blocked.Load(); why != nil && c.Replica.Leader().IsSelf {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "STATES_DIFFER", "controller "+c.Self.GetName(),
			"writes are disabled until an operator has checked the controllers: "+*why)
	}
	if c.History != nil && command.GetSubmitJobs() != nil {
		if err := c.History.AwaitHistory(ctx); err != nil {
			return nil, err
		}
	}
	return c.Replica.Propose(ctx, command)
}

// ApplyInTerm applies what this controller has decided as the leader of a term. A refusal by Apply is an error.
func (c *Controller) ApplyInTerm(ctx context.Context, term uint64, command *logv1.Command) (*logv1.Result, error) {
	command.Principal, command.DecidedInTerm = c.Principal(), term
	result, err := c.Apply(ctx, command)
	if err != nil {
		return nil, err
	}
	return result, rpc.FromDetail(result.Refusal)
}

// submissionKey is the context key of a call's *jobtrace.Submission.
type submissionKey struct{}

// WithSubmissionTrace makes Propose record the commit of jobs in a trace.
func WithSubmissionTrace(ctx context.Context, trace *jobtrace.Submission) context.Context {
	return context.WithValue(ctx, submissionKey{}, trace)
}

// attachTrace gives a command that creates jobs or a step the call's trace. The result must be called when the command is answered.
func (c *Controller) attachTrace(ctx context.Context, command *logv1.Command) (end func()) {
	end = func() {}
	if step := command.GetCreateStep(); step != nil && command.Traceparent != "" {
		step.Trace = &apiv1.TraceContext{Traceparent: command.Traceparent}
	}
	trace, isTraced := ctx.Value(submissionKey{}).(*jobtrace.Submission)
	if !isTraced || command.GetSubmitJobs() == nil {
		return end
	}
	stored, end := trace.BeginCommit()
	command.GetSubmitJobs().Trace = stored
	return end
}
