package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"sync/atomic"

	"github.com/muster-hpc/muster/rpc"
)

// agentRoots are the CAs that the local agent trusts. A command can outlive a rotation of the CA, so it asks the agent
// again with each new token, and before it refuses a server whose CA it does not know.
type agentRoots struct {
	voucher *voucher
	pool    atomic.Pointer[x509.CertPool]
}

func (r *agentRoots) set(caPEM []byte) error {
	pool, err := rpc.Roots(caPEM)
	if err != nil {
		return err
	}
	r.pool.Store(pool)
	return nil
}

// checkingTLS is rpc.CheckingTLS for the CAs in force.
func (r *agentRoots) checkingTLS(role rpc.Role) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the chain
		VerifyConnection:   func(state tls.ConnectionState) error { return r.checkPeer(state.PeerCertificates, role) },
	}
}

func (r *agentRoots) checkPeer(chain []*x509.Certificate, role rpc.Role) error {
	err := rpc.CheckPeer(chain, r.pool.Load(), role, "")
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); !unknown {
		return err
	}
	answer, askErr := r.voucher.vouch(context.Background()) // vouch has its own timeout
	if askErr != nil {
		// The agent may be restarting. Unlike ErrWrongPeer, this error lets the call try again.
		return errors.New("the server's CA is unknown, and the local agent cannot be asked for the cluster's CAs: " + rpc.Sentence(askErr))
	}
	if r.set(answer.CaPem) != nil {
		return err
	}
	return rpc.CheckPeer(chain, r.pool.Load(), role, "")
}
