package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/outage"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// clusterService is apiv1connect.ClusterServiceHandler.
type clusterService struct{ *Server }

// ListNodes returns nodes, in natural order of their names, and all partitions.
func (s clusterService) ListNodes(ctx context.Context, request *apiv1.ListNodesRequest) (*apiv1.ListNodesResponse, error) {
	if err := intake.CheckCount("node names", len(request.Names), intake.MaxNames); err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	if request.EventsStartTime != nil {
		return &apiv1.ListNodesResponse{Events: selectNodeEvents(ctx, view, request), Info: s.core.ReadInfo(view)}, nil
	}
	response := &apiv1.ListNodesResponse{Partitions: view.Configuration().GetPartitions(), Info: s.core.ReadInfo(view)}
	if len(request.Names) == 0 {
		response.Nodes = slices.Collect(view.Nodes())
	}
	for _, name := range request.Names {
		node := view.NodeByName(name)
		if node == nil {
			return nil, rpc.Refuse(connect.CodeNotFound, "NODE_UNKNOWN", "node "+name,
				fmt.Sprintf("there is no node %s in this cluster; `sinfo -N` lists those that have joined", name))
		}
		response.Nodes = append(response.Nodes, node)
	}
	viewer := jobview.ViewerOf(ctx, view)
	for i, node := range response.Nodes {
		response.Nodes[i] = viewer.Node(node)
	}
	slices.SortFunc(response.Nodes, func(a, b *apiv1.Node) int {
		return notation.Compare(a.Spec.GetName(), b.Spec.GetName())
	})
	if request.Page != nil {
		if response.Nodes, response.NextToken, err = cutNodePage(response.Nodes, request.Page); err != nil {
			return nil, err
		}
	}
	if request.Read.GetConsistency() != apiv1.ReadConsistency_READ_CONSISTENCY_STALE {
		s.askLiveness(ctx, response, request.WithLoads)
	}
	explainAbsentAgents(response, clustertime.Now())
	response.NoReservations = !hasReservations(view)
	return response, nil
}

// UpdateNodes drains or resumes nodes or their GPUs, or declares nodes dead.
func (s clusterService) UpdateNodes(ctx context.Context, request *apiv1.UpdateNodesRequest) (*apiv1.UpdateNodesResponse, error) {
	untrusted := access.CheckOperatorHost(s.core.Replica.View(), rpc.PrincipalOf(ctx))
	_, comments := request.Change.(*apiv1.UpdateNodesRequest_Comment)
	changesGPUs := request.GetDrainGpus() != nil || request.GetResumeGpus() != nil
	mayBeOwn := request.GetDrain() || request.GetResume() || request.GetDown() || comments || changesGPUs
	if untrusted != nil && (len(request.Names) != 1 || !mayBeOwn) {
		return nil, rpc.FromDetail(untrusted)
	}
	if err := intake.CheckCount("node names", len(request.Names), intake.MaxNames); err != nil {
		return nil, err
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if request.Change == nil { // After Accept, which tells a newer client that its change is unknown here.
		return nil, intake.Malformed("change", "the request specifies no change to the nodes")
	}
	command.Op = &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: intake.WithoutRequestID(request)}}
	before := s.core.Replica.View()
	result, err := s.core.Commit(ctx, command, false)
	if err != nil {
		return nil, err
	}
	response := &apiv1.UpdateNodesResponse{Refusals: result.Refusals, Revision: result.Revision}
	mayStrand := request.GetDrain() || request.GetDrainGpus() != nil || request.GetDown() || request.GetFenced() || request.GetFeatures() != nil
	if mayStrand && untrusted == nil { // A host that takes itself out of service reads no warning.
		response.Warnings = s.warnOfStrandedAt(ctx, before, result.Revision)
	}
	if request.GetDrain() && untrusted == nil {
		if after, err := s.core.ViewAt(ctx, result.Revision); err == nil { // Otherwise the warning above says that nothing is known.
			response.Warnings = append(response.Warnings, warnOfOtherDeadlines(before, after, request)...)
		}
	}
	return response, nil
}

// Configure replaces the configuration.
func (s clusterService) Configure(ctx context.Context, request *apiv1.ConfigureRequest) (*apiv1.ConfigureResponse, error) {
	if request.Configuration == nil {
		return nil, intake.Malformed("configuration", "the request has no configuration")
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	change, err := changeOf(request.Configuration, request.Expected, nil)
	if err != nil {
		return nil, err
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	// A client that predates node pools leaves them out when it rewrites the configuration.
	change.KeepNodePools = len(change.Configuration.NodePools) == 0 && len(view.Configuration().GetNodePools()) > 0
	outcome, err := s.changeConfiguration(ctx, command, change, false)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ConfigureResponse{Revision: outcome.Revision}
	if change.KeepNodePools {
		response.Warnings = append(response.Warnings, "the configuration names no node pools, so the present ones stay; remove them with `muster apply`")
	}
	for _, warning := range outcome.Warnings {
		response.Warnings = append(response.Warnings, warning.Sentence)
	}
	for _, jobs := range outcome.Affected {
		response.Warnings = append(response.Warnings, rpc.DescribeAffected(jobs))
	}
	return response, nil
}

// GetCluster describes the cluster. Members that do not answer in time have no applied index.
func (s clusterService) GetCluster(ctx context.Context, request *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := s.describeCluster(ctx, view)
	if request.WithCalls {
		response.Calls = s.gatherCalls(ctx, view, response.Members)
	}
	if request.WithAttention {
		response.Attention = s.listAttention(view, response, rpc.PrincipalOf(ctx))
	}
	response.Scheduler = jobview.ViewerOf(ctx, view).Scheduler(response.Scheduler)
	return response, nil
}

// describeCluster asks the members. Its alarms may name any job.
func (s *Server) describeCluster(ctx context.Context, view *fsm.View) *apiv1.GetClusterResponse {
	response := &apiv1.GetClusterResponse{
		Configuration:     view.Configuration(),
		EffectiveSettings: view.Settings(),
		Level:             view.Level(),
		Term:              s.replica.Leader().Term,
		Digest:            fmt.Sprintf("%016x", view.Digest()),
		Info:              s.core.ReadInfo(view),
		AnsweredBy:        s.replica.ID(),
		JobsByState:       map[string]uint64{},
		UserLimits:        describeUserLimits(view),
		ControllerUid:     proto.Uint32(uint32(os.Geteuid())),
		ControllerTime:    timestamppb.New(clustertime.Now()),
	}
	_, response.AccessWarnings = clusterconfig.CheckPartitionLists(view, view.Configuration())
	response.CertificateWarnings = s.identity.CertificateWarnings(view, clustertime.Now())
	for state, n := range view.JobCounts() {
		response.JobsByState[notation.EnumName(state)] = uint64(n)
	}
	if s.replica.Leader().IsSelf {
		response.Scheduler = s.control.Status()
	}
	response.Members = s.core.Members(view)
	leaders, followerAlarms := s.askMembers(ctx, response.Members)
	if response.Scheduler == nil {
		response.Scheduler = leaders
		followerAlarms = append(followerAlarms, s.ownFollowerAlarms()...)
	}
	if response.Scheduler != nil {
		response.Scheduler.Alarms = append(response.Scheduler.Alarms, followerAlarms...)
	}
	addStorageAlarms(response, view)
	return response
}

// ownFollowerAlarms returns the alarms of this controller while it follows. A server that never leads needs no Config.Control.
func (s *Server) ownFollowerAlarms() []string {
	if s.control == nil {
		return nil
	}
	return s.control.Status().GetAlarms()
}

// askMembers fills in what only the members themselves know, and what is wrong with them. It returns what the leader
// says of its scheduler, which is nil if that is this member or did not answer, and the alarms of the other followers.
func (s *Server) askMembers(ctx context.Context, members []*apiv1.Member) (scheduler *apiv1.SchedulerStatus, followerAlarms []string) {
	ctx, cancel := context.WithTimeout(ctx, core.StatusTimeout)
	defer cancel()
	reached := map[string]string{} // where Raft reaches each
	for _, server := range s.replica.Servers() {
		reached[server.ID] = server.Address
	}
	alarms := make([][]string, len(members))
	var group sync.WaitGroup
	for i, member := range members {
		if member.Id == s.replica.ID() {
			member.AppliedIndex = s.replica.View().Revision().GetIndex()
			member.Quarantine, member.Troubles = s.replica.Quarantined(), s.listStalls()
			if s.replica.DiskFull() {
				member.Troubles = append(member.Troubles, diskFull)
			}
			group.Go(func() {
				announced := s.replica.View().Member(member.Id).GetApiAddress() // member has the address of this process
				if s.hasTwinAt(ctx, announced) {
					member.Troubles = append(member.Troubles, "a duplicate of it is running at "+announced)
				}
			})
			continue
		}
		if member.ApiAddress == "" {
			member.Troubles = append(member.Troubles, "has not announced itself yet")
			continue
		}
		group.Go(func() {
			status, err := s.peers.At(member.ApiAddress).Status(ctx, &peerv1.StatusRequest{})
			switch {
			case errors.Is(err, rpc.ErrWrongPeer):
				member.Troubles = append(member.Troubles, "its certificate is not accepted: "+errdetail.Sentence(err))
			case err != nil:
				member.Troubles = append(member.Troubles, "does not answer")
			case status.GetMember().GetId() != member.Id:
				member.Troubles = append(member.Troubles, "another controller answers at its address: "+status.GetMember().GetId())
			default:
				if member.Leader { // only one is
					scheduler = status.Scheduler
				}
				alarms[i] = status.Alarms
				member.AppliedIndex = status.Member.AppliedIndex
				member.Quarantine, member.Troubles = status.Member.Quarantine, status.Member.Troubles
				// A controller that was rolled back may not have announced that yet.
				member.Version, member.SupportedLevel = status.Member.Version, status.Member.SupportedLevel
				if status.DiskFull {
					member.Troubles = append(member.Troubles, diskFull)
				}
				if at := reached[member.Id]; at != "" && at != status.Member.RaftAddress {
					member.Troubles = append(member.Troubles, fmt.Sprintf(
						"advertises %s, but the other controllers reach it at %s: its data directory was moved or copied", status.Member.RaftAddress, at))
				}
			}
		})
	}
	group.Wait()
	newest := uint64(0)
	for _, member := range members {
		newest = max(newest, member.AppliedIndex)
	}
	for _, member := range members {
		if lacks := newest - member.AppliedIndex; member.AppliedIndex > 0 && lacks >= behindEntries {
			member.Troubles = append(member.Troubles, fmt.Sprintf("%d entries behind", lacks))
		}
	}
	return scheduler, slices.Concat(alarms...)
}

const diskFull = "disk full"

// listStalls returns this controller's stall, if it has one, as the troubles of a Member.
func (s *Server) listStalls() []string {
	if stall := s.core.ExplainStall(); stall != "" {
		return []string{stall}
	}
	return nil
}

// changed lists the members after a change: with a leader, if one is found soon, and with what they say of themselves.
func (s *Server) changed(ctx context.Context) *apiv1.ChangeMemberResponse {
	waiting, cancel := context.WithTimeout(ctx, newLeaderWait)
	defer cancel()
	for {
		changed := s.replica.LeaderChanged() // before Leader, so that no change is missed
		if s.replica.Leader().ID != "" || !wake.SleepOrWake(waiting, newLeaderWait, changed) {
			break
		}
	}
	members := s.core.Members(s.replica.View())
	s.askMembers(ctx, members)
	return &apiv1.ChangeMemberResponse{Members: members}
}

// ChangeMember adds, promotes or removes a controller, moves leadership or raises the level. Each of these may be asked
// for again without harm.
func (s clusterService) ChangeMember(ctx context.Context, request *apiv1.ChangeMemberRequest) (*apiv1.ChangeMemberResponse, error) {
	if err := intake.CheckKnown(request); err != nil {
		return nil, err
	}
	principal := rpc.PrincipalOf(ctx)
	if add, ok := request.Change.(*apiv1.ChangeMemberRequest_AddLearner); ok &&
		principal.Kind == apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER && add.AddLearner.GetName() != principal.Name {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, rpc.Caller(principal), fmt.Sprintf(
			"controller %s may add only itself, not %q", principal.Name, add.AddLearner.GetName()))
	}
	if raise, ok := request.Change.(*apiv1.ChangeMemberRequest_RaiseLevel); ok {
		return s.raiseLevel(ctx, raise.RaiseLevel, request.DryRun)
	}
	if request.DryRun {
		return nil, intake.Malformed("dry_run", "only a raise of the feature level has a dry run")
	}
	if request.GetRemove() == s.replica.ID() && s.stepAside(ctx) {
		return nil, s.core.RefuseAsFollower()
	}
	// Moving leadership to "any other" must not be done again by the other: it is done once somebody else leads.
	change, isTransfer := request.Change.(*apiv1.ChangeMemberRequest_Transfer)
	first, toAny := s.replica.Leader().ID, isTransfer && change.Transfer == "-"
	moved := func() bool { now := s.replica.Leader().ID; return toAny && first != "" && now != "" && now != first }
	err := s.core.OnLeader(ctx, "the membership change", s.core.MayRetry,
		func(ctx context.Context) (err error) {
			if !moved() {
				_, err = s.changeMember(ctx, request)
			}
			return err
		},
		func(ctx context.Context, leader core.PeerClient) error {
			if moved() {
				return nil
			}
			_, err := leader.ChangeMember(ctx, &peerv1.ChangeMemberRequest{Change: request})
			return err
		})
	if err != nil {
		return nil, err
	}
	return s.changed(ctx), nil
}

// raiseLevel raises the feature level.
func (s *Server) raiseLevel(ctx context.Context, target uint32, dryRun bool) (*apiv1.ChangeMemberResponse, error) {
	if !dryRun {
		_, err := s.core.Commit(ctx, &logv1.Command{Principal: rpc.PrincipalOf(ctx),
			Op: &logv1.Command_RaiseLevel{RaiseLevel: &logv1.RaiseLevel{Level: target}}}, true)
		if err != nil {
			return nil, err
		}
	}
	return s.changed(ctx), nil
}

// silentReason is shown for a node that is up but silent. Without a lease keeper the controllers cannot tell the two causes apart.
const silentReason = "agent or node is down: not responding"

// explainAbsentAgents gives a reason to the listed nodes that take no work because their agents are away and that have no other reason, so
// that `sinfo -R` and clients of every version show it. The state is not changed.
func explainAbsentAgents(response *apiv1.ListNodesResponse, now time.Time) {
	silentFor := make(map[uint32]time.Duration, len(response.Silent))
	for _, silent := range response.Silent {
		silentFor[silent.GetNode()] = time.Duration(silent.GetSilentMs()) * time.Millisecond
	}
	for i, node := range response.Nodes {
		silence, silent := silentFor[node.GetNumber()]
		away := outage.Find(node)
		if node.GetReason() != "" || (away == nil && !silent) {
			continue
		}
		explained := proto.CloneOf(node)
		explained.Reason, explained.ReasonBy, explained.ReasonTime = away.GetReason(), "muster", away.GetSince()
		if silent {
			explained.Reason, explained.ReasonTime = silentReason, timestamppb.New(now.Add(-silence))
		}
		response.Nodes[i] = explained
	}
}
