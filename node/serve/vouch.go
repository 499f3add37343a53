package serve

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc/agentsocket"
)

// Signer returns the host's current certificate, with its key, and the CAs that it trusts.
type Signer func() (certificate tls.Certificate, caPEM []byte)

// LocalHandler answers on the local socket: VouchService, ProgressService and LoginService. It must be served with KeepCredentials.
func LocalHandler(host Host, node string, signer Signer, log *slog.Logger) http.Handler {
	server := connect.NewServer()
	nodev1connect.RegisterVouchServiceHandler(server, &vouchService{host, newTokenIssuer(node, signer, log)})
	nodev1connect.RegisterProgressServiceHandler(server, progressService{host})
	if jobs, ok := host.(userJobLister); ok {
		nodev1connect.RegisterLoginServiceHandler(server, loginService{jobs: jobs, node: node})
	}
	if checkpointer, ok := host.(localCheckpointer); ok {
		nodev1connect.RegisterLocalCheckpointServiceHandler(server, localCheckpointService{checkpointer})
	}
	mux := http.NewServeMux()
	if adopter, ok := host.(sessionAdopter); ok {
		mux.Handle(sessionRoute, sessionHandler(adopter))
	}
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxPiece))
	return mux
}

type vouchService struct {
	host   ClusterDirectory
	tokens *tokenIssuer
}

// Vouch returns tokens for the user who owns the calling process: one for controllers, one for agents.
func (v *vouchService) Vouch(ctx context.Context, _ *nodev1.VouchRequest) (*nodev1.VouchResponse, error) {
	caller, err := callerOf(ctx)
	if err != nil {
		return nil, err
	}
	tokens, err := v.tokens.issue(caller, originOfProcess(int(caller.Pid)))
	if err != nil {
		return nil, err
	}
	cluster, controllers := v.host.Cluster()
	if info, ok := connect.CallInfoForServerContext(ctx); ok {
		info.ResponseHeader().Set(agentsocket.ClusterHeader, cluster)
	}
	return &nodev1.VouchResponse{
		Token:               tokens.forControllers,
		AgentToken:          tokens.forAgents,
		Expires:             timestamppb.New(tokens.expires),
		CaPem:               tokens.caPEM,
		Controllers:         controllers,
		ClusterName:         cluster,
		Node:                v.tokens.node,
		RestoredIncarnation: restoredIncarnation(v.host),
	}, nil
}

// restoredIncarnation is the incarnation of the last restore that the host has seen; 0 if it has seen none.
func restoredIncarnation(host ClusterDirectory) uint64 {
	if witness, ok := host.(restoreWitness); ok {
		return witness.RestoredIncarnation()
	}
	return 0
}
