package agents

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/turnstile"
)

// Join introduces an agent to the leader. The agent repeats it until it is answered, so another try does no harm.
func (s *Service) Join(ctx context.Context, request *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	principal := rpc.PrincipalOf(ctx)
	if name := request.GetSpec().GetName(); name != principal.Name {
		return nil, notYourNode(principal, "node "+name)
	}
	if request.Instance.GetBootId() == "" || request.Instance.GetNonce() == "" {
		return nil, intake.Malformed("instance", "the join of node %s has no boot id or no nonce", principal.Name)
	}
	if err := intake.CheckKnown(request); err != nil {
		return nil, err
	}
	if err := intake.CheckPrintable(request); err != nil {
		return nil, err
	}
	request, err := s.checkJoinHistory(ctx, request)
	if err != nil {
		return nil, err
	}
	forward := &peerv1.JoinNodeRequest{Join: request, CertificateName: principal.Name}
	var response *nodev1.JoinResponse
	err = s.core.OnLeader(ctx, "the join of node "+principal.Name, s.core.MayRetry,
		func(ctx context.Context) (err error) {
			response, err = s.control.JoinNode(ctx, forward)
			return err
		},
		func(ctx context.Context, leader core.PeerClient) error {
			answer, err := leader.JoinNode(ctx, forward)
			response = answer.GetJoin()
			return err
		})
	if err != nil {
		return nil, err
	}
	return s.withPosition(ctx, response)
}

func notYourNode(principal *apiv1.Principal, subject string) error {
	return rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotYourNode, subject,
		fmt.Sprintf("%s may not act as %s: the certificate has another name", rpc.Caller(principal), subject))
}

// Sync exchanges state with an agent. It is held until something is new for the node, a grant is due, a newer Sync comes,
// or the time is over.
func (s *Service) Sync(ctx context.Context, request *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	return s.serveSync(ctx, &hold{service: s, request: request})
}

func (s *Service) serveSync(ctx context.Context, h *hold) (*nodev1.SyncResponse, error) {
	request := h.request
	view, err := s.viewForSync(ctx, request)
	if err != nil {
		return nil, err
	}
	principal := rpc.PrincipalOf(ctx)
	if node := view.Node(request.Node); node != nil && node.Spec.GetName() != principal.Name {
		return nil, notYourNode(principal, "node "+node.Spec.GetName())
	}
	if err := intake.CheckCount("reports", len(request.Reports), maxReports); err != nil {
		return nil, err
	}
	if err := intake.CheckCount("findings", len(request.Findings), maxFindings); err != nil {
		return nil, err
	}
	if stranger(view, request) {
		return &nodev1.SyncResponse{Revision: view.Revision(), Rejoin: true}, nil
	}
	if view.PoweredNodeCount() > scatterAbove {
		turnstile.PaceReads(ctx)
	}
	session := s.sessions.of(request)
	superseded, newer := session.begin(request.Sequence)
	if !newer {
		return &nodev1.SyncResponse{Revision: view.Revision(), Unchanged: true}, nil
	}
	s.liveness.add(request, session)
	s.passInventory(ctx, view, request)
	h.session, h.superseded = session, superseded
	view = h.findings(ctx, view)
	if len(request.Reports) > 0 {
		if view, err = h.report(ctx, view); err != nil {
			return nil, err
		}
		return h.answer(view), nil
	}
	if len(h.endsOfLateWork(view)) > 0 {
		return h.answer(view), nil
	}
	return h.wait(ctx)
}

// Syncs answers one Sync after the other.
func (s *Service) Syncs(ctx context.Context, stream nodev1connect.AgentServiceSyncsServerStream) error {
	endRest := func() {}
	for {
		request, err := stream.Receive()
		endRest()
		switch {
		case s.core.Serving.Err() != nil:
			return s.core.RefuseAsLeaving()
		case errors.Is(err, io.EOF) || ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case request.Sync == nil:
			return intake.Malformed("sync", "a message of the stream has no Sync")
		}
		if err := s.core.RefuseIfQuarantined(""); err != nil {
			return err
		}
		h := &hold{service: s, request: request.Sync, mayRest: request.Sync.MayRest}
		response, err := s.serveSync(ctx, h)
		if err != nil {
			return err
		}
		if err := stream.Send(&nodev1.SyncsResponse{Sync: response}); err != nil {
			return err
		}
		if endRest = func() {}; response.RestMs > 0 {
			endRest = h.wakeOnNews(stream.Send)
		}
	}
}

// EndStreamsOnDrain makes Drain end the streams of agents also while they wait for the next Sync.
func (s *Service) EndStreamsOnDrain(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body := r.Body; r.URL.Path == nodev1connect.AgentServiceSyncsProcedure {
			defer context.AfterFunc(s.core.Serving, func() { body.Close() })()
		}
		next.ServeHTTP(w, r)
	})
}

// seen returns a view at or above what the agent has seen. A controller that lags says so: an answer from an older state
// could order what is over.
func (s *Service) seen(ctx context.Context, seen *apiv1.Revision) (*fsm.View, error) {
	if view := s.core.Replica.View(); records.CompareRevisions(view.Revision(), seen) >= 0 {
		return view, nil
	}
	ctx, cancel := context.WithTimeout(ctx, core.BehindWait)
	defer cancel()
	return s.core.ViewAt(ctx, seen)
}

// stranger reports whether the agent must join again: its node is unknown or was lost, it is another life than the one
// that joined last, or a new incarnation has begun.
func stranger(view *fsm.View, request *nodev1.SyncRequest) bool {
	if seen := request.Seen.GetIncarnation(); seen != 0 && seen < view.Incarnation() {
		return true
	}
	node := view.Node(request.Node)
	return node == nil || node.State == apiv1.NodeState_NODE_STATE_DOWN || node.Epoch != request.Epoch ||
		node.Instance.GetBootId() != request.Instance.GetBootId() || node.Instance.GetNonce() != request.Instance.GetNonce()
}

// hold is one Sync that is being answered.
type hold struct {
	service    *Service
	request    *nodev1.SyncRequest
	session    *session
	superseded <-chan struct{}
	// mayRest: the Sync came on a stream, over which the agent can be woken.
	mayRest bool
	// acknowledged is the journal line up to which reports are in the replicated state.
	acknowledged uint64
}

// limit is how long the Sync may be held: what the agent asks for, but at most a third of the lease. Reports are given
// that third in any case.
func (h *hold) limit(view *fsm.View) time.Duration {
	third := time.Duration(view.Settings().GetLeaseMs()) * time.Millisecond / 3
	if asked := time.Duration(h.request.HoldMs) * time.Millisecond; len(h.request.Reports) == 0 && asked < third {
		return asked
	}
	return third
}

// wait holds the Sync.
func (h *hold) wait(ctx context.Context) (*nodev1.SyncResponse, error) {
	changed, done := h.service.hub.Node(h.request.Node)
	defer done()
	view := h.service.core.Replica.View() // after the registration; never older than what the caller has checked
	limit := h.limit(view)
	wasHurried := h.session.hurried.Swap(false)
	if wasHurried && !h.mayRest && view.PoweredNodeCount() > scatterAbove {
		// Agents that waited for a lease got it at the same moment, and would come back together for ever.
		limit -= rand.N(limit*3/4 + 1)
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	arrived := time.Now()
	end := arrived.Add(limit)
	lease := time.Duration(view.Settings().GetLeaseMs()) * time.Millisecond
	if h.request.Witnesses != nil {
		// An agent that has backed off waits for this Sync's grant. An older one could expire before the next Sync is answered.
		h.session.dropGrantBefore(arrived.Add(-lease / 2))
	}
	for {
		if h.hasNewsOrQuestions(view) {
			return h.answer(view), nil
		}
		if h.mayRest && h.session.isGranted(h.request.Sequence) {
			response := h.answer(view)
			if response.Unchanged {
				granted := max(lease, time.Duration(response.Grant.GetLeaseMs())*time.Millisecond)
				response.RestMs = restFor(granted, view.PoweredNodeCount(), arrived, wasHurried)
			}
			return response, nil
		}
		if due, waiting := h.session.grantDue(h.request.LastGrant, lease); waiting && due.Before(end) {
			untilDue := time.Until(due)
			if untilDue <= 0 {
				h.session.hurried.Store(true)
				return h.answer(view), nil
			}
			timer.Reset(untilDue)
		}
		select {
		case <-changed:
			if view.PoweredNodeCount() > scatterAbove && !h.service.crowd.Pass(timer.C) {
				return h.answer(h.service.core.Replica.View()), nil
			}
		case <-h.session.wake:
		case <-timer.C:
			return h.answer(h.service.core.Replica.View()), nil
		case <-h.superseded:
			return &nodev1.SyncResponse{Revision: view.Revision(), Unchanged: true}, nil
		case <-h.service.core.Serving.Done():
			return nil, h.service.core.RefuseAsLeaving()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		view = h.service.core.Replica.View()
		if err := h.service.core.RefuseIfQuarantined(""); err != nil {
			return nil, err
		}
	}
}

func (h *hold) hasNewsOrQuestions(view *fsm.View) bool {
	return h.news(view) || h.session.unasked(named(h.service.neighbours.questionsFor(view, h.request.Node)), false)
}

// news reports whether a view has something for the node that the agent does not hold.
func (h *hold) news(view *fsm.View) bool {
	return stranger(view, h.request) || h.request.Holds == nil ||
		records.CompareRevisions(view.NodeTouched(h.request.Node), h.request.Holds) > 0
}

// answer makes the response from a view.
func (h *hold) answer(view *fsm.View) *nodev1.SyncResponse {
	response := &nodev1.SyncResponse{Revision: view.Revision(), Acknowledged: h.acknowledged, ControllerTime: timestamppb.New(clustertime.Now())}
	if view.StateTime().After(response.ControllerTime.AsTime()) {
		response.StateTime = view.Now()
	}
	if stranger(view, h.request) {
		response.Rejoin = true
		return response
	}
	response.EndedImageJobs = endedJobs(view, h.request.ImageJobs)
	response.ReleasedJobs = releasedJobs(view, view.Node(h.request.Node), h.request.LocalDirJobs)
	response.Position, response.Restore = fsm.PositionOf(view), records.OpenRestore(view)
	settings := view.Settings()
	if ends := h.endsOfLateWork(view); len(ends) > 0 || h.news(view) || h.confirmsEndOfLateWork(view) {
		response.Desired = append(desired.Attempts(view, h.request.Node, h.service.gangs), ends...)
		response.Settings = settings
	} else {
		response.Unchanged = true
	}
	h.service.gangs.Shorten(h.request, response)
	response.Spares, response.CacheReaders = desired.Warming(view, h.request.Node)
	node := view.Node(h.request.Node)
	response.DrainedByOperator = node.GetDrain() && !node.GetDrainedByHealth() && node.GetResumeTime() == nil &&
		node.GetDrainCause() == apiv1.DrainCause_DRAIN_CAUSE_UNSPECIFIED
	response.Resumes = node.GetResumes()
	response.FeatureLevel = view.Level()
	response.HostAccess = h.service.hostAccessFor(view, h.request.HostAccess)
	if mayLackWitnesses(view, node, h.request) {
		response.Witnesses = WitnessesFor(view, h.request.Node, h.request.Witnesses)
	}
	response.TestWanted, response.Repair = node.GetUntested(), repairOrder(node)
	response.Questions = h.service.neighbours.questionsFor(view, h.request.Node)
	h.session.unasked(named(response.Questions), true)
	if sequence := h.session.deliver(h.request.LastGrant); sequence > 0 {
		lease, _ := fsm.Leases(view)
		response.Grant = &nodev1.Grant{Sequence: sequence, LeaseMs: uint32(lease.Milliseconds()), FenceWindowMs: settings.GetFenceWindowMs()}
	}
	// An agent with a lease ignores a book that comes without a grant. The book is as new as the grant: the view may be from before its commit.
	if response.Grant != nil || h.request.LastGrant == 0 {
		response.PeerBook = h.service.peerBookFor(h.service.core.Replica.View(), h.request, h.session)
	}
	if r := h.service.rosterAt(view); h.session.tell(r.fingerprint) {
		response.Members = r.members
	}
	return response
}

// roster is the controllers as agents are told of them.
type roster struct {
	view        *fsm.View
	leader      string
	members     []*apiv1.Member
	fingerprint string
}

// rosterAt makes it once for a view and a leader, however many agents ask. A change of members is followed by another view within a renewal of leases.
func (s *Service) rosterAt(view *fsm.View) *roster {
	r, leader := s.roster.Load(), s.core.Replica.Leader().ID
	if r == nil || r.view != view || r.leader != leader {
		members := s.core.Members(view)
		r = &roster{view, leader, members, fingerprint(members)}
		s.roster.Store(r)
	}
	return r
}

// named tells questions from others.
func named(questions []*nodev1.PeerQuestion) string {
	var b strings.Builder
	for _, q := range questions {
		fmt.Fprintf(&b, "%d %d %d.%d.%d;", q.Node, q.Epoch, q.JobId, q.Fence.GetAttempt(), q.Fence.GetPlacement())
	}
	return b.String()
}

func fingerprint(members []*apiv1.Member) string {
	var b strings.Builder
	for _, m := range members {
		fmt.Fprintf(&b, "%s %s %s %t;", m.Id, m.Name, m.ApiAddress, m.Leader)
	}
	return b.String()
}

// maxImageJobs bounds the jobs that one Sync asks about. The agent asks about the others in later Syncs.
const maxImageJobs = 1000

// endedJobs returns the jobs among ids that have ended or have left the state, so that a node may evict their images.
func endedJobs(view *fsm.View, ids []uint32) []uint32 {
	var ended []uint32
	for _, id := range ids[:min(len(ids), maxImageJobs)] {
		if job := view.Job(id); job == nil || state.Ended(job.Status.State) {
			ended = append(ended, id)
		}
	}
	return ended
}

// releasedJobs returns the jobs among ids that neither run on a node nor keep it, so that it may delete their local directories.
func releasedJobs(view *fsm.View, node *apiv1.Node, ids []uint32) (released []uint32) {
	for _, id := range ids[:min(len(ids), maxImageJobs)] {
		isJobs := func(owner uint64) bool {
			job, _ := state.UnpackAttempt(owner)
			return job == id
		}
		if !slices.ContainsFunc(node.GetOwners(), isJobs) && !progress.MayNeedLocalDirs(view, id) {
			released = append(released, id)
		}
	}
	return released
}
