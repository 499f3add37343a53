package main

import (
	"crypto/tls"
	"log/slog"

	"github.com/muster-hpc/muster/cmd/internal/daemon/renewal"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc/client"
)

// newRenewer polls the controllers in the order in which cluster lists them.
func newRenewer(identity *pki.Live, cluster func() (name string, controllers []string), calls *client.Client, log *slog.Logger) *renewal.Renewer {
	controllers := func() []string {
		_, addresses := cluster()
		return addresses
	}
	return &renewal.Renewer{Identity: identity, Issuer: &renewal.Remote{Identity: identity, Client: calls, Controllers: controllers}, Log: log}
}

func tokenSigner(identity *pki.Live) serve.Signer {
	return func() (tls.Certificate, []byte) {
		current := identity.Current()
		return current.Certificate, current.CAPEM
	}
}
