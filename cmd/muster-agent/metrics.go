package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/muster-hpc/muster/cmd/internal/daemon/agentmetrics"
	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
)

// nodeNamePattern in --gpu-job-map stands for the node's name, so that the nodes of one process have a directory each.
const nodeNamePattern = "%n"

// checkMonitoring checks --metrics-listen and --gpu-job-map.
func (o *options) checkMonitoring(hasNodesFile bool) error {
	if o.metricsListen != "" && !hostaddress.IsHostPort(o.metricsListen) {
		return fmt.Errorf("--metrics-listen %q is not HOST:PORT", o.metricsListen)
	}
	if o.gpuJobMap != "" && hasNodesFile && !strings.Contains(o.gpuJobMap, nodeNamePattern) {
		return errors.New("--gpu-job-map must contain %n with --nodes, so that each node has a directory of its own")
	}
	return nil
}

// startMonitoring gives each node its observer, and serves the plain listener and writes the job-to-GPU files until stop is called.
func startMonitoring(ctx context.Context, opts *options, log *slog.Logger) (stop func(), err error) {
	var names []string
	for _, n := range opts.nodes {
		names = append(names, n.Name)
	}
	daemon, err := metrics.OpenDaemon(ctx, metrics.DaemonConfig{Service: "muster-agent", Instance: names[0], Listen: opts.metricsListen, Log: log})
	if err != nil {
		return nil, err
	}
	fleet, err := agentmetrics.NewFleet(daemon.Provider, names)
	if err != nil {
		daemon.Close()
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	for i, name := range names {
		observer := fleet.Node(i)
		opts.nodes[i].observer = observer
		if opts.gpuJobMap != "" {
			group.Go(func() { observer.WriteGPUJobMap(ctx, strings.ReplaceAll(opts.gpuJobMap, nodeNamePattern, name), log) })
		}
	}
	group.Go(func() {
		if err := daemon.ServePlain(ctx, fleet.Routes()); err != nil {
			log.Error("the metrics listener has failed; restart the agent to open it again", "error", err)
		}
	})
	return func() {
		cancel()
		group.Wait()
		daemon.Close()
	}, nil
}

// beginMetrics tells the observer what the node has. monitor may be nil.
func (d *declared) beginMetrics(identity *pki.Live, monitor *gpu.Monitor) {
	host := agentmetrics.Host{Identity: identity, IsLogin: d.Login}
	if monitor != nil {
		host.GPUs = monitor
	}
	d.observer.Opened(host)
}
