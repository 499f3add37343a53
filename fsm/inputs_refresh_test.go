package fsm

import (
	"fmt"
	"maps"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// pipeline is a producer that has completed once, and a consumer of its outputs that has not started.
type pipeline struct {
	*rig
	producer, consumer uint32
}

func newPipeline(t *testing.T, featureLevel uint32) pipeline {
	p := pipeline{rig: newRig(t)}
	p.bootAt(featureLevel)
	p.join("n1", 8, 4)
	spec := batchSpec()
	spec.Requeue = true
	p.producer = p.submit(alice, spec)
	spec = batchSpec()
	spec.Requeue = true
	spec.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: p.producer}}
	p.consumer = p.submit(alice, spec)
	p.runToEnd(p.producer, `{"model":1}`, 0)
	return p
}

func (p pipeline) runToEnd(job uint32, outputs string, exitCode uint32) {
	p.t.Helper()
	fence := p.start(job, p.placement(1, 0, 1))
	p.publish(job, 0, outputs)
	p.end(job, fence, exitCode)
	p.report(1, job, fence, &logv1.AttemptReaped{})
	p.check()
}

func (p pipeline) mustRequeue(job uint32) {
	p.t.Helper()
	if reason := p.requeue(job, 0); reason != "" {
		p.t.Fatalf("requeue job %d: %s", job, reason)
	}
	p.check()
}

// expectInput checks that the consumer has exactly these outputs of one job; "" for none.
func (p pipeline) expectInput(from uint32, outputs string) {
	p.t.Helper()
	want := map[string]string{}
	if outputs != "" {
		want[fmt.Sprint(from)] = outputs
	}
	if got := p.inputs(p.consumer); !maps.Equal(got, want) {
		p.t.Errorf("the consumer has %v, want %v", got, want)
	}
}

func TestPendingJobGetsTheOutputsOfItsDependencysNewestSuccess(t *testing.T) {
	for _, c := range []struct {
		name, published, want string
		level, exitCode       uint32
	}{
		{name: "new values", published: `{"model":2}`, want: `{"model":2}`, level: level.FreshInputs},
		{name: "same values", published: `{"model":1}`, want: `{"model":1}`, level: level.FreshInputs},
		{name: "no values", published: `{}`, level: level.FreshInputs},
		{name: "failure", published: `{"model":2}`, want: `{"model":1}`, level: level.FreshInputs, exitCode: 1},
		{name: "released level", published: `{"model":2}`, want: `{"model":1}`, level: level.FreshInputs - 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPipeline(t, c.level)
			p.mustRequeue(p.producer)
			p.runToEnd(p.producer, c.published, c.exitCode)
			p.expectInput(p.producer, c.want)
		})
	}
}

func TestFinishedJobGetsNewOutputsOnlyWhenRequeued(t *testing.T) {
	for published, want := range map[string]string{`{"model":2}`: `{"model":2}`, `{}`: ""} {
		p := newPipeline(t, level.FreshInputs)
		p.runToEnd(p.consumer, `{}`, 0)
		p.mustRequeue(p.producer)
		p.runToEnd(p.producer, published, 0)
		p.expectInput(p.producer, `{"model":1}`)
		p.mustRequeue(p.consumer)
		p.expectInput(p.producer, want)
	}
}

func TestRestartingJobKeepsItsInputs(t *testing.T) {
	p := newPipeline(t, level.FreshInputs)
	p.requeueAndCleanUp(p.consumer, p.start(p.consumer, p.placement(1, 0, 1)), 1)
	p.mustRequeue(p.producer)
	p.runToEnd(p.producer, `{"model":2}`, 0)
	p.expectInput(p.producer, `{"model":1}`)
}

func TestChangedDependencyReplacesTheInputs(t *testing.T) {
	p := newPipeline(t, level.FreshInputs)
	other := p.submit(alice, batchSpec())
	p.runToEnd(other, `{"model":"other"}`, 0)
	dependOn := func(dependencies ...*apiv1.Dependency) {
		change := &apiv1.UpdateJobRequest_Dependency{Dependency: &apiv1.DependencyChange{Dependencies: dependencies}}
		p.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{p.consumer}, Change: change}})
		p.check()
	}
	dependOn(&apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: other})
	p.expectInput(other, `{"model":"other"}`)
	dependOn()
	p.expectInput(other, "")
}

func TestRequeueLooksUpTheDependenciesOfAFinishedJob(t *testing.T) {
	p := newPipeline(t, level.FreshInputs)
	p.runToEnd(p.consumer, `{}`, 0)
	dependents := depend.RequeuedDependents(&p.m.s.View, p.consumer)
	if len(dependents) != 1 || dependents[0].Conditions[0].Job != p.producer {
		t.Errorf("the requeue would look up %v in the history, want job %d", dependents, p.producer)
	}
}
