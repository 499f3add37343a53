package server

import (
	"context"
	"crypto/x509"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// confirmTimeout bounds a linearizable read that a waiting caller did not ask for.
	confirmTimeout = 2 * time.Second
	// maxRevokedHostsForAgents bounds what every agent is sent after a removal. Controllers refuse all removed hosts.
	maxRevokedHostsForAgents = 4096
)

// hostRules is rpc.HostRules by the replicated state.
type hostRules struct{ *Server }

// CheckCredential refuses a revoked certificate. A controller that lags could mistake a host that has joined again for its
// predecessor, so a doubtful case is judged by the newest state. Without that state the caller is told to try again.
func (s hostRules) CheckCredential(ctx context.Context, credential rpc.Credential) error {
	local := s.replica.View()
	refusal, certain := s.findRevocation(local, credential)
	if refusal == nil || certain {
		return rpc.FromDetail(refusal)
	}
	if isGreeting(ctx, credential) && s.mayLag(local) {
		return nil // controllers at new addresses have no leader to ask until they have greeted each other
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	view, err := s.view(ctx, nil)
	if err != nil {
		return err
	}
	if credential.Role == rpc.RoleNode && fsm.IsLostEnrolment(view, credential.Name, credential.Key, pki.IssueTime(credential.NotBefore)) {
		if view, err = s.repeatLostEnrolment(ctx, credential); err != nil {
			return err
		}
	}
	refusal, _ = s.findRevocation(view, credential)
	return rpc.FromDetail(refusal)
}

// isGreeting reports whether a call is the one by which controllers find each other (discovery.go).
func isGreeting(ctx context.Context, credential rpc.Credential) bool {
	call, ok := connect.CallInfoForServerContext(ctx)
	return ok && credential.Role == rpc.RoleController && call.Spec.Procedure == peerv1connect.PeerServiceStatusProcedure
}

func (s hostRules) CheckOperatorHost(principal *apiv1.Principal) error {
	return rpc.FromDetail(fsm.CheckOperatorHost(s.replica.View(), principal))
}

// findRevocation returns the refusal for a revoked certificate, or nil. It is certain if no later state can accept the certificate.
func (s *Server) findRevocation(view *fsm.View, credential rpc.Credential) (refusal *apiv1.ErrorDetail, certain bool) {
	isController := credential.Role == rpc.RoleController
	refusal = fsm.CheckCertificate(view, credential.Name, isController, credential.Key)
	if refusal == nil {
		return nil, true
	}
	if isController && credential.Name == s.self.GetName() && credential.Key == s.ownKey() {
		return nil, true // a restored controller has new keys, and must be able to register them
	}
	host := fsm.HostRecord(view, credential.Name)
	keyIsRecorded := credential.Key == host.AgentKey || credential.Key == host.ControllerKey
	return refusal, host.RemoveTime != nil && keyIsRecorded
}

// CheckRaftPeer refuses a controller whose certificate is revoked or from a retired CA. It never waits. A doubtful certificate
// is accepted while this controller's state may lag, because it may need this very peer to catch up.
func (s *Server) CheckRaftPeer(certificate *x509.Certificate) error {
	if s.identity != nil {
		if err := s.identity.CheckIssuer(certificate); err != nil {
			return err
		}
	}
	credential, err := rpc.CredentialOf(certificate)
	if err != nil {
		return err
	}
	view := s.replica.View()
	refusal, certain := s.findRevocation(view, credential)
	if !certain && s.mayLag(view) {
		return nil
	}
	return rpc.FromDetail(refusal)
}

// mayLag reports whether a view may lack the join of a controller that this one needs. The snapshot of a restored cluster, for
// example, has the leader's name with its former key. And a restarted controller has only its snapshot, even as the leader, until a
// quorum has committed an entry of the present term.
func (s *Server) mayLag(view *fsm.View) bool {
	leader, terms := s.replica.Leader(), view.Terms()
	hasPresentTerm := len(terms) > 0 && terms[len(terms)-1].Term == leader.Term
	return !hasPresentTerm || view.Member(leader.ID) == nil || view.Member(s.replica.ID()) == nil
}

// ownKey returns the fingerprint of this controller's key, or "" if it has none.
func (s *Server) ownKey() string {
	if s.identity == nil {
		return ""
	}
	return rpc.KeyFingerprint(s.identity.Current().Certificate.Leaf)
}

// cachedHostAccess is what agents are told about other hosts, with the revisions of the entries that it was made from.
type cachedHostAccess struct {
	madeFrom [3]state.Rev
	access   *apiv1.HostAccess
}

// hostAccessFor returns what an agent must know about other hosts, or nil if the version that it has is current.
func (s *Server) hostAccessFor(view *fsm.View, agentVersion uint64) *apiv1.HostAccess {
	madeFrom := [3]state.Rev{
		view.EntriesChanged(state.EntryHost), view.EntriesChanged(state.EntryHostPolicy), view.EntriesChanged(state.EntryUser),
	}
	cached := s.hostAccess.Load()
	if cached == nil || cached.madeFrom != madeFrom {
		cached = &cachedHostAccess{madeFrom: madeFrom, access: buildHostAccess(view)}
		s.hostAccess.Store(cached)
	}
	if cached.access.Version == agentVersion {
		return nil
	}
	return cached.access
}

// buildHostAccess returns the lists sorted by name.
func buildHostAccess(view *fsm.View) *apiv1.HostAccess {
	access := &apiv1.HostAccess{RequireTrust: fsm.RequiresTrust(view)}
	var revoked []*apiv1.Host
	for entry := range view.Entries(state.EntryHost) {
		host := entry.GetHost()
		if access.RequireTrust && host.Trusted {
			access.TrustedHosts = append(access.TrustedHosts, host.Name)
		}
		if host.RemoveTime != nil || host.NameReused {
			revoked = append(revoked, host)
		}
	}
	for entry := range view.Entries(state.EntryUser) {
		if user := entry.GetUser(); access.RequireTrust && user.GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR {
			access.OperatorUsers = append(access.OperatorUsers, user.Name)
		}
	}
	access.RevokedHosts = listRevokedHosts(revoked)
	if encoded, _ := (proto.MarshalOptions{Deterministic: true}).Marshal(access); len(encoded) > 0 { // the names were decoded before
		hash := fnv.New64a()
		hash.Write(encoded)
		access.Version = hash.Sum64() | 1
	}
	return access
}

// listRevokedHosts keeps the most recent revocations.
func listRevokedHosts(hosts []*apiv1.Host) []*apiv1.RevokedHost {
	lastChange := func(host *apiv1.Host) time.Time {
		if host.RemoveTime != nil {
			return host.RemoveTime.AsTime()
		}
		return host.JoinTime.AsTime()
	}
	slices.SortStableFunc(hosts, func(a, b *apiv1.Host) int { return lastChange(b).Compare(lastChange(a)) })
	var list []*apiv1.RevokedHost
	for _, host := range hosts[:min(len(hosts), maxRevokedHostsForAgents)] {
		item := &apiv1.RevokedHost{Name: host.Name}
		if host.RemoveTime == nil {
			item.AgentKey = host.AgentKey
		}
		list = append(list, item)
	}
	slices.SortFunc(list, func(a, b *apiv1.RevokedHost) int { return strings.Compare(a.Name, b.Name) })
	return list
}
