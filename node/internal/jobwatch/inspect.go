package jobwatch

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/stacks"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// inspections has the number of the last inspected hang of each attempt, and what NCCL has answered.
// The zero value is ready for use.
type inspections struct {
	mu   sync.Mutex
	last map[string]uint32
	lags map[string]*lagFinder
}

// begin reports whether a hang has not been inspected yet, and remembers it.
func (i *inspections) begin(name string, hang uint32) (lags *lagFinder, isNew bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if hang == 0 || hang == i.last[name] {
		return nil, false
	}
	if i.last == nil {
		i.last, i.lags = map[string]uint32{}, map[string]*lagFinder{}
	}
	i.last[name], i.lags[name] = hang, cmp.Or(i.lags[name], &lagFinder{})
	return i.lags[name], true
}

// inspectHang reports the ranks' progress and stacks, if the order asks for that anew.
func (w *Watcher) inspectHang(ctx context.Context, at hook.Attempt) {
	lags, isNew := w.inspections.begin(at.Name, at.Order.GetInspectsHang())
	if !isNew {
		return
	}
	w.cfg.Spawn(func() {
		part := w.progress.DescribeRanks(at.Name)
		part.Number, part.NoStacksMessage = at.Order.GetInspectsHang(), "the job's user is unknown"
		var measuring sync.WaitGroup // Each part may take most of the time that the controllers wait.
		measuring.Go(func() { part.Work = w.describeWork(ctx, at) })
		all, _ := w.cfg.Usage(at.Job, nil)
		looksHung := !at.Order.GetWatch().GetMayBeSound() || w.gauges.find(at.Name).standsStill()
		if looksHung {
			measuring.Go(func() { part.Lag = lags.find(ctx, at.Order, all) })
		}
		isScript := func(t *nodev1.TaskUsage) bool { return t.StepId == environ.BatchStep }
		tasks := slices.DeleteFunc(slices.Clone(all), isScript)
		if len(tasks) == 0 {
			tasks = all
		}
		if user, err := w.cfg.UserOf(at.Order.GetJob().GetOwner()); err == nil {
			part.Stacks, part.NoStacksMessage = stacks.Collect(ctx, stacks.Request{
				Tasks: tasks, Steps: w.cfg.Steps(at.Job, nil), User: user,
				Program: at.Settings.GetStackProgram(), SkipsFlightRecorder: !looksHung,
			})
		}
		measuring.Wait()
		w.report(ctx, at.Order, &logv1.TaskReport{Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	})
}

func (w *Watcher) forgetInspections(at hook.Attempt) {
	w.inspections.mu.Lock()
	defer w.inspections.mu.Unlock()
	delete(w.inspections.last, at.Name)
	delete(w.inspections.lags, at.Name)
}
