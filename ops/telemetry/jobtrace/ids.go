package jobtrace

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// Bounds on the size of a trace; see docs/operator/monitoring.md. Tracing backends refuse or truncate traces of many thousand spans.
const (
	// MaxElements is how many elements of an array have spans, counted from the lowest index.
	MaxElements = 16
	// MaxSteps is how many steps of an attempt have spans.
	MaxSteps = 32
	// MaxNodes is how many nodes of a step record spans, in rank order.
	MaxNodes = 16
)

// BatchStep is the id of the step that runs the batch script.
const BatchStep uint32 = 4294967291

// Attempt has the span ids of one attempt of a job.
type Attempt struct {
	job    *apiv1.Job
	number uint32
	// Submit is the job's stored context; the zero value if the job has no trace.
	Submit tracecontext.Context
	// Recorded says that spans are exported for this attempt. The ids below are set only then.
	Recorded bool
	// Root is Submit for the first attempt, and the recover span for later ones.
	Root               tracecontext.Context
	Place, Launch, Run tracecontext.Context
}

// AttemptOf returns the span ids of an attempt, which need not exist yet. Numbers start at 1.
func AttemptOf(job *apiv1.Job, number uint32) Attempt {
	a := Attempt{job: job, number: number, Submit: tracecontext.Parse(job.GetTrace().GetTraceparent())}
	a.Recorded = a.Submit.IsValid() && job.Trace.Recorded && isAmongFirstElements(job)
	if !a.Recorded {
		return a
	}
	a.Root = a.Submit
	if number > 1 {
		hash := hashOf(a.Submit, "recover", job.Id, number)
		a.Root = tracecontext.Context{Trace: tracecontext.TraceID(hash[:16]), Span: tracecontext.SpanID(hash[16:24]), Flags: tracecontext.Sampled}
	}
	a.Place = ChildOf(a.Root, "place", job.Id)
	a.Launch = ChildOf(a.Place, "launch")
	a.Run = ChildOf(a.Place, "run")
	return a
}

// Trace returns the id of the trace that the attempt belongs to; false if there is none.
func (a Attempt) Trace() (tracecontext.TraceID, bool) {
	if a.Recorded {
		return a.Root.Trace, true
	}
	return a.Submit.Trace, a.Submit.IsValid()
}

func isAmongFirstElements(job *apiv1.Job) bool {
	if job.GetSpec().GetArray() == "" {
		return true
	}
	all, err := indexes.Read(job.Spec.Array)
	if err != nil {
		return false
	}
	own, err := indexes.Read(job.GetStatus().GetArrayIndexes())
	if err != nil {
		return false
	}
	firstBeyond, isLarge := all.At(MaxElements)
	return !isLarge || own.First() < firstBeyond
}

// Step has the span ids of one step.
type Step struct {
	// Recorded says that spans are exported for this step.
	Recorded bool
	// IsJobsProgram marks the batch script, or the command of a job without one. It shares the spans of its attempt.
	IsJobsProgram bool
	// Parent is the span that created the step.
	Parent tracecontext.Context
	// Launch is the context that the step's tasks get; the zero value if there is none. Unless Recorded, it is the nearest known ancestor.
	Launch tracecontext.Context
}

// StepOf returns the span ids of a step of the attempt.
func (a Attempt) StepOf(step *apiv1.Step) Step {
	inherited := a.Submit
	if a.Recorded {
		inherited = a.Launch
	}
	isCommand := step.GetId() == 0 && a.job.GetSpec().GetKind() == apiv1.JobKind_JOB_KIND_RUN
	if step.GetId() == BatchStep || isCommand {
		return Step{Recorded: a.Recorded, IsJobsProgram: true, Parent: a.Place, Launch: inherited}
	}
	parent := tracecontext.Parse(step.GetTrace().GetTraceparent())
	if !parent.IsValid() {
		parent = inherited
	}
	if !a.Recorded || !parent.IsSampled() || step.GetId() >= MaxSteps {
		return Step{Parent: parent, Launch: parent}
	}
	return Step{Recorded: true, Parent: parent, Launch: ChildOf(parent, "step", a.job.Id, a.number, step.GetId())}
}

// ChildOf derives the id of a span from its parent, its name, and numbers that tell it from siblings of that name.
func ChildOf(parent tracecontext.Context, name string, numbers ...uint32) tracecontext.Context {
	hash := hashOf(parent, name, numbers...)
	parent.Span = tracecontext.SpanID(hash[:8])
	return parent
}

// hashOf must not change: controllers and agents of different versions derive the same ids.
func hashOf(parent tracecontext.Context, name string, numbers ...uint32) [sha256.Size]byte {
	input := slices.Concat(parent.Trace[:], parent.Span[:], []byte(name))
	for _, number := range numbers {
		input = binary.BigEndian.AppendUint32(input, number)
	}
	return sha256.Sum256(input)
}
