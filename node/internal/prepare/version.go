package prepare

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// newVersion is the version of the supervisors' protocol in which they learned what only some plans ask for.
const newVersion = 2

// recoveryVersion is the version in which they learned to add arguments at the start.
const recoveryVersion = 3

// imexVersion is the version of the supervisor protocol that has StepPlan.private_device.
const imexVersion = 5

// containerVersion is the first version of supervisor that runs tasks in containers.
const containerVersion = 6

// NeededVersion is the version of supervisor that the plan for an order needs, and what for.
func NeededVersion(plan *supervisorv1.StepPlan, order *nodev1.DesiredAttempt) (version uint32, what string) {
	if len(plan.GetContainers()) > 0 {
		return containerVersion, "containers"
	}
	if plan.GetPrivateDevice() != nil {
		return imexVersion, "IMEX channels"
	}
	if len(order.GetJob().GetSpec().GetCheckpoint().GetResumeArgs()) > 0 && workorder.IsJobsProgram(order, workorder.StepID(order)) {
		return recoveryVersion, "arguments to resume with"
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
