package node

import (
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/suspension"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/binding"
)

// tasks says what each task runs.
func (a *Agent) tasks(s *step, src source, l *binding.Layout, environments [][]string) []*supervisorv1.TaskPlan {
	order := s.record.GetOrder()
	var all []*supervisorv1.TaskPlan
	for i, rank := range order.GetSteps()[0].GetRanks() {
		files, options := s.record.GetFiles()[i], l.Portions[l.Part[i]].Options
		task := &supervisorv1.TaskPlan{
			Rank: rank, Args: l.Args[i],
			StdinPath: a.paths.stdin(order, src, rank), StdoutPath: files.GetStdoutPath(), StderrPath: files.GetStderrPath(),
			Append: appendsOutput(order, src), Lines: l.Lines[i],
			Unbuffered: !hasTerminal(src, rank) && slices.Contains(environments[i], "SLURM_UNBUFFEREDIO=1"), // srun sets it
		}
		for _, variable := range environments[i] {
			if utf8.ValidString(variable) {
				task.Env = append(task.Env, variable)
			} else {
				task.RawEnv = append(task.RawEnv, []byte(variable))
			}
		}
		if a.cfg.BindCPUs {
			task.CpuMask = l.Masks[i]
		}
		if hasTerminal(src, rank) {
			task.Terminal = &supervisorv1.Terminal{Rows: src.options.GetPtyRows(), Columns: src.options.GetPtyColumns()}
			task.Env = append(task.Env, environ.Terminal(src.options.GetPtyRows(), src.options.GetPtyColumns())...)
		}
		// The cluster's prolog comes first and its epilog last: what the user's does is within.
		task.Prologs = present(a.control.settings.GetTaskProlog(), options.GetTaskProlog())
		task.Epilogs = present(options.GetTaskEpilog(), a.control.settings.GetTaskEpilog())
		all = append(all, task)
	}
	return all
}

// present are the texts that are not empty.
func present(texts ...string) []string {
	return slices.DeleteFunc(texts, func(text string) bool { return text == "" })
}

// hasTerminal reports whether a task has a terminal: rank 0 of a step that asks for one.
func hasTerminal(src source, rank uint32) bool {
	return src.options.GetPty() && rank == 0 && !src.batch
}

// newVersion is the version of the supervisors' protocol in which they learned what only some plans ask for.
const newVersion = 2

// recoveryVersion is the version in which they learned to add arguments at the start.
const recoveryVersion = 3

// containerVersion is the first version of supervisor that runs tasks in containers.
const containerVersion = 6

// needs is the version of supervisor that a plan needs, and what for.
func needs(plan *supervisorv1.StepPlan) (version uint32, what string) {
	if len(plan.GetContainers()) > 0 {
		return containerVersion, "containers"
	}
	if plan.GetPrivateDevice() != nil {
		return imexVersion, "IMEX channels"
	}
	var features []string
	add := func(has bool, feature string) {
		if has && !slices.Contains(features, feature) {
			features = append(features, feature)
		}
	}
	add(len(plan.GetWarnings()) > 0, "signals before the time limit")
	for _, t := range plan.GetTasks() {
		add(t.GetTerminal() != nil, "terminals")
		add(len(t.GetPrologs())+len(t.GetEpilogs()) > 0, "programs around tasks")
	}
	if len(features) == 0 {
		return 1, ""
	}
	return newVersion, strings.Join(features, " and ")
}

// Numbers of warnings.
const (
	jobsWarning  = 1
	stepsWarning = 2
	// noticesWarning is the job's, because the attempt is about to be ended.
	noticesWarning = 3
)

// timing is the time limit of a step from its own start, 0 if it has none, and the signals before it: the job's counts to the end of the job,
// the step's to the end of the step. a.mu is held.
func (a *Agent) timing(s *step) (limit time.Duration, warnings []*supervisorv1.Warning) {
	order := s.record.GetOrder()
	spec, batch := order.GetSteps()[0].GetStep().GetSpec(), s.id == environ.BatchStep
	job, at := a.jobsRest(s), a.attempts[s.key]
	// The job is warned once. A step that it begins afterwards is there to save what is left.
	later := s.startNS == 0 && at != nil && at.record.GetStartBootNs() != 0
	warn := func(number uint32, w *apiv1.WarnSignal, of time.Duration) {
		if w == nil || of == 0 || number == jobsWarning && !s.getsJobsSignal() {
			return
		}
		after := max(of-time.Duration(w.GetLeadS())*time.Second, time.Millisecond)
		warning := s.newWarning(number, w, after)
		warning.Passed = later && number == jobsWarning && after == time.Millisecond
		warnings = append(warnings, warning)
	}
	limit = job
	if own := spec.GetTimeLimitS(); own != 0 && own != environ.Unlimited {
		if d := time.Duration(own) * time.Second; limit == 0 || d < limit {
			limit = d
		}
	}
	warn(jobsWarning, order.GetJob().GetSpec().GetWarnSignal(), job)
	if !batch {
		warn(stepsWarning, spec.GetWarnSignal(), limit)
	}
	if w := at.noticeWarning(s); w != nil {
		warnings = append(warnings, w)
	} else if later && at.notices.signalAt != 0 && at.notices.signalAt <= a.boot() && order.GetJob().GetSpec().GetWarnSignal() != nil {
		warnings = append(warnings, &supervisorv1.Warning{Number: noticesWarning, Passed: true})
	}
	return limit, warnings
}

// jobsRest is what is left of the attempt's time limit at the start of a step; 0 if it has none. a.mu is held.
func (a *Agent) jobsRest(s *step) time.Duration {
	if s.limitS == 0 || s.limitS == environ.Unlimited {
		return 0
	}
	limit := time.Duration(s.limitS) * time.Second
	at := a.attempts[s.key]
	if at == nil || at.record.GetStartBootNs() == 0 {
		return limit
	}
	from := s.startNS
	if from == 0 {
		from = int64(a.boot())
	}
	ran := time.Duration(from-at.record.GetStartBootNs()) - suspension.Before(s.record.GetOrder().GetSuspension())
	return max(limit-max(ran, 0), time.Millisecond)
}
