package main

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/muster-hpc/muster/cmd/internal/daemon/controllermetrics"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/sched/control"
)

// observer is what the parts of a controller report to.
type observer interface {
	replica.Observer
	control.Observer
	rpc.CallObserver
}

var _ control.LeaseObserver = (*controllermetrics.Metrics)(nil)

// monitoring is the controller's metrics. With OTEL_SDK_DISABLED, recorder and observer are nil.
type monitoring struct {
	*metrics.Daemon
	recorder *controllermetrics.Metrics
	observer observer
}

func openMonitoring(ctx context.Context, o *options, log *slog.Logger) (*monitoring, error) {
	daemon, err := metrics.OpenDaemon(ctx, metrics.DaemonConfig{Service: "muster-controller", Instance: o.name, Listen: o.metricsListen, Log: log})
	if err != nil {
		return nil, err
	}
	if daemon.Provider == nil {
		return &monitoring{Daemon: daemon}, nil
	}
	recorder, err := controllermetrics.New(daemon.Provider)
	if err != nil {
		daemon.Close()
		return nil, err
	}
	return &monitoring{Daemon: daemon, recorder: recorder, observer: recorder}, nil
}

// whileLeading returns lead, during which the metrics of the cluster are reported.
func (m *monitoring) whileLeading(lead controllermetrics.LeadFunc) controllermetrics.LeadFunc {
	if m.recorder == nil {
		return lead
	}
	return m.recorder.WhileLeading(lead)
}

func (m *monitoring) reportAttention(list *apiv1.Attention) {
	if m.recorder != nil {
		m.recorder.AttentionListed(list)
	}
}

// reportMetrics runs until ctx ends.
func (c *controller) reportMetrics(ctx context.Context) {
	if c.monitoring.recorder != nil {
		c.monitoring.recorder.Run(ctx, c.member, c.renewer.Identity)
	}
}

// servePlainMetrics answers on --metrics-listen until ctx ends. Its readers are anonymous, so they see no private jobs.
func (c *controller) servePlainMetrics(ctx context.Context) error {
	return c.monitoring.ServePlain(ctx, metrics.Routes{
		Metrics: func(w http.ResponseWriter, request *http.Request) {
			c.monitoring.Provider.ServeScrape(w, request, !c.member.View().Settings().GetPrivateJobs())
		},
		Health:    c.server.Handler().ServeHTTP,
		Readiness: c.server.Handler().ServeHTTP,
	})
}
