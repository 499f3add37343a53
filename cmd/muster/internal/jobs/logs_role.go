package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/cmd/internal/job/joblogs"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// replicaWaitMs bounds a wait for a change of a role's replicas, which ends as soon as there is one.
const replicaWaitMs = 20_000

// roleLogs prints the output of a role. Each replica has one printer for all its steps, so that a file is not repeated after a restart.
type roleLogs struct {
	logRequest
	jobs apiv1connect.JobServiceClient
	// template is copied for each replica.
	template joblogs.Printer
	replicas map[uint32]*replicaLog
}

// replicaLog is the output of one replica, or of a role that has none.
type replicaLog struct {
	printer joblogs.Printer
	// last is the latest step that was taken up. done is closed when that step has been printed.
	last *apiv1.Step
	done chan struct{}
}

func (l *roleLogs) print(ctx context.Context, job *apiv1.GetJobResponse) error {
	request := &apiv1.GetRolesRequest{JobId: l.job, Name: l.role}
	if _, err := l.jobs.GetRoles(ctx, request); err != nil { // It names the job's roles if this one is unknown.
		return err
	}
	l.attempt, l.replicas = cmp.Or(l.attempt, job.Job.Status.Attempt), map[uint32]*replicaLog{}
	if l.follow {
		printing, ctx := errgroup.WithContext(ctx)
		printing.Go(func() error { return l.followSteps(ctx, printing, request) })
		if err := printing.Wait(); err != nil {
			return err
		}
	} else {
		for _, step := range l.findSteps(job, true) {
			printer := &l.takeUp(job.Job.Spec, step).printer
			printer.Step = step.Id
			if err := l.excuse(printer.Print(ctx, step.Attempt)); err != nil {
				return err
			}
		}
	}
	if len(l.replicas) > 0 {
		return nil
	}
	what := "the role " + l.role
	if l.replica >= 0 {
		what = fmt.Sprintf("replica %d of %s", l.replica, what)
	}
	return fmt.Errorf("%s has not run in attempt %d of job %d; see `muster role list --job %[3]d`", what, max(1, l.attempt), l.job)
}

// findSteps returns the role's steps that were not taken up yet, by replica and then in the order of their creation.
func (l *roleLogs) findSteps(job *apiv1.GetJobResponse, isFirstLook bool) (steps []*apiv1.Step) {
	spec, byReplica := job.Job.Spec, map[uint32][]*apiv1.Step{}
	for _, step := range slices.SortedFunc(slices.Values(job.Steps), compareSteps) {
		id, isOfRole := step.Spec.GetGroup().GetIndex(), jobroles.OfStep(spec, step.Spec).GetName() == l.role
		switch {
		case jobroles.IsScript(spec):
			isOfRole = step.Id == record.BatchStep
		case isOfRole && jobroles.HasReplicas(jobroles.OfStep(spec, step.Spec)):
			isOfRole = jobroles.IsReplica(step.Spec)
		}
		isInAttempt := step.Attempt == l.attempt || l.follow && step.Attempt > l.attempt
		isNew := l.replicas[id] == nil || compareSteps(step, l.replicas[id].last) > 0
		if isOfRole && isInAttempt && isNew && (l.replica < 0 || int64(id) == l.replica) {
			byReplica[id] = append(byReplica[id], step)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byReplica)) {
		own := byReplica[id]
		if isFirstLook && l.template.Tail != nil {
			own = own[len(own)-1:]
		}
		steps = append(steps, own...)
	}
	return steps
}

func compareSteps(a, b *apiv1.Step) int {
	return cmp.Or(cmp.Compare(a.Attempt, b.Attempt), cmp.Compare(a.Id, b.Id))
}

// takeUp returns the log of a step's replica, whose last step it becomes.
func (l *roleLogs) takeUp(spec *apiv1.JobSpec, step *apiv1.Step) *replicaLog {
	id := step.Spec.GetGroup().GetIndex()
	log := l.replicas[id]
	if log == nil {
		log = &replicaLog{printer: l.template}
		role := jobroles.OfStep(spec, step.Spec)
		if l.replica < 0 && jobroles.IsReplica(step.Spec) && (role.Service || jobroles.CountWanted(spec, role) > 1) {
			log.printer.Prefix = fmt.Sprintf("%s.%d: ", l.role, id)
		}
		l.replicas[id] = log
	}
	log.last = step
	return log
}

// followSteps starts to follow each step of the role when it appears, until the job has ended.
func (l *roleLogs) followSteps(ctx context.Context, printing *errgroup.Group, request *apiv1.GetRolesRequest) error {
	for isFirstLook := true; ; isFirstLook = false {
		roles, err := l.jobs.GetRoles(ctx, request)
		if err != nil {
			return err
		}
		job, err := l.jobs.GetJob(ctx, &apiv1.GetJobRequest{JobId: l.job})
		if err != nil {
			return err
		}
		for _, step := range l.findSteps(job, isFirstLook) {
			log := l.takeUp(job.Job.Spec, step)
			earlier, done := log.done, make(chan struct{})
			log.done = done
			printing.Go(func() error {
				defer close(done)
				if earlier != nil {
					<-earlier
				}
				log.printer.Step = step.Id
				return l.excuse(log.printer.Follow(ctx, step.Attempt))
			})
		}
		if describe.HasEnded(job.Job) {
			return nil
		}
		l.template.Tail, request.SeenVersion, request.WaitMs = nil, roles.Version, replicaWaitMs
		if len(roles.Roles[0].Replicas) == 0 { // A plain step is no change of its role.
			request.WaitMs = stepWaitMs
		}
	}
}

// excuse lets the other replicas and steps be printed if one has no output within reach.
func (l *roleLogs) excuse(err error) error {
	switch {
	case errors.Is(err, joblogs.ErrNotStarted):
		return nil
	case errdetail.Reason(err) == rpc.ReasonLogUnavailable:
		fmt.Fprintln(l.template.Stderr, "muster:", errdetail.Sentence(err))
		return nil
	}
	return err
}

// refuseRankOfScript says where the tasks of a batch job are, whose script has only rank 0.
func refuseRankOfScript(r logRequest, job *apiv1.GetJobResponse) error {
	const maxNamed = 5
	var names []string
	for _, step := range job.Steps {
		if step.Attempt == cmp.Or(r.attempt, job.Job.Status.Attempt) && int64(step.NumTasks) > r.rank {
			names = append(names, fmt.Sprintf("%s.%d", r.word, step.Id))
		}
	}
	remedy := fmt.Sprintf("none has rank %d so far, and `sacct -j %s` lists them", r.rank, r.word)
	if len(names) > 0 {
		remedy = fmt.Sprintf("rank %d is in %s", r.rank, strings.Join(names[max(0, len(names)-maxNamed):], ", "))
	}
	if len(job.Job.Spec.Roles) > 0 {
		remedy += "; or use --role with one of " + strings.Join(jobroles.Names(job.Job.Spec), ", ")
	}
	return cli.Usagef("--rank %d needs a step, because %s alone means the batch script. Name one as JOB.STEP: %s", r.rank, r.word, remedy)
}
