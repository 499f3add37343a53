package node

import (
	"cmp"
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"

	"github.com/muster-hpc/muster/node/environ"
)

// As in Slurm, a signal for a job's steps leaves its batch script alone. If the job's policy acts on a notice, the
// programs that the script runs without srun get the signal too, if they handle it.

// getsJobsSignal reports whether the job's --signal concerns a step. a.mu is held.
func (s *step) getsJobsSignal() bool {
	spec, isScript := s.record.GetOrder().GetJob().GetSpec(), s.id == environ.BatchStep
	if spec.GetWarnSignal().GetBatchOnly() {
		return isScript
	}
	// A supervisor keeps a warning that it was given, so after a change of the policy it gets one without a signal.
	return !isScript || s.signalsPrograms() || s.changedSpec != nil
}

// signalsPrograms reports whether the job's --signal is for the programs of its script. a.mu is held.
func (s *step) signalsPrograms() bool {
	return policy.Acts(cmp.Or(s.changedSpec, s.record.GetOrder().GetJob().GetSpec()), policy.Notice)
}

// followPolicy tells a script's supervisor if the job's latest policy changes who gets its --signal. a.mu is held.
func (s *step) followPolicy(latest *apiv1.JobSpec) {
	isConcerned := s.id == environ.BatchStep && latest.GetWarnSignal() != nil && s.record != nil
	if isConcerned && policy.Acts(latest, policy.Notice) != s.signalsPrograms() {
		s.changedSpec, s.newLimit = latest, true
		s.kick.Notify()
	}
}

// newWarning translates a --signal for the step's supervisor.
func (s *step) newWarning(number uint32, w *apiv1.WarnSignal, after time.Duration) *supervisorv1.Warning {
	warning := &supervisorv1.Warning{Number: number, AfterMs: uint64(after.Milliseconds())}
	if s.id != environ.BatchStep || w.GetBatchOnly() {
		warning.Signal, warning.Tree = w.GetSignal(), !w.GetBatchOnly()
	} else if s.signalsPrograms() {
		warning.ScriptSignal = w.GetSignal()
	}
	return warning
}

// isForScriptsPrograms reports whether a signal of scancel also reaches the programs of a job's batch script.
func isForScriptsPrograms(order *apiv1.SignalOrder, job *apiv1.JobSpec) bool {
	return order.Step == nil && order.GetSignal() != 0 && policy.Acts(job, policy.Notice)
}

// newSignal translates a signal of scancel for the step's supervisor.
func (s *step) newSignal(order *apiv1.SignalOrder) *supervisorv1.Signal {
	if !meant(order, s.id) {
		return &supervisorv1.Signal{Ordinal: order.GetOrdinal(), ScriptSignal: order.GetSignal()}
	}
	return &supervisorv1.Signal{
		Ordinal: order.GetOrdinal(), Signal: order.GetSignal(), Tree: !order.GetBatchOnly(),
		SparesNone: order.GetFull() && s.id == environ.BatchStep, VictimRank: order.VictimRank,
	}
}

// recoveryVariables are the variables that the actions of a job's policy and the site's settings need.
// The user's and the site's values win.
func recoveryVariables(order *nodev1.DesiredAttempt, settings *apiv1.Settings) (variables []string) {
	spec := order.GetJob().GetSpec()
	if policy.Acts(spec, policy.Crash) {
		variables = append(variables, "PYTHONUNBUFFERED=1")
	}
	if policy.Acts(spec, policy.Notice) {
		// The supervisor spares torchrun, but the job's own script may pass a signal on to it. 30 s is torchrun's default.
		saveS := max(settings.GetPreemptGraceS(), spec.GetWarnSignal().GetLeadS(), 30) + order.GetKillGraceS()
		variables = append(variables, fmt.Sprint("TORCH_ELASTIC_SHUTDOWN_TIMEOUT=", saveS))
	}
	if crashEndsStep(spec, settings) || settings.GetKillOnBadExit() {
		variables = append(variables, "SLURM_KILL_BAD_EXIT=1")
	}
	return variables
}
