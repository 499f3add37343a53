package disaster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

// FindNodesOfOtherCA returns some nodes of a state that now have a certificate from another CA than the one that would sign after a
// restore. They would refuse the restored controller.
func FindNodesOfOtherCA(ctx context.Context, state *fsm.View, signer *pki.CA) []string {
	roots := x509.NewCertPool()
	roots.AddCert(signer.Certificate())
	if rotation := identity.Rotation(state); identity.IsRotating(rotation) && identity.NewCASigns(rotation) {
		roots.AppendCertsFromPEM(signer.PEM()) // a node that still has its old certificate trusts the new CA
	}
	names := map[string]string{}
	for n := range state.Nodes() {
		names[n.Spec.GetAgentAddress()] = n.Spec.GetName()
	}
	return askAll(sampleAgents(state), func(address string) (string, bool) {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: probeTimeout}, Config: &tls.Config{InsecureSkipVerify: true}} // nothing is sent
		connection, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			return "", false
		}
		defer connection.Close()
		chain := connection.(*tls.Conn).ConnectionState().PeerCertificates
		_, isUnknown := errors.AsType[x509.UnknownAuthorityError](rpc.CheckPeer(chain, roots, rpc.RoleNode, ""))
		return names[address], isUnknown && chain[0].Subject.CommonName == names[address]
	})
}
