//go:build integration

package differential

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// The declared hardware of both clusters. testdata/slurm.conf and testdata/muster.json divide the nodes into partitions.
const (
	nodeCount   = 7
	cpusPerNode = 64
	gpusPerNode = 8
	memoryMB    = 64000
)

// firstJobID gives all jobs ids of one width that are easy to tell from other numbers.
const firstJobID = 5001

const systemPath = "/usr/bin:/bin:/usr/sbin:/sbin"

var commandNames = []string{"sacct", "sacctmgr", "salloc", "sbatch", "scancel", "scontrol", "sdiag", "sinfo", "sprio", "squeue", "sreport", "srun", "sshare", "sstat"}

// findSlurm skips the test if it cannot run Slurm.
func findSlurm(t *testing.T) slurmpeer.Programs {
	path := cmp.Or(os.Getenv("MUSTER_TEST_SLURM_PATH"), systemPath)
	programs, err := slurmpeer.FindPrograms(path, slices.Concat(commandNames, slurmpeer.Daemons, slurmpeer.AccountingPrograms))
	if err == nil {
		err = slurmpeer.CheckPrivileges(t.Context())
	}
	if errors.Is(err, slurmpeer.ErrMissing) {
		t.Skipf("run .ci/install-slurm and set MUSTER_TEST_SLURM_PATH: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return programs
}

// commonEnvironment puts the local time at about 06:00, so that "today" and "noon" mean the same during the whole test.
func commonEnvironment() []string {
	hoursWest := (time.Now().UTC().Hour()+6)%24 - 12
	return []string{"HOME=/root", "LC_ALL=C", fmt.Sprintf("TZ=Etc/GMT%+d", hoursWest)}
}

// startSlurm returns the environment of Slurm's commands, and a function that stops Slurm before the test ends.
func startSlurm(t *testing.T, programs slurmpeer.Programs, env []string) (_ []string, stop func()) {
	peer, err := slurmpeer.Start(t.Context(), slurmpeer.Config{
		Dir: makeShortDir(t), Programs: programs, Accounting: true, OwnNetwork: true,
		Env:   append(slices.Clone(env), "PATH="+filepath.Dir(programs["sbatch"])+":"+systemPath),
		Nodes: nodeCount, CPUs: cpusPerNode, MemoryMB: memoryMB, GPUs: gpusPerNode,
		Settings: fmt.Sprintf("FirstJobId=%d\n", firstJobID) + readFile(t, "testdata/slurm.conf"),
	})
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		if err := peer.Stop(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return peer.Env, stop
}

// askRelease returns Slurm's release, such as "24.11". Even for that, its commands need a configuration.
func askRelease(t *testing.T, programs slurmpeer.Programs, env []string) string {
	sinfo := exec.Command(programs["sinfo"], "--version")
	sinfo.Env = env
	output, err := sinfo.Output()
	if err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile(`\d+\.\d+`).FindString(string(output))
}

// startMuster returns the environment of Muster's commands.
func startMuster(t *testing.T, env []string) []string {
	// Production timing, so that a busy machine causes no election and loses no node.
	c := cluster.Up(t, "--controllers=1", "--timing=production", "--lease=60s", "--lost-after=5m", "--config=testdata/muster.json",
		"--nodes="+strconv.Itoa(nodeCount), "--cpus="+strconv.Itoa(cpusPerNode), "--gpus="+strconv.Itoa(gpusPerNode), fmt.Sprintf("--memory=%dM", memoryMB))
	skipJobIDs(t, c)
	env = append(slices.Clone(env), "PATH="+filepath.Join(cluster.Bin(t), "slurm")+":"+systemPath, "MUSTER_TIMEOUT=2m")
	for _, variable := range c.Env {
		if strings.HasPrefix(variable, "MUSTER_") {
			env = append(env, variable)
		}
	}
	return env
}

// skipJobIDs uses up the ids below firstJobID, as FirstJobId does for Slurm.
func skipJobIDs(t *testing.T, c *cluster.Cluster) {
	const jobsPerCall = 1000
	api := c.Client()
	job := &apiv1.JobSubmission{
		Script: []byte("#!/bin/sh\n"),
		Spec:   &apiv1.JobSpec{Name: "filler", Kind: apiv1.JobKind_JOB_KIND_BATCH, Hold: true, WorkDir: "/", Resources: &apiv1.ResourceRequest{NodesMin: 1}},
	}
	for range firstJobID / jobsPerCall {
		request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: slices.Repeat([]*apiv1.JobSubmission{job}, jobsPerCall)}
		if _, err := api.Jobs().SubmitJobs(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	c.Must("/", "scancel", "--name=filler")
}

// makeShortDir is t.TempDir with a name that is short enough for Unix sockets. It keeps the directory of a failed test.
func makeShortDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "diff")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("files are kept in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
