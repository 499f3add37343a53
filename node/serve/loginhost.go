package serve

import (
	"log/slog"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// ClusterDirectory is what an agent must know to issue tokens.
type ClusterDirectory interface {
	// Cluster returns the cluster's name and its controllers' API addresses, the presumed leader first.
	Cluster() (name string, controllers []string)
}

// LoginHandler is LocalHandler for a host that runs no jobs: it only issues tokens.
func LoginHandler(host ClusterDirectory, name string, signer Signer, log *slog.Logger) http.Handler {
	server := connect.NewServer()
	nodev1connect.RegisterVouchServiceHandler(server, &vouchService{host, newTokenIssuer(name, signer, log)})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxPiece))
	return mux
}
