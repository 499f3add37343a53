package node

import (
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
)

// As in Slurm, a signal for a job's steps leaves its batch script alone. Under --auto-resume the programs that the script
// runs without srun get the signal too, if they handle it.

// getsJobsSignal reports whether the job's --signal concerns a step. a.mu is held.
func (s *step) getsJobsSignal() bool {
	spec, isScript := s.record.GetOrder().GetJob().GetSpec(), s.id == environ.BatchStep
	if spec.GetWarnSignal().GetBatchOnly() {
		return isScript
	}
	return !isScript || spec.GetRecovery().GetAutoResume()
}

// newWarning translates a --signal for the step's supervisor.
func (s *step) newWarning(number uint32, w *apiv1.WarnSignal, after time.Duration) *supervisorv1.Warning {
	warning := &supervisorv1.Warning{Number: number, AfterMs: uint64(after.Milliseconds())}
	if s.id == environ.BatchStep && !w.GetBatchOnly() {
		warning.ScriptSignal = w.GetSignal()
	} else {
		warning.Signal, warning.Tree = w.GetSignal(), !w.GetBatchOnly()
	}
	return warning
}

// isForScriptsPrograms reports whether a signal of scancel also reaches the programs of a job's batch script.
func isForScriptsPrograms(order *apiv1.SignalOrder, job *apiv1.JobSpec) bool {
	return order.Step == nil && order.GetSignal() != 0 && job.GetRecovery().GetAutoResume()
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

// recoveryVariables are the variables that an --auto-resume job gets, unless its user or the site has set them.
func recoveryVariables(order *nodev1.DesiredAttempt, settings *apiv1.Settings) []string {
	spec := order.GetJob().GetSpec()
	if !spec.GetRecovery().GetAutoResume() {
		return nil
	}
	// The supervisor spares torchrun, but the job's own script may pass a signal on to it. 30 s is torchrun's default.
	saveS := max(settings.GetPreemptGraceS(), spec.GetWarnSignal().GetLeadS(), 30) + order.GetKillGraceS()
	variables := []string{"PYTHONUNBUFFERED=1", fmt.Sprint("TORCH_ELASTIC_SHUTDOWN_TIMEOUT=", saveS)}
	if crashEndsStep(spec, settings) {
		variables = append(variables, "SLURM_KILL_BAD_EXIT=1")
	}
	return variables
}
