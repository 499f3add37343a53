package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// longestTelemetryInterval is the time between scrapes and between exports: a third of the sample configuration's, so that a run of a
// few seconds has some.
const longestTelemetryInterval = 5 * time.Second

// telemetry measures what telemetry costs submissions, and how long a scrape takes.
func telemetry(ctx context.Context, r *run) error {
	if err := compareTelemetry(ctx, r); err != nil {
		return err
	}
	return measureScrapes(ctx, r)
}

// compareTelemetry gives each run a fresh cluster, so that the queues are equally long and no idle cluster exports during the baseline.
// The order within a pair alternates, which cancels a drift of the machine.
func compareTelemetry(ctx context.Context, r *run) error {
	rates, cpus := map[bool][]float64{}, map[bool][]float64{} // by whether telemetry is on
	var cost []float64
	for pair := range r.Repeat {
		for _, isOn := range []bool{pair%2 == 1, pair%2 == 0} {
			r.say("pair %d of %d, telemetry on: %t", pair+1, r.Repeat, isOn)
			load, err := submitOnFreshCluster(ctx, r, isOn)
			if err != nil {
				return err
			}
			rates[isOn] = append(rates[isOn], load.rate)
			cpus[isOn] = append(cpus[isOn], load.cpuMsPer1000)
		}
		cost = append(cost, 100*(1-rates[true][pair]/rates[false][pair]))
	}
	r.tell("submit_off", "1/s", rates[false]...)
	r.tell("submit_on", "1/s", rates[true]...)
	r.add("submit_cost", "%", 5, false, cost)
	r.tell("daemons_per_1000_jobs_off", "CPU ms", cpus[false]...)
	r.tell("daemons_per_1000_jobs_on", "CPU ms", cpus[true]...)
	return nil
}

// submitLoad is the outcome of one run of single-job submissions.
type submitLoad struct {
	rate float64
	// cpuMsPer1000 is the CPU time of all daemons for 1,000 submissions. It varies less than the rate on a busy machine.
	cpuMsPer1000 float64
}

// submitOnFreshCluster makes one run. With telemetry, all daemons are scraped, and export metrics and traces.
func submitOnFreshCluster(ctx context.Context, parent *run, withTelemetry bool) (load submitLoad, err error) {
	var metricExports, traceExports atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		_, _ = io.Copy(io.Discard, request.Body) // a broken request shows in the counts
		if request.URL.Path == "/v1/metrics" {
			metricExports.Add(1)
		} else {
			traceExports.Add(1)
		}
	}))
	defer collector.Close()
	interval := min(longestTelemetryInterval, time.Duration(parent.Seconds)*time.Second/2)
	options := dev.Options{Nodes: 4, GPUs: -1, Metrics: withTelemetry, Environment: []string{
		"OTEL_SDK_DISABLED=" + strconv.FormatBool(!withTelemetry),
		"OTEL_EXPORTER_OTLP_ENDPOINT=" + collector.URL,
		"OTEL_METRIC_EXPORT_INTERVAL=" + strconv.FormatInt(interval.Milliseconds(), 10),
		"OTEL_BSP_SCHEDULE_DELAY=" + strconv.FormatInt(min(interval, time.Second).Milliseconds(), 10), // the default, unless the run is shorter
	}}
	dir := filepath.Join(parent.dir, "cluster")
	err = one(ctx, parent.Options, parent.name, dir, parent.report, benchmark{
		size: func(Options) dev.Options { return options },
		measure: func(ctx context.Context, r *run) (err error) {
			load, err = submitWhileScraped(ctx, r, interval)
			return err
		},
	})
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return submitLoad{}, err
	}
	exports := fmt.Sprintf("%d exports of metrics and %d of traces", metricExports.Load(), traceExports.Load())
	hasMetrics, hasTraces := metricExports.Load() > 0, traceExports.Load() > 0
	if hasMetrics != withTelemetry || hasTraces != withTelemetry {
		return submitLoad{}, fmt.Errorf("with telemetry on: %t, the collector got %s", withTelemetry, exports)
	}
	parent.say("%.0f submissions per second; %s", load.rate, exports)
	return load, nil
}

func submitWhileScraped(ctx context.Context, r *run, interval time.Duration) (submitLoad, error) {
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return submitLoad{}, err
	}
	apis, err := r.clients(ctx)
	if err != nil {
		return submitLoad{}, err
	}
	defer closeAll(apis)
	before, err := r.usages(ctx)
	if err != nil {
		return submitLoad{}, err
	}
	began := time.Now()
	end := began.Add(time.Duration(r.Seconds) * time.Second)
	var scrapers errgroup.Group
	for _, process := range status.Processes {
		if process.Metrics != "" {
			scrapers.Go(func() error { return scrapeUntil(ctx, process.Metrics, interval, end) })
		}
	}
	calls, err := parallel(ctx, r.Clients, func(ctx context.Context, caller int) (calls int, err error) {
		for ; time.Now().Before(end); calls++ {
			if err := submitMany(ctx, apis[caller%len(apis)], 1, "bench", true); err != nil {
				return calls, err
			}
		}
		return calls, nil
	})
	took := time.Since(began)
	after, usageErr := r.usages(ctx)
	if err := errors.Join(err, usageErr, scrapers.Wait()); err != nil {
		return submitLoad{}, err
	}
	cpuS, _ := spent(before, after, func(usage) bool { return true })
	return submitLoad{rate: float64(calls) / took.Seconds(), cpuMsPer1000: cpuS * 1e6 / float64(calls)}, nil
}

// scrapeUntil begins after half an interval, so that the scrapes see the queue at its average length.
func scrapeUntil(ctx context.Context, address string, interval time.Duration, end time.Time) error {
	for due := time.Now().Add(interval / 2); due.Before(end); due = due.Add(interval) {
		if !wake.Sleep(ctx, time.Until(due)) {
			return ctx.Err()
		}
		if _, err := scrape(ctx, address); err != nil {
			return err
		}
	}
	return nil
}
