package fsm

import (
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/blame"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/power"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/parts/reports"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/parts/services"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/parts/updates"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// parts are the subjects of the state machine. Each may call those before it, and README.md says what each owns.
type parts struct {
	store    *store.Store
	devices  *devices.Manager
	notices  *notices.Manager
	depend   *depend.Manager
	submit   *submit.Manager
	outcome  *outcome.Manager
	blame    *blame.Manager
	attempts *attempts.Manager
	failures *failures.Manager
	services *services.Manager
	progress *progress.Manager
	nodes    *nodes.Manager
	power    *power.Manager
	launch   *launch.Manager
	updates  *updates.Manager
	reports  *reports.Manager
	restore  *restore.Manager
}

func newParts(s *state.State) parts {
	p := parts{store: &store.Store{Tx: txn.Tx{State: s}}}
	p.devices = &devices.Manager{Store: p.store}
	p.notices = &notices.Manager{Store: p.store}
	p.depend = &depend.Manager{Store: p.store, Devices: p.devices}
	p.submit = &submit.Manager{Store: p.store, Depend: p.depend}
	p.outcome = &outcome.Manager{Store: p.store, Notices: p.notices}
	p.blame = &blame.Manager{Store: p.store}
	p.attempts = &attempts.Manager{Store: p.store, Devices: p.devices, Notices: p.notices, Depend: p.depend, Outcome: p.outcome, Blame: p.blame}
	p.failures = &failures.Manager{Store: p.store, Devices: p.devices, Notices: p.notices, Blame: p.blame, Attempts: p.attempts}
	p.services = &services.Manager{Store: p.store, Attempts: p.attempts, Failures: p.failures}
	p.progress = &progress.Manager{Store: p.store, Notices: p.notices, Submit: p.submit, Outcome: p.outcome, Attempts: p.attempts, Failures: p.failures}
	p.nodes = &nodes.Manager{Store: p.store, Devices: p.devices, Notices: p.notices, Blame: p.blame, Attempts: p.attempts}
	p.power = &power.Manager{Store: p.store, Devices: p.devices, Blame: p.blame, Nodes: p.nodes}
	p.launch = &launch.Manager{
		Store: p.store, Devices: p.devices, Notices: p.notices, Depend: p.depend,
		Blame: p.blame, Attempts: p.attempts, Failures: p.failures, Services: p.services, Progress: p.progress,
	}
	p.updates = &updates.Manager{
		Store: p.store, Devices: p.devices, Notices: p.notices, Depend: p.depend,
		Submit: p.submit, Attempts: p.attempts, Failures: p.failures, Services: p.services, Progress: p.progress,
	}
	p.reports = &reports.Manager{
		Store: p.store, Devices: p.devices, Notices: p.notices, Outcome: p.outcome,
		Blame: p.blame, Attempts: p.attempts, Failures: p.failures, Services: p.services, Progress: p.progress,
	}
	p.restore = &restore.Manager{
		Store: p.store, Devices: p.devices, Depend: p.depend, Outcome: p.outcome,
		Attempts: p.attempts, Progress: p.progress, Power: p.power, Launch: p.launch, Updates: p.updates,
	}

	// These are all the calls from a part to a later one.
	p.depend.Evaluations = p.submit
	p.attempts.Diagnoser = p.failures
	p.attempts.Roles = p.services
	p.nodes.Pools = p.power
	p.store.Observers = store.Observers{
		JobChanged: p.depend.JobChanged,
		NodeStored: p.nodes.QueueRepairReview,
		Nodes:      []store.NodeObserver{p.devices, p.failures, p.power, p.nodes},
	}
	return p
}

// settle works off what a command has made the parts queue, and removes its stand-ins for archived jobs. The order is part of
// what a log means: each step may add to the queues of the later ones.
func (p *parts) settle(standIns []*apiv1.Job) {
	p.failures.ReviewDiagnoses()
	p.services.Review()
	p.depend.ReleaseWaiting()
	archive.RemoveStandIns(p.store.Tx, standIns)
	p.devices.ReleaseUnusableKept()
	p.nodes.ReviewRepairs()
	p.devices.ResumeSuspended()
	p.power.ReleaseDueNodes()
	p.nodes.IssueReboots()
	p.nodes.PostponeRepairs()
	p.services.Forget()
}
