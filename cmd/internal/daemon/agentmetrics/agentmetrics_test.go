package agentmetrics

import (
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// probe has a machine on which the node's numbers differ from the driver's indexes. Number 0 has fallen off the bus, so number 1 has
// index 0. Numbers 2 and 3 are compute instances of one GPU instance on index 1.
type probe struct{}

func (probe) Inventory() (*nodev1.GpuInventory, time.Duration) {
	return &nodev1.GpuInventory{Devices: []*nodev1.GpuDevice{
		{Index: 0, Uuid: "GPU-gone", Number: proto.Uint32(0), Missing: true},
		{Index: 0, Uuid: "GPU-a", Number: proto.Uint32(1)},
		{Index: 1, Uuid: "GPU-b", MigEnabled: true},
		{Index: 1, Uuid: "MIG-1", Number: proto.Uint32(2), Mig: &nodev1.GpuMig{GpuInstance: 5}},
		{Index: 1, Uuid: "MIG-2", Number: proto.Uint32(3), Mig: &nodev1.GpuMig{GpuInstance: 5, ComputeInstance: 1}},
	}}, 0
}

func (probe) Readings() *nodev1.GpuHealth {
	return &nodev1.GpuHealth{Gpus: []*nodev1.GpuReading{
		{Index: 0, Uuid: "GPU-a", UtilizationPercent: proto.Uint32(75)},
		{Index: 1, Uuid: "GPU-b", MemoryUsedMb: proto.Uint64(1)},
	}}
}

func order(job uint32, gpuMask uint64) *nodev1.DesiredAttempt {
	return &nodev1.DesiredAttempt{Job: &apiv1.Job{Id: job}, GpuMask: []uint64{gpuMask}}
}

// busyOrders has two attempts of job 11, as during a restart in place.
func busyOrders() []*nodev1.DesiredAttempt {
	return []*nodev1.DesiredAttempt{order(10, 0b0001), order(11, 0b0010), order(11, 0b0010), order(12, 0b0100), order(13, 0b1000)}
}

func newFleet(t *testing.T, names ...string) *Fleet {
	daemon, err := metrics.OpenDaemon(t.Context(), metrics.DaemonConfig{Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(daemon.Close)
	fleet, err := NewFleet(daemon.Provider, names)
	must(t, err)
	ca, err := pki.NewCA("t")
	must(t, err)
	for i, name := range names {
		issued, err := ca.Issue(name, rpc.RoleNode)
		must(t, err)
		dir := t.TempDir()
		must(t, issued.Save(dir))
		identity, err := pki.Open(dir, name, rpc.RoleNode)
		must(t, err)
		fleet.Node(i).Opened(Host{Identity: identity, GPUs: probe{}})
	}
	return fleet
}

func get(handler http.HandlerFunc) (code int, body string) {
	response := httptest.NewRecorder()
	handler(response, httptest.NewRequest(http.MethodGet, "/", nil))
	return response.Code, response.Body.String()
}

func requireFiles(t *testing.T, dir, when string, want map[string]string) {
	t.Helper()
	synctest.Wait()
	entries, err := os.ReadDir(dir)
	must(t, err)
	got := map[string]string{}
	for _, entry := range entries {
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		must(t, err)
		got[entry.Name()] = string(text)
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", when, got, want)
	}
}

func TestTheJobMapFollowsOrdersAndCorrectsAnEarlierAgentsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, node := t.TempDir(), newFleet(t, "n1").Node(0)
		leftBehind := map[string]string{"0": "3\n", "7": "4\n", "README": "the site's"}
		for name, text := range leftBehind {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
		go node.WriteGPUJobMap(t.Context(), dir, slog.New(slog.DiscardHandler))
		time.Sleep(2 * jobMapRefresh)
		requireFiles(t, dir, "before the first orders, when those jobs may still run", leftBehind)

		node.OrdersChanged(busyOrders())
		requireFiles(t, dir, "with jobs", map[string]string{"0": "11\n", "1.5": "12\n13\n", "7": "", "README": "the site's"})

		must(t, os.RemoveAll(dir))
		time.Sleep(jobMapRefresh)
		requireFiles(t, dir, "after the directory was removed", map[string]string{"0": "11\n", "1.5": "12\n13\n"})

		node.OrdersChanged(nil)
		requireFiles(t, dir, "without jobs", map[string]string{"0": "", "1.5": ""})
	})
}

func TestAReadingBelongsToTheJobThatHoldsThatGPU(t *testing.T) {
	fleet := newFleet(t, "n1")
	fleet.Node(0).OrdersChanged(busyOrders())
	_, page := get(fleet.Routes().Metrics)
	if !strings.Contains(page, `muster_job_gpu_utilization_ratio{gpu="0",job_id="11",node="n1"} 0.75`) || strings.Count(page, "job_id=") != 1 {
		t.Error(page)
	}
	if strings.Contains(page, `muster_gpu_utilization_ratio{gpu="1"`) {
		t.Error("a value that the driver does not offer is reported")
	}
}

func TestPrivateJobsAreNotNamed(t *testing.T) {
	fleet := newFleet(t, "n1")
	fleet.Node(0).SettingsChanged(&apiv1.Settings{PrivateJobs: true})
	fleet.Node(0).OrdersChanged(busyOrders())
	if _, page := get(fleet.Routes().Metrics); strings.Contains(page, "job_id") || !strings.Contains(page, gpuUtilization.Name) {
		t.Error(page)
	}
}

func TestAProcessIsReadyWhileAllItsNodesHaveALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newFleet(t, "n1", "n2")
		expect := func(wantCode int, wantText string) {
			t.Helper()
			if code, body := get(fleet.Routes().Readiness); code != wantCode || !strings.Contains(body, wantText) {
				t.Errorf("got %d %q, want %d %q", code, body, wantCode, wantText)
			}
		}
		fleet.Node(0).LeaseRenewed(10 * time.Second)
		expect(http.StatusServiceUnavailable, "n2 is not connected")
		fleet.Node(1).LeaseRenewed(20 * time.Second)
		expect(http.StatusOK, "ready")
		time.Sleep(10 * time.Second)
		expect(http.StatusServiceUnavailable, "the lease of n1 has expired")
	})
}
