package personal

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// An obstacle is reported once it has lasted for reportAfter, and again after each reportEvery.
const reportAfter, reportEvery = 15 * time.Second, time.Minute

// idleReporter explains in the allocation's output why nothing happens. It has a clock of its own, because the call
// that would find the cause may hang too.
type idleReporter struct {
	mu       sync.Mutex
	obstacle string
	due      time.Time
}

// set names what is in the way; "" means nothing. Another obstacle does not put the report off.
func (r *idleReporter) set(now time.Time, obstacle string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.obstacle == "" {
		r.due = now.Add(reportAfter)
	}
	r.obstacle = obstacle
}

func (r *idleReporter) takeDue(now time.Time) (obstacle string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Before(r.due) {
		return ""
	}
	r.due = now.Add(reportEvery)
	return r.obstacle
}

// startReporter returns one that runs until ctx ends.
func startReporter(ctx context.Context) *idleReporter {
	r := &idleReporter{}
	go func() { // Nothing waits for it, because the output file may hang.
		for wake.Sleep(ctx, time.Second) {
			if obstacle := r.takeDue(time.Now()); obstacle != "" {
				say("%s", obstacle)
			}
		}
	}()
	return r
}

// watchStorage writes to the run directory, because controllers that cannot record a job's end may still answer.
func (d runDir) watchStorage(ctx context.Context) {
	const consequence = "; until that is mended, no job or step starts or ends"
	reporter := startReporter(ctx)
	for wake.Sleep(ctx, 2*reportAfter) {
		reporter.set(time.Now(), "the storage of "+string(d)+" hangs"+consequence)
		obstacle := ""
		if err := atomicfile.WriteDurable(d.path("storage-probe"), []byte("\n"), 0o600); err != nil {
			obstacle = "the run directory cannot be written: " + err.Error() + consequence
		}
		reporter.set(time.Now(), obstacle)
	}
}
