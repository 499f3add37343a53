package watch

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/watch/stacks"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// inspections has the number of the last inspected hang of each attempt, and its probes.
// The zero value is ready for use.
type inspections struct {
	mu     sync.Mutex
	last   map[string]uint32
	probed map[string]*probes
}

// begin reports whether a hang has not been inspected yet, and remembers it.
func (i *inspections) begin(name string, hang uint32) (probed *probes, isNew bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if hang == 0 || hang == i.last[name] {
		return nil, false
	}
	if i.last == nil {
		i.last, i.probed = map[string]uint32{}, map[string]*probes{}
	}
	i.last[name], i.probed[name] = hang, cmp.Or(i.probed[name], &probes{})
	return i.probed[name], true
}

// inspectHang reports the ranks' progress and stacks, if the order asks for that anew.
func (w *Watcher) inspectHang(ctx context.Context, at hook.Attempt) {
	probed, isNew := w.inspections.begin(at.Name, at.Order.GetInspectsHang())
	if !isNew {
		return
	}
	w.cfg.Spawn(func() {
		part := w.progress.DescribeRanks(at.Name)
		part.Number, part.NoStacksMessage = at.Order.GetInspectsHang(), "the job's user is unknown"
		var measuring sync.WaitGroup // Each part may take most of the time that the controllers wait.
		measuring.Go(func() { part.Work = w.describeWork(ctx, at, part.Work, part.LastTime) })
		if mayProbe(at.Order) {
			w.probe(ctx, at, probed, part)
		} else {
			part.NoStacksMessage = "the job is only observed, so Muster leaves its processes alone"
		}
		measuring.Wait()
		w.report(ctx, at.Order, &logv1.TaskReport{Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	})
}

// mayProbe reports whether an attempt's processes may be asked for their stacks and collectives. Those of a job that is
// only observed may not, unless it has a timeout of its own that would have them asked anyway.
func mayProbe(order *nodev1.DesiredAttempt) bool {
	spec := order.GetJob().GetSpec()
	return !policy.Observes(spec) || policy.Acts(spec, policy.Timeout)
}

// probe adds the stacks to the answer of an inspection, and NCCL's lag if the job is known to hang.
func (w *Watcher) probe(ctx context.Context, at hook.Attempt, probed *probes, part *logv1.HangInspected) {
	var measuring sync.WaitGroup
	all, _ := w.cfg.Usage(at.Job, nil)
	watch := at.Order.GetWatch()
	isHung := !watch.GetMayBeSound()
	isProbed := isHung || w.hasStoodStill(at, part.LastTime) && probed.begin(watch.GetLastSignTime().AsTime(), time.Now())
	if isHung {
		measuring.Go(func() { part.Lag = findLag(ctx, at.Order, all, w.gauges.find(at.Name)) })
	}
	isScript := func(t *nodev1.TaskUsage) bool { return t.StepId == environ.BatchStep }
	tasks := slices.DeleteFunc(slices.Clone(all), isScript)
	if len(tasks) == 0 {
		tasks = all
	}
	if user, err := w.cfg.UserOf(at.Order.GetJob().GetOwner()); err == nil {
		part.Stacks, part.NoStacksMessage = stacks.Collect(ctx, stacks.Request{
			Tasks: tasks, Steps: w.cfg.Steps(at.Job, nil), User: user,
			Program: at.Settings.GetStackProgram(), SkipsFlightRecorder: !isProbed,
		})
	}
	measuring.Wait()
}

func (w *Watcher) forgetInspections(at hook.Attempt) {
	w.inspections.mu.Lock()
	defer w.inspections.mu.Unlock()
	delete(w.inspections.last, at.Name)
	delete(w.inspections.probed, at.Name)
}
