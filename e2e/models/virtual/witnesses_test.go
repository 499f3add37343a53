package virtual

import (
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/lease/witness"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects the real rules of the witnesses (package witness) and the leader's real questions (control.Manual) to the
// modelled network.

const (
	// witnessTimeout is the leader's, and roundPause the time after which a node repeats a round that has failed.
	witnessTimeout = windowMs * time.Millisecond
	roundPause     = time.Minute
)

// witnessing is what a machine has for the witness protocol.
type witnessing struct {
	// isOlder machines have an agent that knows of no witnesses, and poll their peers.
	isOlder bool
	// list, and lastEnd as in the file of extensions, are on disk. sharedDeadline is on the watchdog's board.
	list           *nodev1.WitnessList
	lastEnd        time.Duration
	sharedDeadline time.Duration
	// register belongs to the running process.
	register *witness.Register
	// extensions counts those that the machine has obtained.
	extensions int
	// delayedFences counts the steps that have self-fenced after a fence delay, and lateExtensions those that supervisors have obtained.
	delayedFences, lateExtensions int
}

// fileMemory is witness.Memory for one process of a machine.
type fileMemory struct {
	m         *machine
	inherited time.Duration
}

func (f fileMemory) Raise(end time.Duration) error {
	f.m.lastEnd = max(f.m.lastEnd, end)
	return nil
}

func (f fileMemory) OfOthers() (time.Duration, error) { return f.inherited, nil }

func (m *machine) startWitness() {
	m.register = witness.NewRegister(func() time.Duration { return m.s.now }, fileMemory{m, m.lastEnd})
	if !m.inherited {
		m.sharedDeadline = 0
	}
	if !m.isOlder {
		m.later(time.Minute, m.extendWhenDue)
	}
}

func (m *machine) hasWitnesses() bool { return len(m.list.GetWitnesses()) > 0 }

func (m *machine) witnessReport() *nodev1.WitnessReport {
	if m.isOlder {
		return nil
	}
	report := &nodev1.WitnessReport{Fingerprint: m.list.GetFingerprint()}
	if left, _ := m.register.Inspect(&nodev1.InspectRequest{Node: m.name}); left <= 0 {
		report.Confirmed = m.list.GetVersion()
	}
	return report
}

func (m *machine) leaseOfNode() witness.Lease {
	lease := witness.Lease{Length: m.s.lease(), End: m.leaseEnd, Deadline: max(m.deadline, m.sharedDeadline)}
	if m.inherited {
		lease.End = max(lease.End, m.sharedLeaseEnd)
	}
	return lease
}

func (m *machine) hasSelfFenced() bool {
	deadline := m.leaseOfNode().Deadline
	return deadline != 0 && m.s.now >= deadline
}

// extendWhenDue is the loop of an extension.Extender.
func (m *machine) extendWhenDue() {
	lease := m.leaseOfNode()
	wait := witness.NextRound(m.list, lease) - m.s.now
	hasSelfFencingWork := slices.ContainsFunc(m.desired, selfFences) ||
		slices.ContainsFunc(m.supervisors, func(p *supervisor) bool { return selfFences(p.step.order) })
	if wait <= 0 && hasSelfFencingWork && m.hasWitnesses() && !m.hasSelfFenced() {
		m.askWitnesses(witness.NewRound(m.list, lease, m.s.now))
	}
	m.later(max(wait, roundPause), m.extendWhenDue)
}

func (m *machine) askWitnesses(round *witness.Round) {
	life := m.life
	_, _ = m.register.Extend(m.name, round.Request)
	for _, address := range m.list.Witnesses {
		w := m.s.machineNamed(address.Name)
		m.sendToPeer(w, func() {
			if w.isOlder || w.joinedBoot != w.boots {
				return
			}
			agreed, _ := w.register.Extend(m.name, round.Request)
			w.sendToPeer(m, func() {
				deadline, extended := round.Count(&nodev1.ExtendResponse{Witness: w.name, Agreed: agreed})
				if extended && m.life == life && !m.hasSelfFenced() && deadline > m.deadline {
					m.takeExtension(deadline)
				}
			})
		})
	}
}

func (m *machine) takeExtension(deadline time.Duration) {
	m.s.trace("extension", uint64(m.idx))
	m.extensions++
	if m.keeper {
		m.s.outages.witnessed++
	}
	m.deadline, m.sharedDeadline = deadline, deadline
	for _, p := range m.supervisors {
		p.extend(deadline)
	}
}

// sendToPeer is sim.send between machines. A partition of the controllers divides the machines too.
func (m *machine) sendToPeer(to *machine, do func()) {
	s := m.s
	isDivided := s.isolated >= 0 && s.sided[m.idx] != s.sided[to.idx]
	if m.cut || to.cut || isDivided || s.faulty && s.chance(150) {
		return
	}
	s.after(s.delay(longDelays), func() {
		if (to.up || to.hasWitnessKeeper()) && !to.cut {
			do()
		}
	})
}

func (s *sim) machineNamed(name string) *machine {
	return s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return m.name == name })]
}

// watchNodes is the leader's loop that watches nodes.
func (c *controller) watchNodes() {
	c.decide(c.manual.Watch(c.view, c.wall()))
	c.manual.AskWitnesses(func(name string, request *nodev1.InspectRequest, answer func(*nodev1.InspectResponse, time.Time)) {
		w, isAnswered := c.s.machineNamed(name), false
		finish := func(response *nodev1.InspectResponse) {
			if !isAnswered {
				isAnswered = true
				answer(response, c.wall())
			}
		}
		c.s.send(c, w, longDelays, func() {
			if w.isOlder {
				return
			}
			left, _ := w.register.Inspect(request)
			response := &nodev1.InspectResponse{Instance: w.instance, LeftMs: left}
			c.s.after(c.s.delay(longDelays), func() { finish(response) })
		})
		c.s.after(witnessTimeout, func() { finish(nil) })
	})
}

func TestAControllerOutageAloneEndsNoAttempt(t *testing.T) {
	first, n := seeds(t, 3, 100)
	extensions := 0
	for seed := first; seed < first+n; seed++ {
		s := newSim(seed, bugs{})
		s.faulty, s.dusk = false, shortOutageDay
		s.prepareTimeoutMs = 2 * leaseMs // As by default, an agent gives up on a dead controller before a launch times out.
		for _, m := range s.machines {
			m.isOlder = false
		}
		s.after(2*time.Hour, func() { s.flapControllers(7 * time.Hour) })
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		for _, m := range s.machines {
			extensions += m.extensions
			if m.fencedAt != 0 {
				t.Errorf("seed %d: node %s self-fenced after %v", seed, m.name, m.fencedAt)
			}
		}
	}
	if extensions < 10*int(n) {
		t.Errorf("%d extensions are too few to mean anything", extensions)
	}
}

// flapControllers takes all controllers away until some time. They return now and then, too briefly to give every node a lease.
func (s *sim) flapControllers(until time.Duration) {
	down := s.between(s.lease(), 6*s.lease())
	for _, c := range s.controllers {
		c.crash()
		s.after(down, func() {
			if !c.up { // The end of the day may have started it already.
				c.boot()
			}
		})
	}
	if s.now+down < until {
		s.after(down+s.between(0, s.lease()/4), func() { s.flapControllers(until) })
	}
}
