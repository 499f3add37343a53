//go:build integration

package inslurm

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/recoverycases"
)

// limitMemory stands in for the cgroup of a site's Slurm. It holds this process and all that it starts.
func limitMemory(t *testing.T, limit string) {
	groups, _ := os.ReadFile("/proc/self/cgroup")
	own := regexp.MustCompile(`(?m):memory:(.*)$`).FindSubmatch(groups)
	if own == nil {
		t.Skip("needs cgroup v1")
	}
	outer := filepath.Join("/sys/fs/cgroup/memory", string(own[1]))
	inner, err := os.MkdirTemp(outer, "allocation")
	if err != nil {
		t.Skipf("needs a memory cgroup: %v", err)
	}
	enter := func(dir string) { must(t, os.WriteFile(dir+"/cgroup.procs", []byte(strconv.Itoa(os.Getpid())), 0)) }
	t.Cleanup(func() {
		enter(outer)
		_ = os.Remove(inner) // A process may still be exiting.
	})
	must(t, os.Chmod(inner, 0o755))
	must(t, os.WriteFile(inner+"/memory.limit_in_bytes", []byte(limit), 0))
	_ = os.WriteFile(inner+"/memory.memsw.limit_in_bytes", []byte(limit), 0) // Not every kernel counts swap.
	enter(inner)
}

func TestHeavyTheRecoveryCasesPassUnderMusterStart(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	limitMemory(t, "1500M")
	s := startSite(t, slurmpeer.Config{Nodes: 2})
	s.copyPrograms()
	s.write("cases.sh", recoverycases.Script)
	s.write("wait.sbatch", "#!/bin/sh\n#SBATCH --nodes=1 --ntasks=1 --mem=10M\nsleep 9999\n")
	outer := s.run("sbatch --parsable -N2 --cpus-per-task=8 --mem=8G --wrap 'muster start --dir run.muster wait.sbatch'")
	s.awaitOutput(outer, `the script is job (\d+)`)
	if got := s.run("muster attach run.muster ./cases.sh"); got != recoverycases.Want {
		t.Error(got)
	}
}
