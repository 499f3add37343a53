package monitoring

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/poll"
	"github.com/muster-hpc/muster/rpc"
)

// site is a cluster of three controllers and three nodes with NVML's mock GPUs, which exports to an OTLP receiver.
type site struct {
	*cluster.Cluster
	t        *testing.T
	receiver *receiver
	client   *http.Client
}

func startSite(t *testing.T) *site {
	probe := filepath.Join(cluster.Bin(t), "muster-gpu")
	if output, _ := exec.Command(probe, "inventory", "--mock", "dgxh100").Output(); !strings.Contains(string(output), "GPU-") {
		t.Skip("muster-gpu has no mock GPUs: build it with a C compiler")
	}
	s := &site{t: t, receiver: &receiver{names: map[string]bool{}}}
	collector := httptest.NewServer(s.receiver)
	t.Cleanup(collector.Close)
	t.Setenv("MUSTER_GPU_PROBE", probe+" --mock dgxh100:%n")
	t.Setenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", collector.URL+"/v1/metrics")
	t.Setenv("OTEL_METRIC_EXPORT_INTERVAL", "1000")
	s.Cluster = cluster.Up(t, "--nodes", "3", "--gpus", "0", "--metrics", "--lease", "4s")
	roots, err := rpc.Roots(s.Vouch().CaPem)
	must(t, err)
	s.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	t.Cleanup(s.client.CloseIdleConnections)
	return s
}

type process struct{ Name, Role, Address, Metrics string }

func (s *site) processes() []process {
	var status struct{ Processes []process }
	must(s.t, json.Unmarshal([]byte(s.Dev("status", "--json")), &status))
	return status.Processes
}

func (s *site) process(name string) process {
	all := s.processes()
	return all[slices.IndexFunc(all, func(p process) bool { return p.Name == name })]
}

// fetch returns status 0 if there is no answer.
func (s *site) fetch(url, token string) (status int, body string) {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return 0, err.Error()
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := s.client.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(text)
}

func (s *site) eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	s.For(t).Eventually(cluster.Slack(20*time.Second), what, holds)
}

// gpuJobs returns the job ids in a node's files for dcgm-exporter, one for each GPU that has a job.
func (s *site) gpuJobs(node string) []string {
	paths, _ := filepath.Glob(filepath.Join(s.Dir, "gpu-jobs", node, "[0-9]"))
	var ids []string
	for _, path := range paths {
		text, _ := os.ReadFile(path) // a missing id fails the caller's condition
		ids = append(ids, strings.Fields(string(text))...)
	}
	return ids
}

// receiver takes OTLP over HTTP, and keeps the names of the metrics.
type receiver struct {
	mu    sync.Mutex
	names map[string]bool
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	export := &collectorpb.ExportMetricsServiceRequest{}
	if err != nil || proto.Unmarshal(body, export) != nil {
		http.Error(w, "not an export of metrics", http.StatusBadRequest)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, resource := range export.ResourceMetrics {
		for _, scope := range resource.ScopeMetrics {
			for _, metric := range scope.Metrics {
				r.names[metric.Name] = true
			}
		}
	}
}

// awaitNames returns the received names once they include the wanted ones, or after a timeout. Exports are periodic, so they lag a scrape.
func (r *receiver) awaitNames(wanted []string) []string {
	for began, deadline := time.Now(), time.Now().Add(cluster.Slack(20*time.Second)); ; poll.Pause(began) {
		names := r.received()
		isMissing := func(name string) bool { return !slices.Contains(names, name) }
		if !slices.ContainsFunc(wanted, isMissing) || time.Now().After(deadline) {
			return names
		}
	}
}

func (r *receiver) received() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.names))
}
