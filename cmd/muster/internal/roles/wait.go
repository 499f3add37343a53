package roles

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// longestPoll bounds how late a waiter notices that its controller is cut off.
	longestPoll = 20 * time.Second
	// outagePause is the time between calls while no controller answers.
	outagePause = time.Second
)

// job is the job whose roles a command reads.
type job struct {
	api apiv1connect.JobServiceClient
	id  uint32
	// attempt is the only one whose roles count, such as the caller's own; 0 means any.
	attempt uint32
	// limit is the longest wait, in place of the ready timeout; 0 if there is none.
	limit time.Duration
}

// verdict is what a wait makes of one state of a role.
type verdict struct {
	isDone bool
	// problem says what is still missing, as a predicate of the role.
	problem string
	// patience is how long verdicts with this patience may follow each other before the wait fails; 0 means for ever.
	patience time.Duration
}

func readyTimeout(role *apiv1.RoleStatus) time.Duration {
	return time.Duration(role.ReadyTimeoutS) * time.Second
}

// judgeReadiness counts only the time for which the job runs. Otherwise a role has no replicas.
func judgeReadiness(role *apiv1.RoleStatus) verdict {
	v := verdict{isDone: role.IsReady, problem: "is not ready: " + role.Message}
	if len(role.Replicas) > 0 {
		v.patience = readyTimeout(role)
	}
	return v
}

func (j *job) failf(role, format string, args ...any) error {
	return errors.New(notation.Printable(fmt.Sprintf("the role %s of job %d %s", role, j.id, fmt.Sprintf(format, args...))))
}

// read returns one role, and the answer that it came in.
func (j *job) read(ctx context.Context, request *apiv1.GetRolesRequest) (*apiv1.RoleStatus, *apiv1.GetRolesResponse, error) {
	if request.JobId = j.id; request.Name == "" {
		return nil, nil, cli.Usagef("the name of a role cannot be empty; see `muster role list --job %d`", j.id)
	}
	answer, err := j.api.GetRoles(ctx, request)
	if err != nil {
		return nil, nil, err
	}
	if j.attempt != 0 && answer.Attempt != j.attempt {
		return nil, nil, fmt.Errorf("job %d has restarted, which drops a change that was in progress: this command belongs to attempt %d, and the job is at attempt %d",
			j.id, j.attempt, answer.Attempt)
	}
	return answer.Roles[0], answer, nil
}

// await follows a role until judge says that the wait is done. Its reads are linearizable, so they see the caller's own change.
func (j *job) await(ctx context.Context, name string, judge func(*apiv1.RoleStatus) verdict) (*apiv1.RoleStatus, error) {
	began := time.Now()
	if j.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, j.limit)
		defer cancel()
	}
	request := &apiv1.GetRolesRequest{Name: name}
	var last verdict
	var lastAttempt uint32
	var since time.Time
	for poll := longestPoll; ; {
		request.WaitMs = uint32(poll.Milliseconds()) + 1
		role, answer, err := j.read(ctx, request)
		switch {
		case err == nil:
		case j.limit > 0 && time.Since(began) >= j.limit && last.problem != "":
			return nil, j.failf(name, "%s (waited for %s)", last.problem, j.limit)
		case ctx.Err() != nil || !isOutage(err):
			return nil, err
		default:
			lastAttempt = 0 // The count starts again, because replicas cannot be reported as ready during an outage.
			wake.Sleep(ctx, outagePause)
			continue
		}
		next := judge(role)
		if next.patience != last.patience || answer.Attempt != lastAttempt {
			since = time.Now()
		}
		last, lastAttempt, request.SeenVersion, poll = next, answer.Attempt, answer.Version, longestPoll
		left := next.patience - time.Since(since)
		switch {
		case next.isDone:
			return role, nil
		case role.IsOver:
			return nil, j.failf(name, "cannot become ready: %s", role.Message)
		case next.patience == 0 || j.limit > 0:
		case left <= 0:
			return nil, j.failf(name, "%s (waited for %s; --for sets another time)", next.problem, next.patience)
		default:
			poll = min(poll, left)
		}
	}
}

// isOutage is false for credentials that were refused, because no wait repairs them.
func isOutage(err error) bool {
	return cli.IsNoAnswer(err) && connect.CodeOf(err) != connect.CodeUnauthenticated
}
