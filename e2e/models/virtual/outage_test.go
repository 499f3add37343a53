package virtual

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run/standby"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// This file has agent outages: the watchdog and the lease keeper, the faults, and the check that an outage alone ends no attempt.
// As in the product, a keeper is the agent's own code with reconcile.Local.Keeper set. A hung agent is modelled as one that died and is
// started again, because one that wakes discards its memory.

// longQuorumLoss is the time without a leader from which on it may cost a node its lease.
const longQuorumLoss = 5 * time.Minute

// shortOutageDay is the length of a day outside of the campaign.
const shortOutageDay = 8 * time.Hour

var watchdogTiming = standby.TimingFor(leaseMs*time.Millisecond, windowMs*time.Millisecond)

// standIn is what a machine has for the outages of its agent.
type standIn struct {
	// awayUntil is when the agent can be started again.
	awayUntil time.Duration
	// watched is set while a watchdog runs; keeper while the running process is a lease keeper.
	watched, keeper bool
	// inherited is set if the running process found a watchdog, and so knows sharedLeaseEnd.
	inherited      bool
	sharedLeaseEnd time.Duration
	// agentSince is when the last agent started; diedYoung is set if it did not live to renew the lease.
	agentSince time.Duration
	diedYoung  bool
	// agentJournal is the agent's journal while the keeper uses its own. keeperSteps and keeperAttempts were reported in that one.
	agentJournal   []*logv1.TaskReport
	keeperSteps    []*step
	keeperAttempts []*attempt
	// troubledAt is the last time that the machine had another fault than an agent outage.
	troubledAt time.Duration
	// awayAt is the last time that its agent was away; fencedAt the last time that a step self-fenced there.
	awayAt, fencedAt time.Duration
	// unattendedAt is the last time that neither an agent nor a keeper ran.
	unattendedAt time.Duration
	// syncLostAt is the last time that a Sync timed out.
	syncLostAt time.Duration
	// joinedBoot is the last boot that has joined: until then the controllers may not know that the machine lost power.
	joinedBoot int
}

// outages counts what happened, so that a test can see that enough did.
type outages struct {
	// Keepers started, and their grants; deadlines moved by the witness rule under a keeper; attempts that keepers reaped.
	keepers, grants, witnessed, reaped int
	// Attempts that ended as hardware failures, all of them for another reason than an outage.
	hardware int
}

func (o *outages) add(more outages) {
	o.keepers, o.grants, o.witnessed = o.keepers+more.keepers, o.grants+more.grants, o.witnessed+more.witnessed
	o.reaped, o.hardware = o.reaped+more.reaped, o.hardware+more.hardware
}

// needsLease is node.Agent.needsLease.
func (m *machine) needsLease() bool {
	if len(m.desired) > 0 {
		return true
	}
	return slices.ContainsFunc(m.attempts, func(a *attempt) bool {
		running := slices.ContainsFunc(a.steps, func(x *step) bool { return x.result == nil })
		return !a.reaped && a.boot == m.boots && (m.holds == nil || a.reaping || running)
	})
}

// killAgent ends the agent. The watchdog of a busy node starts a keeper.
func (m *machine) killAgent() {
	if !m.up || m.keeper {
		return
	}
	if m.leaseEnd > 0 && !m.leased() { // lost messages have cost the lease before the outage
		m.troubledAt = m.s.now
	}
	m.watched, m.awayAt = m.needsLease(), m.s.now
	m.diedYoung = m.s.now-m.agentSince < 2*watchdogTiming.Silence
	m.endProcess()
	m.awaitKeeper()
}

func (m *machine) awaitKeeper() {
	life := m.life
	m.s.after(watchdogTiming.Silence+m.s.between(0, watchdogTiming.Tick()), func() {
		if m.life == life && m.watched {
			m.startKeeper()
		}
	})
}

func (m *machine) startKeeper() {
	m.s.trace("keeper starts", uint64(m.idx))
	m.s.outages.keepers++
	m.keeper, m.agentJournal, m.journal = true, m.journal, nil
	m.startProcess()
	m.retireWhenIdle()
}

func (m *machine) retireWhenIdle() {
	m.later(watchdogTiming.Silence, func() {
		if m.needsLease() || len(m.journal) > 0 {
			m.retireWhenIdle()
			return
		}
		m.stopKeeper()
		m.watched = false
	})
}

// stopKeeper ends the keeper. Its journal is lost, and the disk says nothing of reports that were not acknowledged.
func (m *machine) stopKeeper() {
	if !m.keeper {
		return
	}
	m.endProcess()
	for _, x := range m.keeperSteps {
		x.reported = false
	}
	for _, a := range m.keeperAttempts {
		a.reaped = a.acked
	}
	m.keeper, m.journal = false, m.agentJournal
	m.agentJournal, m.keeperSteps, m.keeperAttempts = nil, nil, nil
}

// startAgent starts the agent, unless it is away for longer. After an agent that died young the keeper has its turn first.
func (m *machine) startAgent() {
	if !m.powered || m.s.now < m.awayUntil || (m.up && !m.keeper) {
		return
	}
	if m.watched && m.diedYoung {
		boots, since := m.boots, m.agentSince
		m.s.after(3*watchdogTiming.Silence, func() {
			if m.boots == boots && m.agentSince == since {
				m.diedYoung = false
				m.startAgent()
			}
		})
		return
	}
	m.stopKeeper()
	m.agentSince = m.s.now
	m.startProcess()
}

// leaseLeft is what the node answers its peers; false if it does not answer.
func (m *machine) leaseLeft() (time.Duration, bool) {
	end := m.leaseEnd
	if m.inherited {
		end = max(end, m.sharedLeaseEnd)
	}
	return max(0, end-m.s.now), m.up && !m.cut && (m.leaseEnd > 0 || m.inherited)
}

func (m *machine) conditions() []*apiv1.Condition {
	if !m.keeper {
		return nil
	}
	return []*apiv1.Condition{outage.Condition(cpus)}
}

// reportHealth commits what a Sync says of the node's health if the state says something else, as rpc/server does.
func (c *controller) reportHealth(request *nodev1.SyncRequest) {
	n := c.view.Node(request.Node)
	tested := request.Tested && n.Untested
	if !tested && len(request.Conditions) == len(n.Conditions) {
		return
	}
	report := &logv1.ReportHealth{Node: request.Node, Epoch: request.Epoch, Instance: request.Instance, Tested: tested, Conditions: request.Conditions}
	c.forward(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: n.Spec.Name},
		Op:        &logv1.Command_ReportHealth{ReportHealth: report},
	}, c.s.now+forwardLimit, func(*logv1.Result) {})
}

// takeAgentAway stops an agent for some time.
func (m *machine) takeAgentAway(d time.Duration) {
	m.awayUntil = max(m.awayUntil, m.s.now+d)
	m.killAgent()
	m.s.after(d, m.startAgent)
}

// crashLoop has an agent die again and again, at every age up to a few renewals.
func (m *machine) crashLoop(until time.Duration) {
	if m.s.now >= min(until, m.s.dusk) {
		return
	}
	m.takeAgentAway(m.s.between(time.Second, 2*watchdogTiming.Silence))
	m.s.after(m.s.between(time.Second, 8*watchdogTiming.Silence), func() { m.crashLoop(until) })
}

// agentFaults takes agents away until the day is over: one, some or all, for up to ten times the time after which a silent node is lost.
func (s *sim) agentFaults() {
	length := func() time.Duration { return s.sometime(time.Minute, 3*time.Hour, 10*lostMs*time.Millisecond) }
	anyOf := func() *machine { return s.machines[s.rng.IntN(machines)] }
	takeAway := func(count int) time.Duration {
		d := length()
		for _, i := range s.rng.Perm(machines)[:count] {
			s.machines[i].takeAgentAway(d + s.between(0, time.Minute))
		}
		return d
	}
	faults := []fault{
		{30 * time.Minute, func() { takeAway(1) }},
		{10 * time.Hour, func() { takeAway(1 + s.rng.IntN(machines)) }},
		{16 * time.Hour, func() { takeAway(machines) }},
		{time.Hour, func() { anyOf().crashLoop(s.now + length()) }},
		{20 * time.Minute, func() {
			if m := anyOf(); m.keeper {
				m.stopKeeper()
				m.awaitKeeper()
			}
		}},
	}
	if s.faulty { // The same, while the controllers or a part of the network are away as well.
		faults = append(faults, fault{12 * time.Hour, func() {
			s.after(s.between(0, takeAway(machines-s.rng.IntN(2)*s.rng.IntN(machines))), s.takeControllersOrNetwork)
		}})
	}
	for _, f := range faults {
		s.untilDusk(f)
	}
}

func (s *sim) takeControllersOrNetwork() {
	switch {
	case !s.faulty:
	case s.chance(5000):
		s.vanish(time.Minute)
	default:
		for _, c := range s.controllers {
			s.restart(c, 3*time.Hour)
		}
	}
}

func (s *sim) untilDusk(f fault) {
	s.after(time.Duration(s.rng.ExpFloat64()*float64(f.every))+time.Second, func() {
		if s.now < s.dusk {
			s.faults++
			f.do()
			s.untilDusk(f)
		}
	})
}

// noteTrouble records which machines have a fault now that is not an agent outage. The oracle calls it every few seconds.
func (s *sim) noteTrouble(led bool) {
	if led {
		s.ledAt = s.now
	}
	for _, m := range s.machines {
		if !m.up || m.keeper {
			m.awayAt = s.now
		}
		if !m.up {
			m.unattendedAt = s.now
		}
		sided := s.isolated >= 0 && s.sided[m.idx]
		if m.cut || m.dark || !m.powered || m.joinedBoot != m.boots || sided || s.now-s.ledAt > longQuorumLoss {
			m.troubledAt = s.now
		}
	}
}

// noteSyncLost records a Sync that timed out, which is the fault of a controller or of the network. Two in one lease can use it up,
// for an agent as for a keeper.
func (m *machine) noteSyncLost() {
	if m.syncLostAt > 0 && m.s.now-m.syncLostAt < m.s.lease() {
		m.troubledAt = m.s.now
	}
	m.syncLostAt = m.s.now
}

// checkBlame checks that the node for which an attempt ended as a hardware failure had a fault of its own, or no controllers, at some
// time from a lease before the attempt's placement on. Where the agent was never away, lost messages are a sufficient cause.
func (s *sim) checkBlame(a *apiv1.Attempt) {
	if a.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
		return
	}
	s.outages.hardware++
	if s.wasDiagnosedBeforeKeeper(a) {
		return
	}
	if s.hasHungWhileVanished(a) {
		s.hungWhileVanished = append(s.hungWhileVanished, a.JobId)
		return
	}
	placed := a.PlaceTime.AsTime().Sub(epoch)
	troubled, away := false, false
	for _, group := range a.Placement.Groups {
		for _, number := range group.Nodes {
			m := s.machines[s.machineOf(number)]
			// The end of a first step at its deadline names no node.
			blamed := m.name == a.FaultNode || (a.FaultNode == "" && m.fencedAt >= placed)
			troubled = troubled || (blamed && m.troubledAt >= placed-s.lease())
			away = away || (blamed && m.awayAt >= placed-s.lease())
		}
	}
	switch {
	case !troubled && strings.Contains(a.EndSentence, "reported that nothing is left"):
		s.fail("G2: attempt %d of job %d was ended by a sound node's report about another fence: %s", a.Number, a.JobId, a.EndSentence)
	case (!s.everFaulty && s.roles == nil) || (away && !troubled):
		s.fail("outage: attempt %d of job %d was ended by an agent outage alone: %s", a.Number, a.JobId, a.EndSentence)
	}
}

// hasHungWhileVanished reports whether an attempt hung by itself while one of its nodes had vanished. A diagnosis takes
// that node's silence for the cause.
func (s *sim) hasHungWhileVanished(a *apiv1.Attempt) bool {
	ended := a.EndTime.AsTime().Sub(epoch)
	hadVanished := func(e *apiv1.Evidence) bool {
		isSilent := e.Kind == apiv1.Evidence_KIND_NO_ANSWER
		return isSilent && s.machines[s.machineOf(s.canon.NodeByName(e.Node).Number)].vanishedUntil > ended
	}
	hang := s.canon.Job(a.JobId).Spec.Recovery.GetHang() // With a timeout, only a planned hang is reported.
	hasHung := a.Diagnosis.GetSymptom() == apiv1.FailureClass_FAILURE_CLASS_HANG
	return hasHung && !hang.GetNeedsTwoSignals() && slices.ContainsFunc(a.Diagnosis.Evidence, hadVanished)
}

// wasDiagnosedBeforeKeeper reports whether an attempt failed by itself, and a node missed the diagnosis for want of a keeper. By default
// a keeper starts within seconds. Here the watchdog follows the long lease, and may take longer than a diagnosis waits.
func (s *sim) wasDiagnosedBeforeKeeper(a *apiv1.Attempt) bool {
	return a.FaultNode == "" && slices.ContainsFunc(a.Diagnosis.GetEvidence(), func(e *apiv1.Evidence) bool {
		return e.Kind == apiv1.Evidence_KIND_NO_ANSWER && s.machines[s.machineOf(s.canon.NodeByName(e.Node).Number)].unattendedAt > a.EndTime.AsTime().Sub(epoch)
	})
}

// checkKeeperAction checks that a keeper takes no new work.
func (m *machine) checkKeeperAction(action reconcile.Action) {
	admitsWork := action.Kind == reconcile.ActionAdmit && action.Order.Want != nodev1.WorkState_WORK_STATE_ENDED
	if m.keeper && (admitsWork || action.Kind == reconcile.ActionPrepare) {
		m.s.fail("outage: the keeper of node %d takes new work of job %d", m.idx, action.Job)
	}
}

// outageDay is a day with agent outages. Of four seeds one has no other faults; every other four have a mostly idle cluster.
func outageDay(seed uint64) *sim {
	s := newSim(seed, bugs{})
	s.agentOutages, s.faulty = true, seed%4 != 0
	if seed/4%2 == 0 {
		s.users = s.users[:1]
	}
	return s
}

func TestAnAgentOutageAloneEndsNoAttempt(t *testing.T) {
	first, n := seeds(t, 8, 500)
	length := *dusk
	if os.Getenv("MUSTER_CAMPAIGN") == "" && os.Getenv("MUSTER_SEED") == "" {
		length = min(length, shortOutageDay)
	}
	var next atomic.Uint64
	next.Store(first)
	var mu sync.Mutex
	var total outages
	var wg sync.WaitGroup
	for range min(n, uint64(runtime.GOMAXPROCS(0))) {
		wg.Go(func() {
			for seed := next.Add(1) - 1; seed < first+n && !t.Failed(); seed = next.Add(1) - 1 {
				s := outageDay(seed)
				s.verbose, s.dusk = n == 1, length
				if err := s.run(); err != nil {
					t.Errorf("seed %d, after %v: %v\nreplay: MUSTER_SEED=%d go test -run AgentOutage ./e2e/models/virtual -day %v", seed, s.now, err, seed, length)
				}
				mu.Lock()
				total.add(s.outages)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	t.Logf("%d days: %+v", n, total)
	if (n >= 8 && min(total.keepers, total.grants, total.reaped) == 0) || (n >= 20 && min(total.witnessed, total.hardware) == 0) {
		t.Error("that is too little to mean anything")
	}
}
