package control

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// This file has the I/O around package liveness: it takes in Syncs, proposes what a survey decides, and calls witnesses.

const (
	// surveyEvery is a fiftieth of the default lease. surveyPausePerNode bounds the leader's time that surveys take in a large cluster.
	surveyEvery        = 200 * time.Millisecond
	surveyPausePerNode = 40 * time.Microsecond
	// maxProposals bounds the decisions of a survey that are in flight, well below the replica's queue.
	maxProposals = 256
	// maxWitnessCalls bounds the witnesses that are called at a time. Each call may need a TLS handshake.
	maxWitnessCalls = 64
)

// Witnesses calls the agents that are witnesses of a silent node. *client.Witnesses is one.
type Witnesses interface {
	Inspect(ctx context.Context, address string, request *nodev1.InspectRequest) (*nodev1.InspectResponse, error)
}

// ReportLiveness takes in Syncs that controllers pass on. It answers when an entry proposed after it was called has committed: within a
// twentieth of the lease and a commit, soon if one of the nodes prepares something or has no grant of this term, and at once if one has
// no lease. Only then may leases be granted for these beats, by a controller that has applied the index in the answer. Beats of a
// node's former instances are listed as refused. Errors: ErrNotLeading; a bare error of ctx.
func (c *Control) ReportLiveness(ctx context.Context, beats []*peerv1.Beat) (response *peerv1.ReportLivenessResponse, err error) {
	r, err := c.current()
	if err != nil {
		return nil, err
	}
	if r.guardLiveness(func() { response, err = c.takeBeats(ctx, r, beats) }) || r.ctx.Err() != nil {
		return nil, ErrNotLeading
	}
	return response, err
}

// hear takes in one beat, and reports whether it may be granted. A beat that causes a panic ends the leaderTerm.
func (r *leaderTerm) hear(v *fsm.View, b *peerv1.Beat, at time.Time) (isAccepted bool) {
	if r.guardLiveness(func() { isAccepted = !r.c.panics.ignoresBeats(b.Node, at) && r.nodes.Hear(v, b, at) }) {
		r.log.Error("a node's Sync caused a panic; it gets no lease for a while", "node", v.Node(b.Node).GetSpec().GetName(), "for", ignoreBeatsFor)
		r.c.panics.ignoreBeats(b.Node)
	}
	return isAccepted
}

func (c *Control) takeBeats(ctx context.Context, r *leaderTerm, beats []*peerv1.Beat) (_ *peerv1.ReportLivenessResponse, err error) {
	at, v := time.Now(), c.cfg.Replica.View()
	timing := liveness.TimingOf(v)
	response := &peerv1.ReportLivenessResponse{Term: r.term}
	accepted := make([]*peerv1.Beat, 0, len(beats))
	urgency, hasReadiness, hasFindings := liveness.Routine, false, false
	for _, b := range beats {
		if !r.hear(v, b, at) {
			response.Refused = append(response.Refused, b.Node)
			continue
		}
		accepted = append(accepted, b)
		hasReadiness, hasFindings = hasReadiness || len(b.Actual) > 0, hasFindings || len(b.Findings) > 0
		urgency = max(urgency, r.nodes.UrgencyOf(b, timing, at))
	}
	if hasReadiness {
		urgency = max(urgency, liveness.FirstOfTerm)
		r.noteFailed(v, accepted)
		r.ready.Notify()
	}
	if hasFindings {
		r.found.Notify()
	}
	if response.Index, err = r.committed(ctx, patienceOf(urgency, timing)); err != nil {
		return nil, err
	}
	r.nodes.Grant(accepted, timing, at, time.Now())
	if c.cfg.Observer != nil {
		c.cfg.Observer.LeasesGranted(len(accepted))
	}
	return response, nil
}

// Silent returns the nodes that are up but were not heard for a whole lease, by number; nothing on a controller that does not lead.
// For a node that this term has not heard, the time counts from the term's beginning. After a cold start a fifth of a lease is enough.
func (c *Control) Silent() []*apiv1.SilentNode {
	r, err := c.current()
	if err != nil {
		return nil
	}
	v, now := c.cfg.Replica.View(), time.Now()
	timing := liveness.TimingOf(v)
	var list []*apiv1.SilentNode
	for n := range v.Nodes() {
		if n.State != apiv1.NodeState_NODE_STATE_UP {
			continue
		}
		silence := r.nodes.SilenceOf(n, now)
		if silence >= timing.Lease || silence >= timing.FirstReportDue() && r.nodes.IsUnreported(n) {
			list = append(list, &apiv1.SilentNode{Node: n.Number, SilentMs: uint64(silence.Milliseconds())})
		}
	}
	return list
}

// watchNodes is the control loop that suspects, loses and fences nodes, and assigns their witnesses.
func (r *leaderTerm) watchNodes(ctx context.Context) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	// Calls to silent witnesses mostly time out, and must not hold up the others.
	slots := map[bool]chan struct{}{false: make(chan struct{}, maxWitnessCalls), true: make(chan struct{}, maxWitnessCalls)}
	wake.Sleep(ctx, r.surveyPause)
	for wake.SleepOrWake(ctx, surveyEvery, r.found) {
		v := r.cfg.Replica.View()
		if !v.Bootstrapped() {
			continue
		}
		var survey liveness.Survey
		r.guardLiveness(func() { survey = r.surveyNodes(v, time.Now()) })
		if ctx.Err() != nil {
			return nil
		}
		for _, question := range survey.Questions {
			calls.Go(func() { r.guardLiveness(func() { r.askWitness(ctx, question, slots[question.IsSilent]) }) })
		}
		r.proposeDecisions(ctx, survey.Decisions)
		wake.Sleep(ctx, time.Duration(v.NodeCount())*surveyPausePerNode)
	}
	return nil
}

// surveyNodes is one step of watchNodes without its I/O. Manual takes the same step.
func (r *leaderTerm) surveyNodes(v *fsm.View, at time.Time) liveness.Survey {
	survey := r.nodes.Survey(v, at)
	if survey.SilentChanged {
		r.suspects.Notify()
		r.ready.Notify() // A silent node is no longer prepared.
	}
	if r.cfg.Observer != nil {
		r.cfg.Observer.LeasesSurveyed(survey.Overdue, survey.Silent)
	}
	if observer, ok := r.cfg.Observer.(LeaseObserver); ok && survey.LeastLease != nil {
		observer.LeastLeaseLeft(*survey.LeastLease, liveness.TimingOf(v).Lease)
	}
	r.c.note(func(status *apiv1.SchedulerStatus) { status.OverdueNodes = uint32(survey.Overdue) })
	r.alarm("health", withheld(v))
	r.alarm("overdue", describeMassOutage(v, survey))
	r.alarm("witnesses", describeUnconfirmed(survey.Unconfirmed))
	r.alarm("extensions", describeExtended(survey.Extended))
	if command := r.nodes.PlanWitnesses(v, at); command != nil {
		survey.Decisions = append(survey.Decisions, liveness.Decision{Command: command})
	}
	return survey
}

func describeMassOutage(v *fsm.View, survey liveness.Survey) string {
	if survey.Overdue <= survey.Limit {
		return ""
	}
	return fmt.Sprintf("%d of %d nodes are not responding or not confirming their leases, above the limit of %d: no node is declared lost until they "+
		"return, their witnesses confirm the deaths (after 2 minutes by default), or an operator powers them off and confirms it "+
		"(muster nodes fenced NODES --reason …)", survey.Overdue, v.PoweredNodeCount(), survey.Limit)
}

func describeUnconfirmed(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("the jobs of %s cannot restart: too few witnesses confirm that their tasks have self-fenced. Repair the network, or power "+
		"those nodes off and confirm it (muster nodes fenced %s --reason …)", foldNames(names), names[0])
}

func describeExtended(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("no contact with %s, where tasks may still run under an extension by the witnesses: those jobs restart when it ends "+
		"(within 2 minutes by default), or when you power the nodes off and confirm it (muster nodes fenced %s --reason …)", foldNames(names), names[0])
}

// proposeDecisions proposes side by side, and postpones the decisions that fail.
func (r *leaderTerm) proposeDecisions(ctx context.Context, decisions []liveness.Decision) {
	var group errgroup.Group
	group.SetLimit(maxProposals)
	failed := make([]bool, len(decisions))
	for i, d := range decisions {
		group.Go(func() error {
			result, err := r.decide(ctx, d.Command)
			failed[i] = err != nil || result.GetRefusal() != nil
			switch {
			case ctx.Err() != nil || d.Node == "":
			case err != nil:
				r.log.Warn("could not commit a node state change", "node", d.Node, "what", d.What, "error", err)
			case result.GetRefusal() != nil:
				r.log.Info("a node state change was refused", "node", d.Node, "what", d.What, "sentence", result.Refusal.Sentence)
			default:
				r.log.Warn("node declared "+d.What, "node", d.Node)
			}
			return nil
		})
	}
	_ = group.Wait()
	for i, d := range decisions {
		if failed[i] {
			r.nodes.Postpone(d, time.Now())
		}
	}
}

// askWitness calls a witness at all its addresses, each a little after the one before, and passes on the first answer.
func (r *leaderTerm) askWitness(ctx context.Context, question liveness.Question, slots chan struct{}) {
	var answer *nodev1.InspectResponse
	defer func() {
		r.nodes.Answer(question, answer, time.Now())
		r.found.Notify()
	}()
	if r.cfg.Witnesses == nil {
		return
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return
	}
	ctx, cancel := context.WithTimeout(ctx, question.Timeout)
	defer cancel()
	var calls sync.WaitGroup
	var first sync.Once
	for _, address := range question.Addresses {
		failed := make(chan struct{})
		calls.Go(func() {
			defer close(failed)
			if response, err := r.cfg.Witnesses.Inspect(ctx, address, question.Request); err == nil && question.IsAnsweredBy(response) {
				first.Do(func() { answer = response })
				cancel()
			}
		})
		if !wake.SleepOrWake(ctx, question.Timeout/10, failed) {
			break
		}
	}
	calls.Wait()
}

// unavailableNodes returns the nodes on which nothing new is placed. The map must not be changed.
func (r *leaderTerm) unavailableNodes() map[uint32]bool {
	nodes, _ := r.nodes.UnavailableNodes()
	return nodes
}

// wasLeaderless reports whether this term follows a start of the controllers, or more time without a leader than a failover takes.
// Leaders that committed nothing do not count: each renewal of a lease needs an entry, so a state that is a lease old shows an outage.
func (r *leaderTerm) wasLeaderless(v *fsm.View) bool {
	isStale := v.Bootstrapped() && r.began.Sub(clustertime.ToLocal(v.StateTime())) >= liveness.TimingOf(v).UsualLease()
	return isStale || r.cfg.Leaderless != nil && r.cfg.Leaderless() >= coldAfter
}

// trackNodes begins the term's knowledge of nodes. Leadership may move while nodes still return from an outage, so that counts as cold too.
func (r *leaderTerm) trackNodes(v *fsm.View) {
	r.nodes = liveness.New(r.began, clustertime.ToLocal(v.StateTime()))
	followsOutage := v.Outage() != nil && r.began.Sub(clustertime.ToLocal(v.Outage().EndTime.AsTime())) < liveness.TimingOf(v).Deadline()
	if r.isCold || followsOutage {
		r.nodes.BeginCold(v)
	}
}

// withheld says which nodes checks would drain if not too many were drained within the hour; empty if there are none.
func withheld(v *fsm.View) string {
	var names []string
	for n := range v.AilingNodes() {
		if n.HealthDrainWithheld || n.ResumeTime != nil {
			names = append(names, n.Spec.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	notation.Sort(names)
	return fmt.Sprintf("failures and health checks would drain %d more nodes (%s), but the hourly cap on automatic drains (%d%% of the nodes) "+
		"is reached: check whether the nodes or the checks are faulty; drain the nodes with scontrol update nodename=… state=drain, or raise "+
		"health_drain_percent",
		len(names), notation.Fold(names), v.Settings().GetHealthDrainPercent())
}
