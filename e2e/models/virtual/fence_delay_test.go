package virtual

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/lease/witness"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file has the fence delay of jobs without automatic recovery. With the long lease of a virtual day, the delay is its least: as long
// as a lease and a fence window. On all other days the agents know no fence delay.

const (
	// nodeFailAfter is the silence after which the leader may take such a job for dead.
	nodeFailAfter = 2 * (leaseMs + windowMs) * time.Millisecond * 17 / 15
	// longFault outlasts that several times.
	longFault = 3 * time.Hour
)

func fenceDelay(order *nodev1.DesiredAttempt) time.Duration {
	return time.Duration(order.FenceDelayMs) * time.Millisecond
}

func selfFences(order *nodev1.DesiredAttempt) bool {
	return order.StopsItself || order.FenceDelayMs > 0
}

// watchDelayed is watch for a step with a fence delay. In the second half of the delay, a running one asks the witnesses by itself.
func (p *supervisor) watchDelayed() {
	s, share := p.m.s, fenceDelay(p.step.order)/2
	s.after(min(p.deadline, max(p.deadline-share, s.now+roundPause))-s.now, func() {
		p.watching = false
		switch {
		case p.ended || p.lost:
		case s.now < p.deadline:
			if p.started && s.now >= p.deadline-share {
				p.askAfterDeadline()
			}
			p.watch()
		case !p.started:
			p.finish(result{deadline: true})
		default:
			p.m.fencedAt = s.now
			p.m.delayedFences++
			s.trace("delayed deadline", uint64(p.job), uint64(p.fence.Attempt), uint64(p.m.idx))
			p.finish(result{deadline: true, exit: &apiv1.TaskExit{Signal: 9, EndedBySupervisor: true}})
		}
	})
}

// askAfterDeadline is one round of extension.AskAfterDeadline. It needs no agent on this machine.
func (p *supervisor) askAfterDeadline() {
	m, s := p.m, p.m.s
	if !m.hasWitnesses() {
		p.extend(s.now)
		return
	}
	round := witness.NewRound(m.list, witness.Lease{End: s.now}, s.now)
	_, _ = m.register.Extend(m.name, round.Request)
	for _, address := range m.list.Witnesses {
		w := s.machineNamed(address.Name)
		m.sendToPeer(w, func() {
			if w.isOlder || w.joinedBoot != w.boots {
				return
			}
			agreed, _ := w.register.Extend(m.name, round.Request)
			s.after(s.delay(longDelays), func() {
				deadline, extended := round.Count(&nodev1.ExtendResponse{Witness: w.name, Agreed: agreed})
				if extended && !m.cut && p.running() && s.now < p.deadline {
					m.lateExtensions++
					p.extend(deadline)
				}
			})
		})
	}
}

// hasWitnessKeeper reports whether a lease keeper answers other nodes while the agent of an idle machine is away.
func (m *machine) hasWitnessKeeper() bool {
	return m.spec.DelaysFencing && m.powered && m.register != nil
}

// fenceDelayDay is a day on which every agent but the older ones enforces fence delays.
func fenceDelayDay(seed uint64, b bugs) *sim {
	s := newSim(seed, b)
	s.dusk = shortOutageDay
	for _, m := range s.machines {
		m.spec.DelaysFencing = !m.isOlder
		m.spec.TaskAddress = cmp.Or(b.comment, m.spec.TaskAddress)
	}
	return s
}

// submitOrdinaryJob submits a job on one node that outlasts the long faults.
func (u *user) submitOrdinaryJob(number int) {
	u.send(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{{
		Name: fmt.Sprint("ordinary-", number), Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"compute"}, WorkDir: "/home", Requeue: number%2 == 0,
		Resources: &apiv1.ResourceRequest{NodesMin: 1},
	}}}, &plan{duration: 2 * longFault})
}

// onDelayedWork calls a function at some time with a machine that has a lease and runs a long step with a fence delay. It waits for one.
func (s *sim) onDelayedWork(at time.Duration, do func(*machine)) {
	s.after(at, func() {
		for _, i := range s.rng.Perm(machines) {
			m := s.machines[i]
			for _, p := range m.supervisors {
				isLong := p.running() && s.planOf(p).duration >= 2*longFault
				if isLong && fenceDelay(p.step.order) > 0 && m.up && m.leased() && !m.cut && !m.dark {
					do(m)
					return
				}
			}
		}
		if s.now < s.dusk {
			s.onDelayedWork(5*time.Minute, do)
		}
	})
}

// dayWithLongFaults has nodes that reach nothing, or only other nodes, for longer than a fence delay. Only even seeds have the usual
// faults too, because among those a leader seldom lasts for a whole delay.
func dayWithLongFaults(seed uint64, b bugs) *sim {
	s := fenceDelayDay(seed, b)
	s.faulty, s.prepareTimeoutMs = seed%2 == 0, 2*leaseMs
	for i, u := range s.users {
		s.after(time.Hour, func() { u.submitOrdinaryJob(i) })
	}
	for at := 90 * time.Minute; at < s.dusk-longFault/2; at += 90 * time.Minute {
		s.onDelayedWork(at, func(m *machine) {
			m.cut, s.everFaulty = true, true
			s.after(longFault, func() { m.cut = false })
		})
		s.onDelayedWork(at, func(m *machine) {
			m.dark, s.everFaulty = true, true
			s.after(longFault, func() { m.dark = false })
		})
	}
	return s
}

func TestOrdinaryJobsNeverOverlapAfterAFenceDelay(t *testing.T) {
	first, n := seeds(t, 2, 200)
	fences := 0
	for seed := first; seed < first+n; seed++ {
		s := dayWithLongFaults(seed, bugs{})
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		for _, m := range s.machines {
			fences += m.delayedFences
		}
	}
	if t.Logf("%d steps self-fenced after their delay", fences); n > 1 && fences < int(n)/2 {
		t.Error("that is too little to mean anything")
	}
}

// quietFenceDelayDay has long ordinary jobs, no older agents and no faults.
func quietFenceDelayDay(seed uint64) *sim {
	s := fenceDelayDay(seed, bugs{})
	s.faulty, s.prepareTimeoutMs = false, 2*leaseMs
	for _, m := range s.machines {
		m.isOlder, m.spec.DelaysFencing = false, true
	}
	for i, u := range s.users {
		s.after(time.Hour, func() { u.submitOrdinaryJob(i) })
	}
	return s
}

func TestADeadNodeStallsNoOrdinaryJob(t *testing.T) {
	s, wasChecked := quietFenceDelayDay(1), false
	s.onDelayedWork(2*time.Hour, func(m *machine) {
		s.everFaulty = true
		m.powerLoss()
		s.after(nodeFailAfter+15*time.Minute, func() {
			wasChecked = true
			for a := range s.canon.NodeAttempts(s.canon.NodeByName(m.name).Number) {
				t.Errorf("job %d still has the dead node %s: %v", a.JobId, m.name, a)
			}
		})
	})
	if err := s.run(); err != nil || !wasChecked {
		t.Errorf("after %v: %v; a node died: %t", s.now, err, wasChecked)
	}
}

func TestOutagesOfControllersAndAgentsEndNoOrdinaryJob(t *testing.T) {
	stopControllers := func(s *sim) {
		for _, c := range s.controllers {
			c.crash()
			s.after(longFault, c.boot)
		}
	}
	stopAgents := func(s *sim) {
		for _, m := range s.machines {
			m.takeAgentAway(longFault)
		}
	}
	for name, c := range map[string]struct {
		fault               func(s *sim, busy *machine)
		needsLateExtensions bool
	}{
		"all controllers": {fault: func(s *sim, _ *machine) { stopControllers(s) }},
		"all agents":      {fault: func(s *sim, _ *machine) { stopAgents(s) }},
		"all controllers and agents": {fault: func(s *sim, _ *machine) {
			stopAgents(s)
			stopControllers(s)
		}},
		"an agent and its lease keeper": {needsLateExtensions: true, fault: func(_ *sim, busy *machine) {
			busy.takeAgentAway(longFault)
			busy.watched = false
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s, struck := quietFenceDelayDay(1), (*machine)(nil)
			s.dusk = 3*time.Hour + longFault
			s.onDelayedWork(2*time.Hour, func(m *machine) {
				s.everFaulty, m.troubledAt, struck = true, s.dusk, m // Its --requeue jobs may end.
				c.fault(s, m)
			})
			if err := s.run(); err != nil || struck == nil {
				t.Fatalf("after %v: %v; a node was struck: %t", s.now, err, struck != nil)
			}
			for _, m := range s.machines {
				if m.delayedFences > 0 {
					t.Errorf("G3: an ordinary job self-fenced on node %s after %v", m.name, m.fencedAt)
				}
			}
			if c.needsLateExtensions && struck.lateExtensions == 0 {
				t.Error("no supervisor has asked the witnesses")
			}
		})
	}
}
