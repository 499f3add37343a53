package identity

import (
	"context"
	"crypto/x509"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

// confirmTimeout bounds a linearizable read that a waiting caller did not ask for.
const confirmTimeout = 2 * time.Second

// CheckCredential refuses a revoked certificate. A controller that lags could mistake a host that has joined again for its
// predecessor, so a doubtful case is judged by the newest state. Without that state the caller is told to try again.
func (s *Service) CheckCredential(ctx context.Context, credential rpc.Credential) error {
	local := s.core.Replica.View()
	refusal, certain := s.findRevocation(local, credential)
	if refusal == nil || certain {
		return rpc.FromDetail(refusal)
	}
	if isGreeting(ctx, credential) && s.mayLag(local) {
		return nil // controllers at new addresses have no leader to ask until they have greeted each other
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return err
	}
	if credential.Role == rpc.RoleNode && identity.IsLostEnrolment(view, credential.Name, credential.Key, pki.IssueTime(credential.NotBefore)) {
		if view, err = s.repeatLostEnrolment(ctx, credential); err != nil {
			return err
		}
	}
	refusal, _ = s.findRevocation(view, credential)
	return rpc.FromDetail(refusal)
}

// isGreeting reports whether a call is the one by which controllers find each other (rpc/server/discovery.go).
func isGreeting(ctx context.Context, credential rpc.Credential) bool {
	call, ok := connect.CallInfoForServerContext(ctx)
	return ok && credential.Role == rpc.RoleController && call.Spec.Procedure == peerv1connect.PeerServiceStatusProcedure
}

// CheckOperatorHost refuses an operator whose token comes from a host that is not trusted.
func (s *Service) CheckOperatorHost(principal *apiv1.Principal) error {
	return rpc.FromDetail(access.CheckOperatorHost(s.core.Replica.View(), principal))
}

// findRevocation returns the refusal for a revoked certificate, or nil. It is certain if no later state can accept the certificate.
func (s *Service) findRevocation(view *fsm.View, credential rpc.Credential) (refusal *apiv1.ErrorDetail, certain bool) {
	isController := credential.Role == rpc.RoleController
	refusal = identity.CheckCertificate(view, credential.Name, isController, credential.Key)
	if refusal == nil {
		return nil, true
	}
	if isController && credential.Name == s.core.Self.GetName() && credential.Key == s.ownKey() {
		return nil, true // a restored controller has new keys, and must be able to register them
	}
	host := access.HostRecord(view, credential.Name)
	keyIsRecorded := credential.Key == host.AgentKey || credential.Key == host.ControllerKey
	return refusal, host.RemoveTime != nil && keyIsRecorded
}

// CheckRaftPeer refuses a controller whose certificate is revoked or from a retired CA. It never waits. A doubtful certificate
// is accepted while this controller's state may lag, because it may need this very peer to catch up.
func (s *Service) CheckRaftPeer(certificate *x509.Certificate) error {
	if s.live != nil {
		if err := s.live.CheckIssuer(certificate); err != nil {
			return err
		}
	}
	credential, err := rpc.CredentialOf(certificate)
	if err != nil {
		return err
	}
	view := s.core.Replica.View()
	refusal, certain := s.findRevocation(view, credential)
	if !certain && s.mayLag(view) {
		return nil
	}
	return rpc.FromDetail(refusal)
}

// mayLag reports whether a view may lack the join of a controller that this one needs. The snapshot of a restored cluster, for
// example, has the leader's name with its former key. And a restarted controller has only its snapshot, even as the leader, until a
// quorum has committed an entry of the present term.
func (s *Service) mayLag(view *fsm.View) bool {
	leader, terms := s.core.Replica.Leader(), view.Terms()
	hasPresentTerm := len(terms) > 0 && terms[len(terms)-1].Term == leader.Term
	return !hasPresentTerm || view.Member(leader.ID) == nil || view.Member(s.core.Replica.ID()) == nil
}

// ownKey returns the fingerprint of this controller's key, or "" if it has none.
func (s *Service) ownKey() string {
	if s.live == nil {
		return ""
	}
	return rpc.KeyFingerprint(s.live.Current().Certificate.Leaf)
}

// repeatLostEnrolment registers a pool's machine whose enrolment a restore has lost, and returns a view that has it.
func (s *Service) repeatLostEnrolment(ctx context.Context, credential rpc.Credential) (*fsm.View, error) {
	host := &apiv1.Host{
		Name: credential.Name, Role: apiv1.HostRole_HOST_ROLE_NODE, AgentKey: credential.Key,
		JoinTime: timestamppb.New(pki.IssueTime(credential.NotBefore)),
	}
	return s.core.CommitAndView(ctx, &logv1.Command{
		Principal: s.core.Principal(),
		Op:        &logv1.Command_RegisterHost{RegisterHost: &logv1.RegisterHost{Host: host}},
	})
}
