package replay

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/sched/simulate/trace"
)

func TestAFileOfSbatchLinesIsReplayed(t *testing.T) {
	page, picture := filepath.Join(t.TempDir(), "page.html"), filepath.Join(t.TempDir(), "picture.svg")
	report, err := Run(t.Context(), Options{Trace: "testdata/jobs.sbatch", Cluster: "testdata/cluster.json", Page: page, Picture: picture})
	if err != nil {
		t.Fatal(err)
	}
	if report.Jobs != 3 || report.Refused != 0 || report.Unit != trace.GPU || report.Units != 24 || report.Nodes != 4 {
		t.Errorf("report %+v", report)
	}
	// The large one has no time limit of its own: it is ended at the partition's, after all others are done.
	if report.SpanS < 1100 || report.SpanS > 1102 {
		t.Errorf("it took %v s: 500 for the first, and 600 for the last, which is ended at its limit", report.SpanS)
	}
	for _, path := range []string{page, picture} {
		if text, err := os.ReadFile(path); err != nil || !strings.Contains(string(text), "GPUs in use") {
			t.Errorf("%s: %v", path, err)
		}
	}
	text, err := json.Marshal(report)
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(text, &fields); err != nil {
		t.Fatal(err)
	}
	documented, err := os.ReadFile("../../../../docs/operator/simulator.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range fields {
		if !strings.Contains(string(documented), "`"+name+"`") {
			t.Errorf("docs/operator/simulator.md does not say what %s is", name)
		}
	}
}

func TestWrongFilesSayWhatIsWrong(t *testing.T) {
	cluster := `{"nodes":[{"names":"n[1-2]","cpus":4}]}`
	for name, c := range map[string]struct{ cluster, trace, want string }{
		"no nodes":        {`{"cluster_name":"x"}`, "", `no field "nodes"`},
		"a field":         {`{"nodes":[{"names":"n1","cpu":4}]}`, "", `c.json:1: unknown key "cpu"; did you mean "cpus"?`},
		"a setting":       {`{"setings":{},"nodes":[{"names":"n1","cpus":4}]}`, "", `unknown key "setings"; did you mean "settings"?`},
		"a comma":         {"{\"nodes\": [\n{\"names\": \"n1\",,\n\"cpus\": 4}]}", "", "c.json:2: invalid syntax"},
		"no CPUs":         {`{"nodes":[{"names":"n1"}]}`, "", "cpus is required"},
		"too many":        {`{"nodes":[{"names":"n[1-900000]","cpus":4}]}`, "", "at most"},
		"no run time":     {cluster, "0 sbatch -N1 x\n", `line 1: the run time is missing`},
		"a word":          {cluster, "0 sbatch -N1 x # run=5 cpus=3\n", `unknown key "cpus=3"`},
		"an option":       {cluster, "0 sbatch --nods=1 x # run=5\n", "nods"},
		"a time":          {cluster, "noon sbatch -N1 x # run=5\n", `invalid time "noon"`},
		"no trace":        {cluster, "hello\n", "unknown trace format"},
		"GPUs for nobody": {cluster, "submit,run,gpus\n1,2,3\n", "no node of the cluster has one"},
	} {
		dir := t.TempDir()
		o := Options{Cluster: filepath.Join(dir, "c.json"), Trace: filepath.Join(dir, "t")}
		for path, text := range map[string]string{o.Cluster: c.cluster, o.Trace: c.trace} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func TestASimulationEndsWhenItIsInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, Options{Trace: "testdata/jobs.sbatch", Cluster: "testdata/cluster.json"}); !errors.Is(err, context.Canceled) {
		t.Errorf("it ended with %v", err)
	}
}

func TestLinesSayWhoAskedForWhatAndWhen(t *testing.T) {
	c, err := ReadCluster("testdata/cluster.json")
	if err != nil {
		t.Fatal(err)
	}
	w, err := ReadTrace("testdata/jobs.sbatch", c)
	if err != nil {
		t.Fatal(err)
	}
	var limits []uint32
	var users []uint32
	for _, j := range w.Jobs {
		limits, users = append(limits, j.LimitS), append(users, j.User)
	}
	if !slices.Equal(limits, []uint32{600, 3600, trace.Unlimited}) || !slices.Equal(users, []uint32{1, 2, 1}) || w.Jobs[2].Submit != 20*time.Second {
		t.Errorf("limits %v, users %v", limits, users)
	}
}

// The clusters of the archive's traces, as the documentation uses them.
func TestTheExamplesOfClustersAreRead(t *testing.T) {
	paths, err := filepath.Glob("../../../../examples/clusters/*.json")
	if err != nil || len(paths) < 4 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		if _, err := ReadCluster(path); err != nil {
			t.Error(err)
		}
	}
}

func TestALineKeepsAllItsComponents(t *testing.T) {
	jobs, err := submission("0 sbatch -N2 : -N3 gone.sh # run=60", t.TempDir(), nil)
	if err != nil || len(jobs[0].Spec.Resources.Components) != 2 {
		t.Errorf("%v, %v", jobs, err)
	}
}

// Ten long jobs of one user wait before a short one of another.
func TestFairShareChangesTheOrder(t *testing.T) {
	o := Options{Trace: filepath.Join(t.TempDir(), "jobs.sbatch"), Policy: filepath.Join(t.TempDir(), "policy.json"), Cluster: "testdata/cluster.json"}
	var waits []float64
	for _, policy := range []string{`{}`, `{"priority": {"fair_share_weight": 10000}}`} {
		lines := "0 sbatch -t10 -G16 -a1-19:2 x # run=500 user=ann\n1 sbatch -t10 -G16 x # run=1 user=bob\n"
		for path, text := range map[string]string{o.Trace: lines, o.Policy: policy} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		report, err := Run(t.Context(), o)
		if err != nil || report.Jobs != 11 {
			t.Fatal(report, err)
		}
		waits = append(waits, report.WaitS.Mean)
	}
	if saved := (waits[0] - waits[1]) * 11; saved < 4400 || saved > 4600 {
		t.Errorf("mean waits %v: the short one did not pass nine", waits)
	}
}
