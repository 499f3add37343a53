package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// agentRoots are the CAs that the local agent trusts. A command can outlive a rotation of the CA, so it asks the agent
// again with each new token, and before it refuses a server whose CA it does not know.
type agentRoots struct {
	voucher *voucher
	parse   atomic.Pointer[func() (*x509.CertPool, error)]
}

// set replaces the CAs. They are parsed when they are first needed.
func (r *agentRoots) set(caPEM []byte) {
	parse := sync.OnceValues(func() (*x509.CertPool, error) { return rpc.Roots(caPEM) })
	r.parse.Store(&parse)
}

func (r *agentRoots) pool() (*x509.CertPool, error) {
	pool, err := (*r.parse.Load())()
	if err != nil {
		return nil, fmt.Errorf("invalid response from the agent: %w", err)
	}
	return pool, nil
}

func (r *agentRoots) verify(chain []*x509.Certificate, role rpc.Role) error {
	pool, err := r.pool()
	if err != nil {
		return fmt.Errorf("%w: %w", rpc.ErrWrongPeer, err)
	}
	return rpc.CheckPeer(chain, pool, role, "")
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
	err := r.verify(chain, role)
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); !unknown {
		return err
	}
	answer, askErr := r.voucher.vouch(context.Background()) // vouch has its own timeout
	if askErr != nil {
		// The agent may be restarting. Unlike ErrWrongPeer, this error lets the call try again.
		return errors.New("the server's CA is unknown, and the local agent cannot be asked for the cluster's CAs: " + errdetail.Sentence(askErr))
	}
	r.set(answer.CaPem)
	return r.verify(chain, role)
}
