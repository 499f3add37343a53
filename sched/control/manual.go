package control

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// Manual decides what Lead decides, one duty at a time, when and at whose time its owner says: without goroutines, without a
// clock, and with the same answers for the same calls. It returns commands, with the term they are decided in, instead of
// proposing them. `muster simulate` and the tests in virtual time use it. It belongs to one goroutine, and is for one term.
type Manual struct {
	r     *leaderTerm
	plans *planning
	gate  *launchBarrier
	at    time.Time
	waits map[sched.JobID]int // placements that were decided and whose outcome is not known: several for an array
	// questions are those of Watch that AskWitnesses has yet to pass on.
	questions []liveness.Question
	pruning   uint32
	requests  openRequests
	loops     []manualLoop
}

// NewManual begins a term. id is the member that leads, began the time at which every lease counts as granted. Faults has no effect.
func NewManual(id string, term uint64, began time.Time, _ Faults) *Manual {
	c := New(Config{Log: slog.New(slog.DiscardHandler)})
	m := &Manual{at: began, waits: map[sched.JobID]int{}}
	m.r = &leaderTerm{
		c: c, cfg: &c.cfg, log: c.cfg.Log.With("member", id), term: term, began: began, nodes: liveness.New(began, began), suspects: wake.NewSignal(),
		ready: wake.NewSignal(), found: wake.NewSignal(), alarms: map[string]string{}, joining: map[string]chan struct{}{},
	}
	m.plans, m.loops = newPlanning(m.r), beginManualLoops(m.r)
	m.gate = newLaunchBarrier(m.r, func() time.Time { return m.at })
	return m
}

// SetPolicy chooses how jobs may pass others that wait. Leaders have sched.Promises.
func (m *Manual) SetPolicy(p sched.Policy) { m.r.c.limits.Policy = p }

// CheckFit is Control.CheckFit, which a server calls before it proposes a job.
func (m *Manual) CheckFit(v *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal) *apiv1.ErrorDetail {
	return m.r.c.CheckFit(v, spec, owner)
}

// Plan places jobs, requests nodes for them, and says why others wait. It returns nothing while the outcome of a placement is not
// known (see Placed), and until its requests for nodes are in the view or have timed out.
func (m *Manual) Plan(v *fsm.View, at time.Time) []*logv1.Command {
	if !v.Bootstrapped() || len(m.waits) > 0 || !m.requests.areSettled(v, at) {
		return nil
	}
	if s := v.StateTime(); s.After(at) {
		at = s
	}
	p := m.plans
	p.followState(v)
	p.mirror.ReweighAll(v, at)
	now := sched.Time(at.UnixMilli())
	p.mirror.FollowTime(v, now)
	if p.needsPass(now, at) {
		p.resizer.beginPass(v, &p.mirror, time.UnixMilli(int64(now)))
		p.last, p.settle = p.mirror.Plan(now, p.r.c.limits), at.Add(settleWait)
		p.publishPlan(p.last, now)
	}
	commands, jobs := p.makeCommands(v, p.last)
	for i, cmd := range commands {
		m.decided(cmd)
		switch {
		case cmd.GetPlace() != nil:
			m.waits[jobs[i]]++
		case cmd.GetChangePower() != nil:
			m.requests.add(v, cmd.GetChangePower(), at)
		case cmd.GetReleaseNodes() != nil:
			p.mirror.View().Defer(jobs[i], now+sched.Time(refusedWait.Milliseconds()))
		}
	}
	if len(commands) > 0 {
		p.last = nil
		return commands
	}
	if !p.mirror.IsPartial() && at.Sub(p.explained) >= explainEvery {
		if reasons, _ := p.explanation(p.last); reasons != nil {
			p.explained = at
			return []*logv1.Command{m.decided(&logv1.Command{Op: &logv1.Command_ExplainJobs{ExplainJobs: reasons}})}
		}
	}
	return nil
}

// Preload takes in a state without planning, as Control.Standby does on a follower. It comes before the first Plan.
func (m *Manual) Preload(v *fsm.View) {
	m.plans.mirror.Follow(v)
	for m.Reading() {
		m.plans.mirror.ReadOn(v)
	}
}

// Reading reports whether there are waiting jobs that the next Plan has yet to take in.
func (m *Manual) Reading() bool { return m.plans.mirror.IsReading() }

// Next returns when Plan has something to do though nothing changes: a job's time comes, or the last pass did not get to its end. It returns
// false if there is no such time.
func (m *Manual) Next() (time.Time, bool) {
	p := m.plans
	view := p.mirror.View()
	switch {
	case view == nil:
		return time.Time{}, false
	case len(m.requests.before) > 0:
		return m.requests.until, true
	case p.last != nil && !p.last.Complete:
		return p.settle.Add(resumeWait - settleWait), true
	case p.last != nil && !p.last.Settled:
		return p.settle, true
	case p.mirror.HasResizable() && sched.Time(p.resizer.nextLook.UnixMilli()) < p.mirror.NextWake():
		return p.resizer.nextLook, true
	case p.mirror.NextWake() == sched.Never:
		return time.Time{}, false
	}
	return time.UnixMilli(int64(p.mirror.NextWake())), true
}

// Placed tells the outcome of a placement: refused, not written, or neither. The next Plan must be given a view that includes it.
func (m *Manual) Placed(job uint32, refused, unwritten bool, at time.Time) {
	id, now := sched.JobID(job), sched.Time(at.UnixMilli())
	if m.waits[id]--; m.waits[id] <= 0 {
		delete(m.waits, id)
	}
	switch {
	case refused:
		m.plans.refuse(id, now)
	case unwritten:
		m.plans.mirror.View().Defer(id, now+sched.Time(failedWait.Milliseconds()))
	default:
		delete(m.plans.refused, id)
	}
}

// Start starts what is prepared on all its nodes, replaces nodes that can't prepare, and ends what does not get ready.
func (m *Manual) Start(v *fsm.View, at time.Time) []*logv1.Command {
	if !v.Bootstrapped() {
		return nil
	}
	m.at = at
	m.gate.followState(v)
	keys := slices.SortedFunc(maps.Keys(m.gate.works), func(a, b workKey) int {
		return cmp.Or(cmp.Compare(a.job, b.job), cmp.Compare(a.attempt, b.attempt), cmp.Compare(a.step, b.step))
	})
	var commands []*logv1.Command
	for _, key := range keys {
		w := m.gate.works[key]
		if w.notUntil.After(at) {
			continue
		}
		if cmd, _ := m.gate.nextCommand(v, key, w, at); cmd != nil {
			w.backOff(at)
			commands = append(commands, m.decided(cmd))
		}
	}
	return commands
}

// Watch takes one step of the leader's loop that suspects, loses and fences nodes, and assigns their witnesses.
func (m *Manual) Watch(v *fsm.View, at time.Time) []*logv1.Command {
	if !v.Bootstrapped() {
		return nil
	}
	survey := m.r.surveyNodes(v, at)
	m.questions = append(m.questions, survey.Questions...)
	var commands []*logv1.Command
	for _, d := range survey.Decisions {
		m.r.nodes.Postpone(d, at) // The outcome is not reported.
		commands = append(commands, m.decided(d.Command))
	}
	return commands
}

// AskWitnesses passes on the calls to witnesses that Watch has decided. The owner calls answer once for each, with the response or
// nil, and the time of its arrival.
func (m *Manual) AskWitnesses(ask func(witness string, request *nodev1.InspectRequest, answer func(*nodev1.InspectResponse, time.Time))) {
	questions := m.questions
	m.questions = nil
	for _, q := range questions {
		ask(q.Witness.Spec.Name, q.Request, func(response *nodev1.InspectResponse, at time.Time) { m.r.nodes.Answer(q, response, at) })
	}
}

// Expire removes old records from the hot state.
func (m *Manual) Expire(v *fsm.View, at time.Time) []*logv1.Command {
	if !v.Bootstrapped() {
		return nil
	}
	prune, next := expired(v, at, m.pruning)
	m.pruning = next
	if prune == nil {
		return nil
	}
	return []*logv1.Command{m.decided(&logv1.Command{Op: &logv1.Command_Prune{Prune: prune}})}
}

// Charge has running attempts charged, and returns after how long that is due again.
func (m *Manual) Charge() (*logv1.Command, time.Duration) {
	return m.decided(&logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{Charge: true}}}), chargeEvery
}

// Hear takes in Syncs and returns the nodes that get no grant. The others may be granted leases by Grant when an entry proposed
// after Hear has committed.
func (m *Manual) Hear(v *fsm.View, beats []*peerv1.Beat, at time.Time) (refused []uint32) {
	for _, b := range beats {
		if !m.r.nodes.Hear(v, b, at) {
			refused = append(refused, b.Node)
		}
	}
	return refused
}

// Grant notes that leases may begin with these beats, which were heard at that time. It comes before the answer.
func (m *Manual) Grant(beats []*peerv1.Beat, refused []uint32, at time.Time) {
	accepted := slices.DeleteFunc(slices.Clone(beats), func(b *peerv1.Beat) bool { return slices.Contains(refused, b.Node) })
	m.r.nodes.Grant(accepted, liveness.Timing{}, at, at) // The timing is only for a metric.
}

// Join decides whether an agent may have its name: a command, or an answer that it is to ask again, or the detail that says why not.
func (m *Manual) Join(v *fsm.View, join *nodev1.JoinRequest, at time.Time) (*logv1.Command, *nodev1.JoinResponse, *apiv1.ErrorDetail) {
	cmd, again, refusal := m.r.admit(v, join, at)
	if cmd != nil {
		m.decided(cmd)
	}
	return cmd, again, refusal
}

// Joined notes that an agent has joined.
func (m *Manual) Joined(result *logv1.Result, instance *apiv1.Instance, at time.Time) {
	m.r.nodes.Joined(result.NodeNumber, result.NodeEpoch, instance, at)
}

func (m *Manual) decided(cmd *logv1.Command) *logv1.Command {
	cmd.DecidedInTerm = m.r.term
	return cmd
}
