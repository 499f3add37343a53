package steptrace

import (
	"sync"

	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// Index has the trace ids of the jobs on the node, for the log. The zero value is ready, and safe for concurrent use.
type Index struct {
	mu    sync.Mutex
	byJob map[uint32]attemptTrace
}

type attemptTrace struct {
	attempt uint32
	id      tracecontext.TraceID
}

// Add notes the trace of an order, unless a later attempt of the job is known.
func (x *Index) Add(order *nodev1.DesiredAttempt) {
	job, attempt := order.GetJob(), order.GetFence().GetAttempt()
	id, isTraced := jobtrace.AttemptOf(job, attempt).Trace()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byJob == nil {
		x.byJob = map[uint32]attemptTrace{}
	}
	if isTraced && attempt >= x.byJob[job.GetId()].attempt {
		x.byJob[job.GetId()] = attemptTrace{attempt, id}
	}
}

// Remove forgets the trace of a job.
func (x *Index) Remove(job uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.byJob, job)
}

// Find returns the trace id of a job.
func (x *Index) Find(job uint32) (tracecontext.TraceID, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	trace, found := x.byJob[job]
	return trace.id, found
}
