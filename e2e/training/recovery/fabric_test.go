package recovery

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// A site with two unconnected fabrics is imported from Slurm. No job spans them, and one that loses a node moves to the other.
func TestAJobThatLosesANodeMovesToTheOtherFabric(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "4", "--lease", "2s", "--fence-window", "1s")
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("slurm.conf", "TopologyPlugin=topology/tree\n")
	write("topology.conf", "SwitchName=east Nodes=n[1-2]\nSwitchName=west Nodes=n[3-4]\n")
	imported := c.Run(c.Dir, "muster", "import", "slurm", "slurm.conf")
	if !strings.Contains(imported.Stderr, "one_fabric: always") {
		t.Fatalf("the report does not name the rule: %+v", imported)
	}
	write("cluster.yaml", imported.Stdout)
	c.Must(c.Dir, "muster", "apply", "-f", "cluster.yaml")

	refused := c.Run(c.Dir, "sbatch", "-N3", "--wrap=true")
	if refused.Code == 0 || !strings.Contains(refused.Stderr, "within one fabric") || !strings.Contains(refused.Stderr, "lower --nodes to 2") {
		t.Errorf("a job larger than both fabrics: %+v", refused)
	}

	submit := func(args ...string) string {
		return strings.TrimSpace(c.Must(c.Dir, "sbatch", append(args, "--parsable", "--exclusive", "--wrap=sleep 100000")...))
	}
	ids := []string{submit("-w", "n2"), submit("-w", "n4"), submit("-N2")}
	c.Eventually(cluster.Slack(30*time.Second), "muster why names the rule", func() bool {
		return strings.Contains(c.Must(c.Dir, "muster", "why", ids[2]), "one_fabric")
	})
	t.Logf("%s%s%s", imported.Stderr, refused.Stderr, c.Must(c.Dir, "muster", "why", ids[2]))
	c.Must(c.Dir, "scancel", ids...)
	for _, id := range ids {
		c.WaitState(cluster.Slack(60*time.Second), id, "CANCELLED")
	}

	g := begin(t, c, "fabrics", 2, 0)
	east, west := []string{"n1", "n2"}, []string{"n3", "n4"}
	first, other := places(g.execs(1, time.Second)), west
	if slices.Equal(first, west) {
		other = east
	} else if !slices.Equal(first, east) {
		t.Fatalf("the job starts on %v", first)
	}
	died := time.Now()
	c.Dev("kill", first[1])
	if second := places(g.recovered(died, 30*time.Second)); !slices.Equal(second, other) {
		t.Errorf("the job restarts on %v, want %v", second, other)
	}
	g.end()
}
