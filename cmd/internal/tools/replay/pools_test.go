package replay

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

const pooledCluster = `
boot_time: 3m
node_pools:
  - {name: gpu, max_nodes: 8, idle_time: 10m, shape: {cpus: 8, gpus: 8}}
`

// twoGangs are jobs of 4 nodes and one hour. The second comes 17 minutes after the first has ended.
const twoGangs = "submit,run,gpus\n0,3600,32\n4800,3600,32\n"

func optionsFor(t *testing.T, cluster, jobs string) Options {
	t.Helper()
	dir := t.TempDir()
	o := Options{Cluster: filepath.Join(dir, "cluster.yaml"), Trace: filepath.Join(dir, "jobs.csv")}
	for path, text := range map[string]string{o.Cluster: cluster, o.Trace: jobs} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return o
}

func TestNodeHoursRunFromTheRequestToTheEndOfTheRelease(t *testing.T) {
	o := optionsFor(t, pooledCluster, twoGangs)
	o.IdleTimes, o.Page = []time.Duration{time.Minute, 20 * time.Minute}, filepath.Join(t.TempDir(), "page.html")
	report, err := Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []struct {
		boots            int
		paidS, meanWaitS float64
	}{
		{8, 8 * (180 + 3600 + 60 + 30), 180},
		{4, 4 * (4800 + 3600 + 1200 + 30), 90},
	} {
		row := report.IdleTimes[i]
		isPaid := math.Abs(row.Paid*3600-want.paidS) < 5 && math.Abs(row.Busy-8) < 0.001
		if !isPaid || row.Boots != want.boots || math.Abs(row.WaitS.Mean-want.meanWaitS) > 1 {
			t.Errorf("got %+v, want %+v", row, want)
		}
	}
	if *report.NodeHours != report.IdleTimes[0].NodeHours || report.Pools[0].IdleTimeS != 60 {
		t.Errorf("the report is not that of the first idle time: %+v", report.Pools)
	}

	var table strings.Builder
	if err := WriteIdleTimes(&table, report); err != nil || !strings.Contains(table.String(), "20m        10.7        1.33") {
		t.Errorf("%v, table:%s", err, table.String())
	}
	page, err := os.ReadFile(o.Page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"machines of pools", "8.6 paid, 1.075 times the 8.0 with jobs; 8 boots", "idle time 20m"} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %q", want)
		}
	}
}

func TestAPoolsMinimumIsPaidBesideFixedNodesThatAreNot(t *testing.T) {
	cluster := `
nodes: [{names: "n[1-4]", cpus: 8, gpus: 8}]
boot_time: {cpu: 1m}
node_pools: [{name: cpu, min_nodes: 1, max_nodes: 8, idle_time: 570s, shape: {cpus: 8}}]
`
	report, err := Run(t.Context(), optionsFor(t, cluster, twoGangs))
	if err != nil {
		t.Fatal(err)
	}
	if hours := report.NodeHours; hours.Boots != 1 || hours.Busy != 0 || math.Abs(hours.Paid-2.5) > 0.001 || report.WaitS.Max > 1 {
		t.Errorf("%+v, waits %+v", hours, report.WaitS)
	}
}

func TestDeadMachinesOfAPoolAreReplacedAndRunsRepeat(t *testing.T) {
	cluster := strings.Replace(pooledCluster, "max_nodes: 8", "max_nodes: 4, max_replacements_per_hour: 4", 1)
	o := optionsFor(t, cluster, "submit,run,gpus\n0,172800,32\n")
	o.MTTF, o.Repair, o.Seed = 20*time.Hour, 1000*time.Hour, 1
	report, err := Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if report.Interrupted < 2 || report.NodeHours.Boots < 4+report.Interrupted || report.SpanS > 60*3600 || report.Refused > 0 {
		t.Errorf("%d interruptions, %+v, %v s, refusals %v", report.Interrupted, report.NodeHours, report.SpanS, report.Refusals)
	}
	if again, err := Run(t.Context(), o); err != nil || !reflect.DeepEqual(report, again) {
		t.Errorf("the second run differs: %v", err)
	}
}

func TestAClusterWithoutPoolsReportsNothingOfThem(t *testing.T) {
	report, err := Run(t.Context(), Options{Trace: "testdata/jobs.sbatch", Cluster: "testdata/cluster.json"})
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(report)
	if err != nil || strings.Contains(string(text), "pool") || strings.Contains(string(text), "machines") || len(poolFacts(report)) > 0 {
		t.Errorf("%v: %s", err, text)
	}
}

func TestWrongPoolsSayWhatIsWrong(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{"boot_time: 3m", "", "pool gpu has no boot time"},
		{"3m", "180", `cluster.yaml:2: invalid boot_time "180"`},
		{"3m", "{gpus: 3m}", `did you mean "gpu"?`},
		{"3m", "10m", "raise boot_timeout"},
		{"cpus: 8,", "", "shape.cpus is required"},
		{"max_nodes: 8,", "", "max_nodes or nodes is required"},
		{"max_nodes: 8", "max_nodes: 900000", "simulate a smaller cluster"},
		{"max_nodes: 8", "max_nodes: 8, min_nodes: 9", "min_nodes"},
	} {
		_, err := Run(t.Context(), optionsFor(t, strings.Replace(pooledCluster, c.old, c.new, 1), twoGangs))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q for %q: %v, want %q", c.new, c.old, err, c.want)
		}
	}
	for cluster, want := range map[string]string{pooledCluster: "whole seconds", "nodes: [{names: n1, cpus: 1}]": "needs a cluster file with node_pools"} {
		o := optionsFor(t, cluster, twoGangs)
		o.IdleTimes = []time.Duration{0}
		if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
