package main

import (
	"context"
	"log/slog"
	"sync"

	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/login"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/ops/deploy/systemd"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// serveLoginHost authenticates local users until ctx ends (nil) or it fails. It listens on no TCP port.
func serveLoginHost(ctx context.Context, d *declared, dir string, identity *pki.Live, out *lines, log *slog.Logger) error {
	clustertime.Inherit(node.SocketIn(dir))
	calls := client.OpenDirect(client.Direct{Controllers: d.Controllers, TLS: identity.ClientTLS(rpc.RoleController, ""), Log: log})
	defer calls.Close()
	agent, err := login.Open(login.Config{
		Dir: dir, Name: d.Name, Addresses: d.Controllers, Log: log.With("host", d.Name),
		GetCluster: calls.Cluster().GetCluster, ControllersChanged: calls.SetControllers,
		Connected: func() {
			d.observer.Connected()
			out.print("ready %s login", d.Name)
		},
	})
	if err != nil {
		return err
	}
	defer agent.Close()
	defer publishTime(ctx, dir)()
	local, err := serve.ListenLocal(node.SocketIn(dir))
	if err != nil {
		return err
	}
	defer local.Close()
	if err := d.linkSocket(dir); err != nil {
		return err
	}
	forwarder := serve.NewForwarder(agent, d.Name, tokenSigner(identity), identity.Roots, log)
	defer forwarder.Close()
	users := serve.NewLocalServer(forwarder.Wrap(serve.LoginHandler(agent, d.Name, tokenSigner(identity), log)))
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { newRenewer(identity, agent.Cluster, calls, log).Run(ctx) })
	group.Go(func() {
		agent.Run(ctx)
		_ = users.Close() // commands ask again
	})
	systemd.NotifyReady(log)
	err = listening(users.Serve(local))
	cancel()
	group.Wait()
	return err
}
