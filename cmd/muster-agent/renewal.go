package main

import (
	"crypto/tls"
	"log/slog"

	"github.com/muster-hpc/muster/cmd/internal/renewal"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc/client"
)

func newRenewer(identity *pki.Live, controllers *client.Client, log *slog.Logger) *renewal.Renewer {
	return &renewal.Renewer{Identity: identity, Issuer: &renewal.Remote{Identity: identity, Client: controllers}, Log: log}
}

func tokenSigner(identity *pki.Live) serve.Signer {
	return func() (tls.Certificate, []byte) {
		current := identity.Current()
		return current.Certificate, current.CAPEM
	}
}
