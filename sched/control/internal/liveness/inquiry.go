package liveness

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// A node needs a quorum of its witnesses for an extension. If so many of them report none in force at some moment after the node's
// deadline that the rest are no quorum, the node had self-fenced by that moment.

// Question is a call of WitnessService.Inspect that the leader is to make, at any of a witness's addresses.
type Question struct {
	Witness   *apiv1.Node
	Addresses []string
	Request   *nodev1.InspectRequest
	// IsSilent says that the witness does not sync either.
	IsSilent bool
	// Timeout is the time after which the witness counts as not answering.
	Timeout time.Duration
	round   *round
}

// inquiry is what the leader has asked about a node since its last grant.
type inquiry struct {
	round *round
	// forgetfulSince is when each witness was first found powered off, or in a later epoch than that of its assignment.
	forgetfulSince map[uint32]epochTime
	// wasIncomplete is set while too few witnesses answered the last final round that has ended.
	wasIncomplete bool
	// extendedUntil is the latest that any round has found, so that a round which lacks answers yet does not forget it.
	extendedUntil time.Time
	// wasExtended is set once an extension was found to be in force.
	wasExtended bool
}

// epochTime is when a node was first seen in some condition in one epoch.
type epochTime struct {
	epoch uint32
	at    time.Time
}

// round is one question to all witnesses of a node. Tracker.mu guards it.
type round struct {
	// askedAt precedes every call. isFinal says that the node's deadline had passed by then.
	askedAt time.Time
	isFinal bool
	open    int
	answers map[uint32]answer
}

type answer struct {
	// end is no earlier than the end of any extension to which the witness had agreed.
	end   time.Time
	epoch uint32
}

// Answer takes in the response to a question, or nil if there was none. at is no earlier than its arrival.
func (t *Tracker) Answer(q Question, response *nodev1.InspectResponse, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q.round.open--
	if q.IsAnsweredBy(response) {
		q.round.answers[q.Witness.Number] = answer{end: at.Add(time.Duration(response.LeftMs) * time.Millisecond), epoch: q.Witness.Epoch}
	}
}

// IsAnsweredBy reports whether a response is from the witness. Another node, or another instance, may have its address by now.
func (q Question) IsAnsweredBy(response *nodev1.InspectResponse) bool {
	return response != nil && IsSameInstance(response.Instance, q.Witness.Instance)
}

// testimony is what the answers of one round show.
type testimony struct {
	// extendedUntil: a quorum has agreed, or may have agreed, to an extension that lasts until then.
	extendedUntil time.Time
	// endsBy: no extension of those that exist lasts beyond it. It is valid if isComplete says that enough witnesses have answered.
	endsBy     time.Time
	isComplete bool
}

// consultWitnesses moves a Silent or Expired node to Extended or SelfFenced. mayStillPoll says that its peers may keep it running.
func (p *pass) consultWitnesses(n *absentNode, mayStillPoll bool) {
	if !n.hasSelfFencingWork || n.state != Silent && n.state != Expired {
		return
	}
	// The witnesses' answers count only for a moment at which nothing but they can have kept the node running.
	isPastDeadline := n.state == Expired && !mayStillPoll && !p.mayHoldLostExtension(n.Node)
	found := verdict{hasSelfFenced: isPastDeadline}
	if slices.ContainsFunc(n.WitnessSets, hasWitnesses) {
		found = p.inquire(n, isPastDeadline)
	}
	switch {
	case found.mayBeExtended:
		n.state = Extended
	case found.lacksAnswers || found.hasSelfFenced && hasStaleWitnesses(p.view, n.Node):
		p.Unconfirmed = append(p.Unconfirmed, n.Spec.Name)
	case found.hasSelfFenced:
		n.state = SelfFenced
	}
}

// verdict is what a node's witnesses have shown so far. At most one field is set.
type verdict struct {
	hasSelfFenced, mayBeExtended, lacksAnswers bool
}

// inquire weighs the answers of the last round, and begins the next when that is due.
func (p *pass) inquire(n *absentNode, isPastDeadline bool) verdict {
	p.tracker.mu.Lock()
	defer p.tracker.mu.Unlock()
	r := p.tracker.records[n.Number]
	if r.stateByTime(p.timing, p.at) != n.state { // It was heard during this survey.
		return verdict{mayBeExtended: true}
	}
	if r.inquiry == nil {
		r.inquiry = &inquiry{forgetfulSince: map[uint32]epochTime{}}
		p.ask(n, r.inquiry, isPastDeadline)
	}
	i := r.inquiry
	found := p.weigh(n.Node, i)
	i.extendedUntil = later(i.extendedUntil, found.extendedUntil)
	if i.extendedUntil.After(p.at) {
		i.wasExtended = true
		p.Extended = append(p.Extended, n.Spec.Name)
	}
	n.wasExtended = i.wasExtended
	noneInForce := found.isComplete && found.endsBy.Before(i.round.askedAt)
	if noneInForce && i.round.isFinal {
		return verdict{hasSelfFenced: true}
	}
	if i.round.open == 0 || found.isComplete {
		i.wasIncomplete = i.round.isFinal && !found.isComplete
	}
	if isPastDeadline && p.isNextRoundDue(i.round, found) {
		p.ask(n, i, true)
	}
	awaitsAnswers := i.round.open > 0 && !noneInForce && !i.wasIncomplete
	if awaitsAnswers || i.extendedUntil.After(p.at) {
		return verdict{mayBeExtended: true}
	}
	return verdict{lacksAnswers: i.wasIncomplete}
}

func (p *pass) isNextRoundDue(last *round, found testimony) bool {
	switch {
	case !last.isFinal:
		return true
	case found.isComplete && p.at.After(found.endsBy):
		return true
	}
	return !found.isComplete && last.open == 0 && p.at.Sub(last.askedAt) >= p.timing.FenceWindow
}

// ask begins a round. A final one also revokes the node's extensions: otherwise a node that reaches its witnesses and no controller
// would run for ever.
func (p *pass) ask(n *absentNode, i *inquiry, isFinal bool) {
	p.sendQuestions(n, i, isFinal && !n.keepsExtensions)
	i.round.isFinal = isFinal
}

// sendQuestions replaces the round of an inquiry by a new one.
func (p *pass) sendQuestions(n *absentNode, i *inquiry, revokes bool) {
	i.round = &round{askedAt: p.at, answers: map[uint32]answer{}}
	var asked []uint32
	for _, set := range n.WitnessSets {
		for _, number := range set.Nodes {
			witness := p.view.Node(number)
			if slices.Contains(asked, number) || isPoweredOff(witness) {
				continue
			}
			asked = append(asked, number)
			p.Questions = append(p.Questions, Question{
				Witness: witness, Addresses: outage.AgentAddresses(witness.Spec), Timeout: p.timing.FenceWindow,
				Request:  &nodev1.InspectRequest{Node: n.Spec.Name, Revoke: revokes},
				IsSilent: p.isAbsent(witness), round: i.round,
			})
		}
	}
	i.round.open = len(asked)
}

func (p *pass) isAbsent(n *apiv1.Node) bool { return p.silent[n.GetNumber()] || !isUp(n) }

// weigh combines the answers for all sets that a node may be using.
func (p *pass) weigh(n *apiv1.Node, i *inquiry) testimony {
	all := testimony{isComplete: true}
	for _, set := range n.WitnessSets {
		if !hasWitnesses(set) {
			continue
		}
		ends, quorum := p.knownEnds(set, i), int(set.Quorum)
		// A node asks only a quorum if it can. The witnesses that did not answer may be the rest of it.
		reporting := quorum
		if i.round.open == 0 {
			reporting = max(1, quorum-(len(set.Nodes)-len(ends)))
		}
		if len(ends) >= reporting {
			all.extendedUntil = later(all.extendedUntil, ends[len(ends)-reporting])
		}
		if needed := len(set.Nodes) - quorum + 1; len(ends) >= needed {
			all.endsBy = later(all.endsBy, ends[needed-1])
		} else {
			all.isComplete = false
		}
	}
	return all
}

// knownEnds returns, in ascending order, the latest end of an extension for each witness of a set for which that is known. A witness
// that was powered off or replaced may have agreed to one until then.
func (p *pass) knownEnds(set *apiv1.WitnessSet, i *inquiry) []time.Time {
	var ends []time.Time
	for index, number := range set.Nodes {
		said, hasAnswered := i.round.answers[number]
		if !hasAnswered {
			witness := p.view.Node(number)
			if !isPoweredOff(witness) {
				continue
			}
			said.epoch = witness.Epoch
		}
		if !hasAnswered || said.epoch != set.Epochs[index] {
			if since, known := i.forgetfulSince[number]; !known || since.epoch != said.epoch {
				i.forgetfulSince[number] = epochTime{said.epoch, p.at}
			}
			said.end = later(said.end, i.forgetfulSince[number].at.Add(milliseconds(set.ExtensionMs)))
		}
		ends = append(ends, said.end)
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends
}

func hasWitnesses(set *apiv1.WitnessSet) bool { return !set.PollsPeers }

// isPoweredOff reports whether an operator, the power fence or a pool's provider has confirmed that a node's machine is off.
func isPoweredOff(n *apiv1.Node) bool {
	return !isUp(n) && n.FencedEpoch >= n.Epoch
}

// mayHoldLostExtension reports whether a node that polls its peers had witnesses in history that a restore has lost, for all that
// the leader knows, and an extension of theirs may still last.
func (p *pass) mayHoldLostExtension(n *apiv1.Node) bool {
	rollback := p.view.Rollback()
	if rollback == nil || !mayPollPeers(n) {
		return false
	}
	restored := later(clustertime.ToLocal(rollback.Time.AsTime()), p.tracker.lastRestoring)
	return p.at.Sub(restored) < p.timing.extension()
}

// hasStaleWitnesses reports whether a restore may have lost the set that a node uses. It gets a new one, which it must confirm.
func hasStaleWitnesses(v *fsm.View, n *apiv1.Node) bool {
	return slices.ContainsFunc(n.WitnessSets, func(set *apiv1.WitnessSet) bool {
		return hasWitnesses(set) && set.Version.GetIncarnation() < v.Incarnation()
	})
}
