package privacy

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Arguments often hold keys, so other users see only the script or program of a job or step.

// HasArguments reports whether a job's record differs from caller to caller.
func HasArguments(spec *apiv1.JobSpec) bool {
	if spec == nil {
		return false
	}
	return len(programOfJob(spec)) < len(spec.Args) || commandWithoutArguments(spec) != spec.CommandLine ||
		hasRankArguments(spec.TaskOptions) || len(spec.Checkpoint.GetResumeArgs()) > 0 || slices.ContainsFunc(spec.Roles, roleHasArguments) ||
		HasArguments(spec.Evaluation.GetJob())
}

// Job returns a job without its arguments, unless the caller may read the job's data.
func Job(view *fsm.View, caller *apiv1.Principal, job *apiv1.Job) *apiv1.Job {
	if !HasArguments(job.Spec) || mayReadJobData(view, caller, job) {
		return job
	}
	shown := state.CopyJob(job)
	shown.Spec = proto.CloneOf(job.Spec)
	for spec := shown.Spec; spec != nil; spec = spec.Evaluation.GetJob() {
		spec.Args, spec.CommandLine = programOfJob(spec), commandWithoutArguments(spec)
		removeRankArguments(spec.TaskOptions)
		for _, role := range spec.Roles {
			removeRoleArguments(role)
		}
		if spec.Checkpoint != nil {
			spec.Checkpoint.ResumeArgs = nil
		}
	}
	return shown
}

// programOfJob returns what of JobSpec.args is no argument. The args of a batch job do not begin with its script.
func programOfJob(spec *apiv1.JobSpec) []string {
	if spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		return nil
	}
	return programOf(spec.Args)
}

func programOf(args []string) []string { return args[:min(len(args), 1)] }

// commandWithoutArguments keeps a script's path whole, also one with blanks, if the arguments show where it ends.
func commandWithoutArguments(spec *apiv1.JobSpec) string {
	firstWord, _, hasBlank := strings.Cut(spec.CommandLine, " ")
	if !hasBlank || spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return firstWord
	}
	if len(spec.Args) == 0 {
		return spec.CommandLine
	}
	if script, found := strings.CutSuffix(spec.CommandLine, " "+strings.Join(spec.Args, " ")); found {
		return script
	}
	return firstWord
}

func roleHasArguments(role *apiv1.JobRole) bool {
	return role.Probe.GetCommand() != "" || len(role.Args)+len(role.NextArgs) > 0 || strings.Contains(role.Probe.GetHttpPath(), "?")
}

// removeRoleArguments changes a role in place. Its probe keeps its kind, and a path loses its query.
func removeRoleArguments(role *apiv1.JobRole) {
	role.Args, role.NextArgs = nil, nil
	switch probe := role.Probe.GetKind().(type) {
	case *apiv1.Probe_Command:
		probe.Command = ""
	case *apiv1.Probe_HttpPath:
		probe.HttpPath, _, _ = strings.Cut(probe.HttpPath, "?")
	}
}

func stepHasArguments(step *apiv1.Step) bool {
	if step.GetId() == fsm.BatchStep {
		return len(step.Spec.GetArgs()) > 0
	}
	return partHasArguments(step.GetSpec()) || slices.ContainsFunc(step.GetSpec().GetParts(), partHasArguments)
}

func partHasArguments(part *apiv1.StepSpec) bool {
	return len(part.GetArgs()) > 1 || hasRankArguments(part.GetTaskOptions())
}

// removeStepArguments changes the step's specification in place.
func removeStepArguments(step *apiv1.Step) {
	if step.Spec == nil {
		return
	}
	if step.Id == fsm.BatchStep {
		step.Spec.Args = nil
	}
	for _, part := range append([]*apiv1.StepSpec{step.Spec}, step.Spec.Parts...) {
		part.Args = programOf(part.Args)
		removeRankArguments(part.TaskOptions)
	}
}

func hasRankArguments(options *apiv1.TaskOptions) bool {
	return slices.ContainsFunc(options.GetPrograms(), func(p *apiv1.RankProgram) bool { return len(p.Args) > 1 })
}

func removeRankArguments(options *apiv1.TaskOptions) {
	for _, program := range options.GetPrograms() {
		program.Args = programOf(program.Args)
	}
}
