package watch

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/watch/progress"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// Heartbeat counts a heartbeat of a running attempt, which the process pid has sent. It does not block.
func (w *Watcher) Heartbeat(at hook.Attempt, pid int, request *nodev1.HeartbeatRequest) {
	if watch := w.trainers.find(at.Name); watch != nil {
		watch.NoteCaller(pid)
	}
	w.progress.Tend(w.describeProgress(at))
	w.progress.HearDetails(at.Name, request)
	w.progress.HearTraining(at.Name, request.GetStep())
	w.progress.HearLoss(at.Name, request.Step, request.Loss)
	w.progress.Hear(at.Name, request.Rank, request.GetStep())
	if follower := w.findFollower(at.Name); follower != nil {
		follower.Hear(trainlog.Beat{Step: request.Step, Total: request.TotalSteps, Loss: request.Loss, Time: clustertime.Now()})
	}
}

func (w *Watcher) tendProgress(at hook.Attempt) {
	if at.Order.GetJob().GetSpec().GetRecovery().GetHang() == nil || !at.IsStarted && at.Order.GetWatch() == nil {
		return
	}
	p := w.describeProgress(at)
	p.Steps = map[uint32]time.Time{}
	for _, record := range at.Steps {
		for _, want := range record.GetOrder().GetSteps() {
			if step := want.GetStep(); step.GetId() != environ.BatchStep {
				p.Steps[step.GetId()] = step.GetCreateTime().AsTime()
			}
		}
	}
	w.progress.Tend(p)
}

func (w *Watcher) noteStepEnd(step hook.Step) { w.progress.EndStep(step.Attempt.Name, step.ID) }

// reportTraining puts what a step has trained into the journal, ahead of the step's end.
func (w *Watcher) reportTraining(ctx context.Context, step hook.Step) {
	if step.IsJudged() {
		w.progress.Flush(ctx, step.Attempt.Name)
	}
}

// reportLastLosses tells of an ended attempt's last minute, in which a spike often precedes the failure.
func (w *Watcher) reportLastLosses(ctx context.Context, at hook.Attempt) {
	if losses := w.progress.TakeLastLosses(at.Name); losses != nil {
		w.report(ctx, at.Order, &logv1.TaskReport{Event: &logv1.TaskReport_LastLosses{LastLosses: losses}})
	}
}

func (w *Watcher) forgetProgress(at hook.Attempt) {
	w.progress.Forget(at.Name)
	w.gauges.forget(at.Name)
}

// describeProgress returns an attempt as package progress sees it.
func (w *Watcher) describeProgress(at hook.Attempt) progress.Attempt {
	order := at.Order
	p := progress.Attempt{Name: at.Name, Job: at.Job, Fence: at.Fence, Told: order.GetProgress(), Memory: at.Progress}
	p.Rules.Order = order.GetWatch()
	hang := order.GetJob().GetSpec().GetRecovery().GetHang()
	if !judgesHangs(order) || !at.IsStarted {
		p.Rules.IsTimedElsewhere = hang != nil && (hang.TimeoutS > 0 || !hang.NeedsTwoSignals)
		return p
	}
	// A chosen pattern shows the progress of all nodes here, at once.
	readsOutput := hang.GetProgressPattern() != "" && hang.GetProgressPattern() != "none"
	p.Rules = progress.Rules{
		Hang:      hang,
		Order:     order.GetWatch(),
		Several:   environ.CountNodes(order.GetNodeList()) > 1 && !readsOutput,
		Suspended: suspension.Holds(order.GetSuspension()),
	}
	p.IsSaving = func() bool { return notice.InGrace(order.GetNotice(), clustertime.Now()) }
	if path := w.progressFile(order); path != "" {
		p.Modified = func() (time.Time, error) { return w.readModified(order, path) }
	}
	return p
}

// readModified returns when the file that a job sees at a path was last changed.
func (w *Watcher) readModified(order *nodev1.DesiredAttempt, path string) (time.Time, error) {
	user, err := w.cfg.UserOf(order.GetJob().GetOwner())
	if err != nil {
		return time.Time{}, err
	}
	root, rest, err := w.cfg.FindPrivate(order, path)
	if err != nil {
		return time.Time{}, err
	}
	if root != "" {
		return rights.ModifiedIn(root, rest)
	}
	return user.Modified(path)
}
