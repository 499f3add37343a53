package virtual

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has processes that stand still: because they hang, or are suspended for other jobs.

const (
	hangTimeout = 10 * time.Minute
	// urgentNodes are those of the partition whose jobs go first: so few that they often have to.
	urgentNodes = "n[1-4]"
)

// standstill is whether a supervisor's processes stand still.
type standstill struct {
	hung, suspended bool
	// since is when the suspension began, and stood how long earlier ones lasted.
	since, stood time.Duration
	// due is what came up during it.
	due []func()
}

// licences is how many units the cluster has.
const licences = 8

// contend makes some jobs urgent, and has others fill the CPUs of their nodes, spread unevenly, or need licences.
func (u *user) contend(spec *apiv1.JobSpec) {
	s := u.s
	switch {
	case s.chance(2000):
		spec.Partitions = []string{"urgent"}
		spec.Resources = &apiv1.ResourceRequest{NodesMin: 1 + s.rng.Uint32N(2), CpusPerTask: 16, GpusPerNode: 2 * s.rng.Uint32N(4), Exclusive: s.chance(1000)}
	case s.chance(1500):
		spec.Resources = &apiv1.ResourceRequest{NodesMin: 4, CpusPerTask: cpus - 8, NodeList: []string{"n1", "n2", "n3", "n4"}}
	case s.chance(500):
		spec.Resources = &apiv1.ResourceRequest{Ntasks: 3, GpusTotal: 10 + s.rng.Uint32N(8)}
	}
	if s.chance(1500) {
		spec.Resources.Licenses = []*apiv1.LicenseRequest{{Name: "x", Count: 1 + s.rng.Uint32N(licences)}}
	}
}

func (p *supervisor) works() bool { return p.running() && !p.ending && !p.suspended && !p.hung }

// ran is for how long its processes were not suspended.
func (p *supervisor) ran() time.Duration {
	if p.suspended {
		return p.since - p.startAt - p.stood
	}
	return p.m.s.now - p.startAt - p.stood
}

// afterRunning does something when they have run for so long.
func (p *supervisor) afterRunning(d time.Duration, do func()) {
	p.m.s.after(max(0, d-p.ran()), func() {
		switch {
		case p.suspended:
			p.due = append(p.due, func() { p.afterRunning(d, do) })
		case p.ran() < d:
			p.afterRunning(d, do)
		default:
			do()
		}
	})
}

// halt has a supervisor stop its processes, which may take longer than another job needs to prepare, or let them go on.
func (m *machine) halt(x *step, suspend bool) {
	x.suspend, x.suspended = suspend, false
	m.later(m.s.sometime(time.Millisecond, time.Second, time.Minute), func() {
		x.sup.suspend(x.suspend && !m.s.bugs.neverStop)
		x.suspended = x.suspend
		m.reconcile()
	})
}

func (p *supervisor) suspend(suspended bool) {
	s := p.m.s
	if !p.running() || p.ending || p.suspended == suspended {
		return
	}
	if p.suspended = suspended; suspended {
		p.since = s.now
		return
	}
	p.stood += s.now - p.since
	s.recovered.continued++
	s.checkDevices(p)
	for _, do := range p.due {
		do()
	}
	p.due = nil
}

// hang stops the work of a step for good. The agent of the first node says so after each timeout that it is there for.
func (p *supervisor) hang() {
	if p.hung = true; p.step.order.NodeIndex != 0 {
		return
	}
	p.afterRunning(p.ran()+hangTimeout, func() {
		if !p.running() {
			return
		}
		if p.m.up {
			p.m.append(&logv1.TaskReport{JobId: p.job, Fence: p.fence, Event: &logv1.TaskReport_Hung{Hung: &logv1.Hung{SilentS: uint32(hangTimeout / time.Second)}}})
			p.m.changed()
		}
		p.hang()
	})
}

// checkCause checks of an attempt that is over that it was ended as hung only if it did hang, and for another job only if it could not be suspended.
func (s *sim) checkCause(a *apiv1.Attempt) {
	spec := s.last[a.JobId].GetSpec()
	if a.Failure == apiv1.FailureClass_FAILURE_CLASS_HANG {
		plan := s.plans[spec.Name]
		mayHang := plan.hangs && a.Number == 1 || plan.defect != nil && plan.defect.hangs
		if s.recovered.hangs++; !mayHang {
			s.fail("attempt %d of job %d was ended as hung, and did not hang", a.Number, a.JobId)
		}
	}
	if a.PreemptedBy != 0 {
		if s.recovered.preempted++; spec.Resources.GpusPerNode+spec.Resources.GpusTotal == 0 {
			s.fail("job %d has no GPUs, and was ended for job %d", a.JobId, a.PreemptedBy)
		}
	}
}
