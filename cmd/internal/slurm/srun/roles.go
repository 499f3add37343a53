package srun

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// In a job with roles, an srun of the script for all nodes of a role keeps one step running for each replica. The controllers
// decide which replicas there are, and whether one restarts.

// roleNames returns the names of the enclosing job's roles; nil if it has none, or if srun runs outside it.
func (r *run) roleNames() []string {
	if r.attempt == 0 {
		return nil
	}
	return value.Items(r.s.Get("MUSTER_ROLES"))
}

// nameComponent turns --role into --het-group.
func (r *run) nameComponent(line *option.Set) error {
	if !line.Has("role") {
		return nil
	}
	name, names := line.Text("role"), r.roleNames()
	index := slices.Index(names, name)
	switch {
	case line.Has(groupOption):
		return refused("--role and --het-group both choose the nodes of the step; omit one of them")
	case len(names) == 0:
		return refused("--role=%s is for an srun in the script of a job with roles; declare one with #SBATCH --service", name)
	case index < 0:
		return refused("--role=%s: the job's roles are %s", name, strings.Join(names, ", "))
	}
	line.Drop("role")
	return line.Add(r.table, groupOption, strconv.Itoa(index))
}

// chooseRole restricts a step of one part to the nodes of its role, if it is for exactly one.
func (r *run) chooseRole(line *option.Set) error {
	if err := r.nameComponent(line); err != nil || len(r.roleNames()) == 0 {
		return err
	}
	env, err := r.table.Environment(r.s.Lookup)
	if err != nil {
		return err
	}
	components, _, err := r.groups(line, env)
	if err == nil && len(components) == 1 {
		r.role = new(uint32(components[0]))
	}
	return err
}

// spansRole reports whether the script calls srun for all nodes of a role.
func (r *run) spansRole(spec *apiv1.StepSpec) bool {
	if spec.Role == nil {
		return false
	}
	nodes := cmp.Or(r.ofGroup("SLURM_JOB_NUM_NODES", int(*spec.Role)), r.s.Get("SLURM_JOB_NUM_NODES"))
	return r.spans(spec, count(nodes))
}

// replicaSet is the groupSet of a role.
type replicaSet struct {
	*groupSet
	role *apiv1.JobRole
	// output is the beginning of the name of each replica's file; empty if the replicas have no files of their own.
	output string

	replicas sync.WaitGroup
	// started has the ids of the replicas that were ever started.
	started map[uint32]bool
}

// runRole runs the replicas of the step's role, and returns srun's exit code. hasReplicas is false if the step is a plain one.
func (r *run) runRole(ctx context.Context, cluster session.Cluster, spec *apiv1.StepSpec) (code int, hasReplicas bool) {
	if !r.spansRole(spec) {
		return 0, false
	}
	set, err := r.newReplicaSet(ctx, cluster, spec)
	if set == nil && err == nil {
		return 0, false
	}
	if err == nil {
		set.forwardSignalsDuring(func() {
			err = set.startReplicas(ctx)
			set.replicas.Wait()
		})
		r.runProgram(ctx, "epilog", r.epilog, &apiv1.Step{JobId: r.job})
	}
	if err != nil {
		submit.Explain(r.s, fmt.Sprintf("Unable to create step for job %d", r.job), err)
		return request.ErrorCode(r.s), true
	}
	return set.causeCode, true
}

// newReplicaSet returns nil for a role without replicas.
func (r *run) newReplicaSet(ctx context.Context, cluster session.Cluster, whole *apiv1.StepSpec) (*replicaSet, error) {
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	if err != nil {
		return nil, err
	}
	job := answer.GetJob().GetSpec()
	role := jobroles.OfStep(job, whole)
	if role == nil || !jobroles.HasReplicas(role) || jobroles.IsScript(job) {
		return nil, nil
	}
	set := &replicaSet{groupSet: r.newEmptySet(cluster, whole), role: role, started: map[uint32]bool{}}
	set.count = uint32(jobroles.CountWanted(job, role))
	if err := set.divideStep(uint32(jobroles.GroupSize(job, role))); err != nil {
		return nil, err
	}
	if !r.options.Has("kill-on-bad-exit") && (role.Service || jobroles.Scope(job, role) != jobroles.ScopeJob) {
		set.spec.TaskOptions = cmp.Or(set.spec.TaskOptions, &apiv1.TaskOptions{})
		set.spec.TaskOptions.KillOnBadExit = true
	}
	if (role.Service || set.count > 1) && !whole.GetTaskOptions().GetNoRendezvousEnvironment() && !job.GetTaskOptions().GetNoRendezvousEnvironment() {
		r.dropMasterAddress()
	}
	if role.Service {
		set.detachStreams(job)
	}
	return set, nil
}

// detachStreams gives each replica of a service a file beside the job's output, unless the user has named one. A server's lines
// would otherwise be read as those of the training.
func (s *replicaSet) detachStreams(job *apiv1.JobSpec) {
	if !s.run.options.Has("input") {
		s.run.streams.stdin, s.spec.StdinPath = false, os.DevNull
	}
	if s.run.options.Has("output") || s.run.options.Has("error") {
		return
	}
	s.run.streams.noStdout, s.run.streams.noStderr = true, true
	if strings.HasPrefix(job.StdoutPath, "/dev/") {
		s.spec.StdoutPath, s.spec.StderrPath = os.DevNull, os.DevNull
		return
	}
	s.output = strings.TrimSuffix(submit.Pattern(job.WorkDir, cmp.Or(job.StdoutPath, "slurm-%j.out")), ".out")
}

// startReplicas starts those that the role has. For a service it goes on to start new ones, until srun is to end.
func (s *replicaSet) startReplicas(parent context.Context) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	s.replicas.Go(func() {
		select {
		case <-s.stopped:
		case <-s.signalled:
		case <-ctx.Done():
		}
		cancel()
	})
	question := &apiv1.GetRolesRequest{JobId: s.run.job, Name: s.role.Name, OnlyNewReplicas: true, WaitMs: uint32(endPoll.Milliseconds())}
	for ctx.Err() == nil {
		answer, err := s.cluster.Jobs().GetRoles(ctx, question)
		switch {
		case err != nil && len(s.started) == 0 && ctx.Err() == nil:
			return err
		case err != nil && !over[errdetail.Reason(err)]:
			s.pause(outagePause)
			continue
		case err != nil || answer.Attempt != s.run.attempt || len(answer.Roles[0].Replicas) == 0:
			return nil
		}
		for _, replica := range answer.Roles[0].Replicas {
			s.start(parent, replica.Id)
		}
		if question.SeenVersion = answer.Version; !s.role.Service {
			return nil
		}
	}
	return nil
}

func (s *replicaSet) start(ctx context.Context, id uint32) {
	if s.started[id] {
		return
	}
	s.started[id] = true
	signals := s.listen(id)
	s.replicas.Go(func() {
		if code := s.keepReplica(ctx, id, signals); code != 0 {
			s.stopAll(code)
		}
	})
}

// keepReplica returns 0 if the replica has succeeded or was released, and otherwise the exit code with which all must end.
func (s *replicaSet) keepReplica(ctx context.Context, id uint32, signals <-chan os.Signal) int {
	for restarts := uint32(0); s.pause(0); restarts++ {
		r, spec := s.newRun(&apiv1.StepGroup{Index: id, Restarts: restarts}, signals)
		if s.output != "" {
			spec.StdoutPath = fmt.Sprintf("%s.%s.%d.out", s.output, s.role.Name, id)
			spec.StderrPath = spec.StdoutPath
		}
		answer, code := r.create(ctx, s.cluster, spec)
		if answer == nil {
			return code
		}
		outcome, err := r.follow(ctx, s.cluster, answer, false)
		if err != nil {
			return r.lost(err)
		}
		if !s.role.Service && outcome.ExitCode == 0 && !outcome.Step.GetEnding() && outcome.Step.GetDiagnosis() == nil {
			return 0 // That needs no controller.
		}
		step := s.awaitEnd(ctx, answer.GetStep())
		if !s.role.Service && step.GetState() == apiv1.StepState_STEP_STATE_COMPLETED && step.Diagnosis == nil {
			return 0
		}
		if step == nil || !s.announceRestart(id, step) {
			return max(1, outcome.ExitCode)
		}
		s.pause(time.Duration(step.Diagnosis.GetDelayS()) * time.Second)
	}
	return 1
}

// announceRestart says what follows on the end of a replica's step, and reports whether that is a restart. A service whose step
// was cancelled restarts too.
func (s *replicaSet) announceRestart(id uint32, step *apiv1.Step) bool {
	verdict, name := step.Diagnosis, fmt.Sprintf("replica %d of %s (step %d.%d)", id, s.role.Name, step.JobId, step.Id)
	switch {
	case verdict.GetFailure() == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:
		return true
	case verdict.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE:
		s.run.s.Line("%s restarts: %s", name, verdict.CauseMessage)
		return true
	case verdict.GetActionMessage() != "":
		s.run.s.Line("error: %s does not restart alone: %s", name, verdict.ActionMessage)
		return false
	default:
		return s.role.Service && step.State != apiv1.StepState_STEP_STATE_TIMEOUT
	}
}

// judgeReplicaRefusal reports whether a replica gets no step because it was released or its job is ending, which is no error.
func judgeReplicaRefusal(spec *apiv1.StepSpec, err error) (code int, isUnwanted bool) {
	reason := errdetail.Reason(err)
	if reason == "REPLICA_GONE" {
		return 0, true
	}
	return 1, jobroles.IsReplica(spec) && over[reason]
}
