package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/consoleport"
	"github.com/muster-hpc/muster/cmd/internal/daemon/gctune"
	"github.com/muster-hpc/muster/cmd/internal/daemon/renewal"
	"github.com/muster-hpc/muster/cmd/internal/slurm/apiscript"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/archive"
	"github.com/muster-hpc/muster/ops/deploy/systemd"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	"github.com/muster-hpc/muster/ops/telemetry/traces"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/server"
	"github.com/muster-hpc/muster/sched/control"
)

// Bounds of leaving.
const (
	transferTimeout = 2 * time.Second // A leadership transfer takes about 50 ms.
	shutdownTimeout = 5 * time.Second // Long polls end at once.
)

// controller is everything that runs in the process.
type controller struct {
	options *options
	log     *slog.Logger
	member  *replica.Replica
	control *control.Control
	server  *server.Server
	peers   *client.Client
	http    *http.Server
	renewer *renewal.Renewer
	history *archive.Keeper

	monitoring *monitoring
	// consolePort is nil if no console is served.
	consolePort *consoleport.Port
	// tracer is nil unless tracing is on.
	tracer jobtrace.Tracer

	// former is the marker as it was at the start, and formerErr why it could not be read.
	former    marker
	formerErr error
	// mayFound: it has --bootstrap and has seen no sign of a cluster.
	mayFound atomic.Bool
	// marker is what the file holds now.
	markerMu sync.Mutex
	marker   marker
}

// run runs a controller until ctx ends: open the state, serve, enter the cluster, say that it is ready, and when ctx
// ends hand over and leave.
func run(ctx context.Context, o *options, stdout, stderr io.Writer) error {
	if err := replica.CheckLevel(o.dir); err != nil { // first, so that the older release finds its files as it left them
		return err
	}
	log := o.log.NewLogger(stderr).With("controller", o.name)
	telemetry.LogErrors(log)
	tracer, stopTracing := traces.Start(ctx, "muster-controller", o.name, log)
	defer stopTracing()
	identity, err := pki.Open(filepath.Join(o.dir, "tls"), o.name, rpc.RoleController)
	if err != nil {
		return err
	}
	if err := renewal.RenewLocally(identity, log); err != nil {
		log.Warn("the controller cannot renew its own certificate", "error", err)
	}
	listener, err := net.Listen("tcp", o.listen)
	if err != nil {
		return fmt.Errorf("listen for the API: %w", err)
	}
	defer listener.Close() // Serve closes it too
	if err := o.completeAddresses(ctx, listener.Addr().String()); err != nil {
		return err
	}
	monitoring, err := openMonitoring(ctx, o, log)
	if err != nil {
		return err
	}
	defer monitoring.Close()
	var raftPeers raftPeerCheck
	var c *controller // Nothing is proposed before it serves.
	member, err := replica.Open(replica.Config{Dir: o.dir, Name: o.name, RaftListen: o.raft, RaftAdvertise: o.raftAdvertise,
		TLS: identity.RaftTLS(), CheckPeer: raftPeers.check, Profile: o.timing, Observer: monitoring.observer, Log: log,
		AwaitTime: func(ctx context.Context) { c.control.AwaitTime(ctx) }}, fsm.New())
	if err != nil {
		return err
	}
	log = jobtrace.WithTraceIDs(log, findTraceIn(member))
	c = &controller{options: o, log: log, tracer: tracer, member: member, monitoring: monitoring}
	c.consolePort = consoleport.Open(o.console, o.listen, o.advertise, log)
	c.history = archive.New(o.dir, member, log)
	c.former, c.formerErr = readMarker(o.dir)
	c.marker = c.former
	c.mayFound.Store(o.bootstrap != nil && c.former.ClusterID == "")
	c.peers = client.OpenDirect(client.Direct{Controllers: o.join, TLS: identity.ClientTLS(rpc.RoleController, ""), Log: log})
	peers := server.NewPeers(c.peers, member, c.seeds())
	c.control = newControl(c, peers, client.OpenWitnesses(identity.ClientTLS(rpc.RoleNode, "")))
	c.server = server.New(server.Config{
		Replica:       historyGuardedMember{member, c.history},
		Control:       c.control,
		ErrNotLeading: control.ErrNotLeading,
		Self: &apiv1.Member{Name: o.name, RaftAddress: member.Address(), ApiAddress: o.advertise,
			SupportedLevel: fsm.MaxLevel, Version: version.Version, ConsoleUrl: c.consoleURL()},
		Agents:     client.OpenPeers(identity.ClientTLS(rpc.RoleNode, "")),
		Peers:      peers,
		Identity:   identity,
		Founder:    c,
		Tracer:     tracer,
		Backups:    c.backupAuthor(),
		Archive:    c.history,
		Directives: apiscript.Directives{},
		Verifier:   rpc.NewVerifier(identity.Roots, nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, nil),
		Log:        log,
	})
	raftPeers.server.Store(c.server)
	c.server.ObserveCalls(monitoring.observer)
	c.http = server.NewHTTPServer(c.server.HandlerWithMetrics(monitoring.Provider), log)
	c.http.TLSConfig = c.server.AdmitHandshakes(identity.ServerTLS())
	c.renewer = &renewal.Renewer{Identity: identity, Issuer: c.server, Log: log}
	c.http.ConnState = c.renewer.Track
	return c.serve(ctx, server.PaceAgents(c.http, listener), stdout)
}

// serve runs the parts and ends them in order: nobody is left who could use what is closed.
func (c *controller) serve(ctx context.Context, listener net.Listener, stdout io.Writer) error {
	var group sync.WaitGroup
	failed := make(chan error, 16) // more than there are parts
	background, stop := context.WithCancel(c.control.ReportPanics(context.WithoutCancel(ctx)))
	defer stop()
	part := func(what string, f func() error) {
		group.Go(func() {
			if err := f(); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, replica.ErrClosed) {
				failed <- fmt.Errorf("%s: %w", what, err)
			}
		})
	}
	gctune.ExpectGoroutines(func() int { return goroutinesPerNode * int(c.member.View().PoweredNodeCount()) })
	part("serve the API", func() error { return c.http.ServeTLS(listener, "", "") })
	part("serve requests", func() error { return c.server.Run(background) })
	group.Go(func() { c.history.Run(background, c.server) })
	group.Go(func() { c.renewer.Run(background) })
	group.Go(func() { c.control.ConfirmTime(background) })
	group.Go(func() { c.control.Standby(background) })
	part("lead", func() error { return c.member.Lead(background, c.monitoring.whileLeading(c.lead)) })
	group.Go(func() { c.reportMetrics(background) })
	group.Go(func() { c.recordSpans(background) })
	group.Go(func() { c.serveConsole(background) })
	part("serve metrics", func() error { return c.servePlainMetrics(background) })
	part("write scheduled backups", func() error { return c.writeScheduledBackups(background) })
	part("update the cluster marker file", func() error { return c.keepMarker(background) })
	systemd.NotifyReady(c.log)
	err := c.enter(ctx)
	if err == nil {
		c.updateMarker()
		_, err = fmt.Fprintf(stdout, "ready name=%s id=%s listen=%s raft=%s\n", c.options.name, c.member.ID(),
			c.options.advertise, c.member.Address())
	}
	if err == nil {
		select {
		case <-ctx.Done():
		case err = <-failed:
		}
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		err = nil // it was told to leave before it had entered
	}
	c.leave()
	stop()
	group.Wait()
	c.peers.Close()
	return errors.Join(err, c.member.Close())
}

// goroutinesPerNode is what each of three controllers runs for a node, on average.
const goroutinesPerNode = 3

// leave ends long polls, hands over leadership, and waits for the calls that are being answered.
func (c *controller) leave() {
	c.log.Info("leaving")
	ctx, cancel := context.WithTimeout(context.Background(), transferTimeout)
	if err := c.server.TransferLeadership(ctx); err != nil {
		c.log.Warn("leadership transfer failed; the other controllers will elect a leader after their timeout", "error", err)
	}
	cancel()
	c.server.Drain()
	ctx, cancel = context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if err := c.http.Shutdown(ctx); err != nil {
		c.log.Warn("shutdown interrupted some requests", "error", err)
		if err := c.http.Close(); err != nil {
			c.log.Warn("closing connections", "error", err)
		}
	}
}
