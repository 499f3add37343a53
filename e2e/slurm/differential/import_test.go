//go:build integration

package differential

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// site is the hardware of a directory in testdata/sites. All its nodes are alike.
type site struct {
	name                        string
	nodes, cores, threads, gpus int
	// cpus is what its slurm.conf gives as CPUs.
	cpus int
}

var sites = []site{
	{name: "university", nodes: 3, cores: 16, threads: 1, cpus: 16, gpus: 4},
	{name: "laboratory", nodes: 4, cores: 64, threads: 1, cpus: 64, gpus: 8},
	{name: "national", nodes: 3, cores: 32, threads: 1, cpus: 32, gpus: 4},
	{name: "department", nodes: 2, cores: 4, threads: 2, cpus: 4, gpus: 2},
	{name: "condominium", nodes: 3, cores: 16, threads: 2, cpus: 32, gpus: 4},
}

// quickSettings make Slurm start jobs at once, and survive a busy machine.
const quickSettings = `SchedulerParameters=batch_sched_delay=0,sched_interval=1,sched_min_interval=100000,bf_interval=2
MessageTimeout=60
TCPTimeout=30
`

// conversion is the output of "muster import slurm --json".
type conversion struct {
	File   string
	Agents []struct{ Options map[string]any }
	Notes  []struct{ Key, Effect string }
}

func TestHeavyAnImportedSiteKeepsItsRulesOrIsToldOfTheirLoss(t *testing.T) {
	programs := findSlurm(t)
	if !cluster.OwnNetwork(t) {
		return
	}
	cluster.IP(t, "link set lo up")
	cluster.IP(t, "address add 127.0.0.2/8 dev lo")
	for _, s := range sites {
		if strings.Contains(s.name, os.Getenv("MUSTER_TEST_SITE")) {
			t.Run(s.name, func(t *testing.T) { s.compare(t, programs) })
		}
	}
}

func (s site) compare(t *testing.T, programs slurmpeer.Programs) {
	dir := makeShortDir(t)
	slurmEnv := s.startSlurm(t, programs, dir)
	converted := convert(t, slurmEnv, dir)
	musterEnv := s.startMuster(t, converted, dir)

	submissions := parseScenarios(t, s.path("submissions.txt"))
	prelude := readFile(t, "testdata/prelude.sh") + readFile(t, "testdata/sites/prelude.sh")
	var slurm, muster result
	var both sync.WaitGroup
	both.Go(func() { slurm = runScenarios(t, submissions, prelude, slurmEnv, dir)[0] })
	both.Go(func() { muster = runScenarios(t, submissions, prelude, musterEnv, dir)[0] })
	both.Wait()
	if slurm.err != nil || muster.err != nil {
		t.Fatalf("Slurm: %v\nMuster: %v", slurm.err, muster.err)
	}
	release := askRelease(t, programs, slurmEnv)
	for i, command := range submissions[0].compared {
		if strings.HasSuffix(command, "# not in "+release) {
			continue
		}
		difference := describeDifference(slurm.answers[i], muster.answers[i])
		t.Logf("%s\nSlurm: %q\n%s", command, slurm.answers[i].stdout, difference)
		switch _, key, mustDiffer := strings.Cut(command, "# differs: "); {
		case !mustDiffer && difference != "":
			t.Errorf("Slurm (-) and Muster (+) differ: %s\n%s", command, difference)
		case mustDiffer && difference == "":
			t.Errorf("the answers agree; remove the comment: %s", command)
		case mustDiffer && !converted.statesEffectOf(key):
			t.Errorf("the report states no effect of %s: %s", key, command)
		}
	}
	compareImportedUsage(t, slurmEnv, musterEnv, dir)
}

func (s site) path(name string) string { return filepath.Join("testdata/sites", s.name, name) }

func (c *conversion) statesEffectOf(key string) bool {
	for _, note := range c.Notes {
		if note.Key == key && note.Effect != "" && !strings.HasPrefix(note.Effect, "unknown") {
			return true
		}
	}
	return false
}

// startSlurm creates the site's accounts too. SITE in its files stands for dir.
func (s site) startSlurm(t *testing.T, programs slurmpeer.Programs, dir string) []string {
	peer, err := slurmpeer.Start(t.Context(), slurmpeer.Config{
		Dir: dir, Programs: programs, Accounting: true, OwnNetwork: true,
		Env:   append(commonEnvironment(), "SITE="+dir, "PATH="+filepath.Dir(programs["sbatch"])+":"+systemPath),
		Nodes: s.nodes, CPUs: s.cpus, MemoryMB: memoryMB, GPUs: s.gpus,
		NodeSettings: fmt.Sprintf("Sockets=1 CoresPerSocket=%d ThreadsPerCore=%d", s.cores, s.threads),
		Settings:     fmt.Sprintf("FirstJobId=%d\n", firstJobID) + quickSettings + strings.ReplaceAll(readFile(t, s.path("slurm.conf")), "$SITE", dir),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := peer.Stop(); err != nil {
			t.Error(err)
		}
	})
	runShell(t, peer.Env, dir, readFile(t, s.path("accounts.sh")))
	return peer.Env
}

// convert follows the migration guide.
func convert(t *testing.T, slurmEnv []string, dir string) *conversion {
	runShell(t, slurmEnv, dir, "sacctmgr dump peer file=accounts.cfg; sacctmgr -P show qos > qos.txt")
	muster := filepath.Join(cluster.Bin(t), "muster")
	output := runShell(t, nil, dir, muster+" import slurm slurm.conf --sacctmgr-dump accounts.cfg --qos qos.txt --json")
	var converted conversion
	if err := json.Unmarshal([]byte(output), &converted); err != nil {
		t.Fatal(err)
	}
	return &converted
}

// startMuster declares the hardware as an agent with the converted options would report it.
func (s site) startMuster(t *testing.T, converted *conversion, dir string) []string {
	options, threads := converted.Agents[0].Options, s.threads
	if options["cores-as-cpus"] == true {
		threads = 1
	}
	c := cluster.Up(t, "--controllers=1", "--timing=production", "--lease=60s", "--lost-after=5m",
		"--nodes="+strconv.Itoa(s.nodes), "--cpus="+strconv.Itoa(s.cores*threads), "--threads-per-core="+strconv.Itoa(threads),
		"--gpus="+strconv.Itoa(s.gpus), fmt.Sprint("--gpu-type=", options["gpu-type"]), fmt.Sprint("--memory=", options["real-memory"]))
	env := append(commonEnvironment(), "SITE="+dir, "MUSTER_TIMEOUT=2m",
		"PATH="+filepath.Join(cluster.Bin(t), "slurm")+":"+cluster.Bin(t)+":"+systemPath)
	for _, variable := range c.Env {
		if strings.HasPrefix(variable, "MUSTER_") {
			env = append(env, variable)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "cluster.yaml"), []byte(converted.File), 0o644); err != nil {
		t.Fatal(err)
	}
	runShell(t, env, dir, "sed -i /^cluster_name/d cluster.yaml; muster apply -f cluster.yaml --prune")
	return env
}

// compareImportedUsage checks that the work done under Slurm weighs the same after the move.
func compareImportedUsage(t *testing.T, slurmEnv, musterEnv []string, dir string) {
	const total = `awk -F'|' '$2 == "root" { sum += $5 } END { print sum }'`
	want := runShell(t, slurmEnv, dir, "sshare -a -P | tee usage.txt | "+total)
	got := runShell(t, musterEnv, dir, "muster import usage usage.txt >&2; sshare -a -P | "+total)
	var before, after float64
	if _, err := fmt.Sscan(want+got, &before, &after); err != nil {
		t.Fatal(err)
	}
	// sshare rounds each association down, and the usage has begun to decay.
	if before == 0 || math.Abs(after-before) > 3+before/100 {
		t.Errorf("Slurm's usage is %v, and Muster's %v after its import", before, after)
	}
}

func runShell(t *testing.T, env []string, dir, script string) string {
	t.Helper()
	shell := exec.CommandContext(t.Context(), "/bin/bash", "-e", "-c", script)
	var messages strings.Builder
	shell.Dir, shell.Env, shell.Stderr = dir, env, &messages
	output, err := shell.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, output, &messages)
	}
	return string(output)
}
