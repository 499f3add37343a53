package main

import (
	"crypto/x509"
	"sync/atomic"

	"github.com/muster-hpc/muster/rpc/server"
)

// raftPeerCheck lets the Raft port ask the server, which is made after that port opens, whether a certificate is revoked.
type raftPeerCheck struct{ server atomic.Pointer[server.Server] }

func (r *raftPeerCheck) check(certificate *x509.Certificate) error {
	if s := r.server.Load(); s != nil {
		return s.CheckRaftPeer(certificate)
	}
	return nil
}
