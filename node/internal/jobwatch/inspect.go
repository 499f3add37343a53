package jobwatch

import (
	"context"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/stacks"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// inspections has the number of the last inspected hang of each attempt. The zero value is ready for use.
type inspections struct {
	mu   sync.Mutex
	last map[string]uint32
}

// begin reports whether a hang has not been inspected yet, and remembers it.
func (i *inspections) begin(name string, hang uint32) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if hang == 0 || hang == i.last[name] {
		return false
	}
	if i.last == nil {
		i.last = map[string]uint32{}
	}
	i.last[name] = hang
	return true
}

// inspectHang reports the ranks' progress and stacks, if the order asks for that anew.
func (w *Watcher) inspectHang(ctx context.Context, at hook.Attempt) {
	if !w.inspections.begin(at.Name, at.Order.GetInspectsHang()) {
		return
	}
	w.cfg.Spawn(func() {
		part := w.progress.DescribeRanks(at.Name)
		part.Number, part.NoStacksMessage = at.Order.GetInspectsHang(), "the job's user is unknown"
		var measuring sync.WaitGroup // Both parts may take most of the time that the controllers wait.
		measuring.Go(func() { part.Work = w.describeWork(ctx, at) })
		tasks, _ := w.cfg.Usage(at.Job, nil)
		isScript := func(t *nodev1.TaskUsage) bool { return t.StepId == environ.BatchStep }
		if others := slices.DeleteFunc(slices.Clone(tasks), isScript); len(others) > 0 {
			tasks = others
		}
		if user, err := w.cfg.UserOf(at.Order.GetJob().GetOwner()); err == nil {
			request := stacks.Request{Tasks: tasks, User: user, Program: at.Settings.GetStackProgram()}
			request.SkipsFlightRecorder = at.Order.GetWatch().GetMayBeSound() && !w.gauges.find(at.Name).standsStill()
			part.Stacks, part.NoStacksMessage = stacks.Collect(ctx, request)
		}
		measuring.Wait()
		w.report(ctx, at.Order, &logv1.TaskReport{Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	})
}

func (w *Watcher) forgetInspections(at hook.Attempt) {
	w.inspections.mu.Lock()
	defer w.inspections.mu.Unlock()
	delete(w.inspections.last, at.Name)
}
