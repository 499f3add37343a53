package timing

import (
	"cmp"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
)

// Step is a step at one moment. Its times are on the boot-time clock, and 0 for what has not happened.
type Step struct {
	// Order is that of the step's record.
	Order *nodev1.DesiredAttempt
	// ChangedSpec is the job's specification if its policy for signals is no longer that of Order; else nil.
	ChangedSpec *apiv1.JobSpec
	// LimitS is the attempt's time limit in seconds.
	LimitS                   uint32
	Now, Start, AttemptStart time.Duration
	// NoticeSignalAt is when the job's --signal is due because of a notice.
	NoticeSignalAt time.Duration
	// Suspended is for how long the step was stopped in suspensions that are over.
	Suspended time.Duration
}

func (s Step) isScript() bool { return workorder.StepID(s.Order) == environ.BatchStep }

// Numbers of warnings.
const (
	jobsWarning  = 1
	stepsWarning = 2
	// NoticeWarning is the job's, because the attempt is about to be ended.
	NoticeWarning = 3
)

// Limit is the time limit of a step from its own start, 0 if it has none, and the signals before it: the job's counts to the end of the job,
// the step's to the end of the step.
func (s Step) Limit() (limit time.Duration, warnings []*supervisorv1.Warning) {
	order := s.Order
	spec, batch := order.GetSteps()[0].GetStep().GetSpec(), s.isScript()
	job := s.jobsRest()
	// The job is warned once. A step that it begins afterwards is there to save what is left.
	later := s.Start == 0 && s.AttemptStart != 0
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
	if w := s.WarningOfNotice(); w != nil {
		warnings = append(warnings, w)
	} else if later && s.NoticeSignalAt != 0 && s.NoticeSignalAt <= s.Now && order.GetJob().GetSpec().GetWarnSignal() != nil {
		warnings = append(warnings, &supervisorv1.Warning{Number: NoticeWarning, Passed: true})
	}
	return limit, warnings
}

// jobsRest is what is left of the attempt's time limit at the start of a step; 0 if it has none.
func (s Step) jobsRest() time.Duration {
	if s.LimitS == 0 || s.LimitS == environ.Unlimited {
		return 0
	}
	limit := time.Duration(s.LimitS) * time.Second
	if s.AttemptStart == 0 {
		return limit
	}
	ran := cmp.Or(s.Start, s.Now) - s.AttemptStart - suspension.Before(s.Order.GetSuspension())
	return max(limit-max(ran, 0), time.Millisecond)
}

// WarningOfNotice is the signal because of a notice, as a warning of the supervisor; nil if there is none for the step.
func (s Step) WarningOfNotice() *supervisorv1.Warning {
	w := s.Order.GetJob().GetSpec().GetWarnSignal()
	if s.NoticeSignalAt == 0 || s.Start == 0 || w == nil || !s.getsJobsSignal() {
		return nil
	}
	after := max(s.NoticeSignalAt-s.Start-s.Suspended, time.Millisecond)
	return s.newWarning(NoticeWarning, w, after)
}

// getsJobsSignal reports whether the job's --signal concerns a step.
func (s Step) getsJobsSignal() bool {
	spec, isScript := s.Order.GetJob().GetSpec(), s.isScript()
	if spec.GetWarnSignal().GetBatchOnly() || workorder.IsSparedNotices(s.Order) {
		return isScript
	}
	// A supervisor keeps a warning that it was given, so after a change of the policy it gets one without a signal.
	return !isScript || s.signalsPrograms() || s.ChangedSpec != nil
}

// signalsPrograms reports whether the job's --signal is for the programs of its script.
func (s Step) signalsPrograms() bool {
	return policy.Acts(cmp.Or(s.ChangedSpec, s.Order.GetJob().GetSpec()), policy.Notice)
}

// newWarning translates a --signal for the step's supervisor.
func (s Step) newWarning(number uint32, w *apiv1.WarnSignal, after time.Duration) *supervisorv1.Warning {
	warning := &supervisorv1.Warning{Number: number, AfterMs: uint64(after.Milliseconds())}
	if !s.isScript() || w.GetBatchOnly() {
		warning.Signal, warning.Tree = w.GetSignal(), !w.GetBatchOnly()
	} else if s.signalsPrograms() {
		warning.ScriptSignal = w.GetSignal()
	}
	return warning
}

// ChangesWith reports whether the job's latest policy changes who gets its --signal. The caller then sets ChangedSpec.
func (s Step) ChangesWith(latest *apiv1.JobSpec) bool {
	return s.isScript() && latest.GetWarnSignal() != nil && policy.Acts(latest, policy.Notice) != s.signalsPrograms()
}
