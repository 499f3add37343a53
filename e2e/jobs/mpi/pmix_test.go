package mpi

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// srun runs a step whose ranks yield the processor while they wait, because they outnumber the cores.
func srun(c *cluster.Cluster, args ...string) cluster.Outcome {
	env := []string{"OMPI_MCA_mpi_yield_when_idle=1"}
	for len(args) > 0 && args[0][0] != '-' {
		env, args = append(env, args[0]), args[1:]
	}
	return c.RunWith(cluster.Command{Dir: c.Dir, Name: "srun", Args: args, Env: env})
}

func testOpenMPIUnderSrun(t *testing.T, c *cluster.Cluster) {
	ring := compile(t, c, "mpicc.openmpi", "ring.c", "ring-openmpi")
	if out, err := exec.Command(filepath.Join(cluster.Bin(t), "muster-pmix"), "--check").CombinedOutput(); err != nil {
		t.Fatalf("muster-pmix --check: %v: %s", err, out)
	}
	t.Run("ranks find each other in every layout", func(t *testing.T) {
		for line, local := range map[string][]int{
			"-N2 -n3":                        {2, 2, 1},
			"-n1":                            {1},
			"--mpi=pmix -N3 -n5 -m cyclic":   {2, 2, 1, 2, 2},
			"SLURM_MPI_TYPE=pmix_v4 -N1 -n2": {2, 2},
			"OMPI_MCA_pmix_base_collect_data=0 OMPI_MCA_pmix_base_async_modex=1 -N3 -n3": {1, 1, 1}, // direct modex
		} {
			out := srun(c, append(strings.Fields(line), ring)...)
			expect(t, line, out, out.Stdout, ranks(local...))
		}
	})
	t.Run("the parts of a step are one program", func(t *testing.T) {
		out := c.Run(c.Dir, "salloc", "-N2", "-n4", "srun", "-N1", "-n1", ring, "appnum", ":", "-N1", "-n2", ring, "appnum")
		for _, want := range []string{"appnum of 0 is 0\n", "appnum of 1 is 1\n", "appnum of 2 is 1\n", "rank 2 of 3: token 3, wrong 0, sum 3"} {
			if out.Code != 0 || !strings.Contains(out.Stdout, want) {
				t.Fatalf("no %q in %+v", want, out)
			}
		}
	})
	t.Run("a rank that fails ends the step", func(t *testing.T) {
		for line, want := range map[string]string{
			"-N2 -n3 RING abort 2":          "task 2 aborted the step with exit code 7\n",
			"-N2 -n2 RING crash 0":          "task 0 has ended without calling MPI_Finalize\n",
			"-N2 -n2 RING die 1":            "at a barrier",
			"-N2 -n2 RING die 0":            "at a barrier",
			"--mpi=pmix -N1 -n2 RING die 1": "task 1 has ended before MPI_Init",
		} {
			out := srun(c, strings.Fields(strings.Replace(line, "RING", ring, 1))...)
			if out.Code == 0 || !strings.Contains(out.Stderr, want) {
				t.Errorf("%s: no %q in %+v", line, want, out)
			}
		}
	})
	t.Run("a program that crashes below a shell is noticed", func(t *testing.T) {
		const script = `"$0" crash 0; "$0"`
		if out := srun(c, "-N2", "-n2", "sh", "-c", script, ring); out.Code == 0 ||
			!strings.Contains(out.Stderr, "the program of task 0 has ended without calling MPI_Finalize") {
			t.Errorf("two tasks: %+v", out)
		}
		out := srun(c, "-n1", "sh", "-c", script, ring)
		if out.Code != 0 || !strings.Contains(out.Stdout, "rank 0 of 1") {
			t.Errorf("the only task must be able to run another program: %+v", out)
		}
		out = srun(c, "-N2", "-n2", "sh", "-c", `"$0" && "$0" && "$0"`, ring)
		if out.Code != 0 || strings.Count(out.Stdout, "rank 1 of 2") != 3 {
			t.Errorf("programs that finalize follow each other: %+v", out)
		}
	})
	t.Run("a missing library is named with the remedy", func(t *testing.T) {
		const missing = "MUSTER_PMIX_LIBRARY=/absent/libpmix.so"
		out := srun(c, missing, "--mpi=pmix", "-N2", ring)
		if out.Code == 0 || !strings.Contains(out.Stderr, "/absent/libpmix.so") || !strings.Contains(out.Stderr, "libpmix2") {
			t.Errorf("%+v", out)
		}
		if out := srun(c, missing, "--mpi=pmix", "-N2", "true"); out.Code != 0 || out.Stderr != "" {
			t.Errorf("a program without MPI needs no library: %+v", out)
		}
	})
	t.Run("the server's directory is removed", func(t *testing.T) {
		// The server and the task are children of one supervisor.
		const findServer = `"$0" >&2; for pid in $(cat /proc/$PPID/task/*/children); do grep -qx muster-pmix /proc/$pid/comm && break; done
readlink /proc/$pid/cwd; `
		for last, wantError := range map[string]string{"true": "", "kill -9 $pid; exec sleep 600": "has ended unexpectedly"} {
			out := srun(c, "-n1", "sh", "-c", findServer+last, ring)
			dir := strings.TrimSpace(out.Stdout)
			if !strings.HasPrefix(dir, "/tmp/muster-pmix.") || (out.Code == 0) != (wantError == "") || !strings.Contains(out.Stderr, wantError) {
				t.Fatalf("%s: %+v", last, out)
			}
			c.Eventually(10*time.Second, "the removal of "+dir, func() bool {
				_, err := os.Stat(dir)
				return os.IsNotExist(err)
			})
		}
	})
	t.Run("a connection that is not a task's starts no server", func(t *testing.T) {
		const probe = `exec 7<>/dev/tcp/127.0.0.1/${PMIX_SERVER_URI4##*:}; head -c 5000 /dev/zero >&7 2>/dev/null; cat <&7 2>/dev/null; echo closed`
		if out := srun(c, "MUSTER_PMIX_LIBRARY=/absent/libpmix.so", "-n1", "bash", "-c", probe); out.Code != 0 || out.Stdout != "closed\n" || out.Stderr != "" {
			t.Errorf("%+v", out)
		}
	})
	t.Run("an ordinary user's ranks run as root in containers", func(t *testing.T) { testOpenMPIInContainers(t, c, ring) })
	t.Run("mpirun works inside a step", func(t *testing.T) {
		// mpirun must ignore the allocation, in which this machine has another name.
		out := srun(c, "-n1", "-c2", "mpirun.openmpi", "--mca", "ras", "^slurm", "--allow-run-as-root", "--oversubscribe", "-n", "2", ring)
		expect(t, "mpirun", out, out.Stdout, ranks(2, 2))
	})
}

// testOpenMPIInContainers uses an empty image, into which the node's libraries are mounted.
func testOpenMPIInContainers(t *testing.T, c *cluster.Cluster, ring string) {
	if _, err := exec.LookPath("runc"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root, and the runtimes of .ci/install-containers")
	}
	image, err := os.MkdirTemp("", "muster-mpi-image-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(image)
	const layOut = `cd "$0" && mkdir usr etc && ln -s usr/bin usr/sbin usr/lib usr/lib64 . && cp "$1" ring && chmod -R a+rX .`
	if out, err := exec.Command("sh", "-c", layOut, image, ring).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.Chmod(c.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), cluster.Slack(time.Minute))
	defer cancel()
	asNobody := func(args ...string) *exec.Cmd {
		process := exec.CommandContext(ctx, "setpriv", append([]string{"--reuid=65534", "--regid=65534", "--clear-groups"}, args...)...)
		process.Dir, process.Env = "/", slices.Concat(c.Env, []string{"OMPI_MCA_mpi_yield_when_idle=1"})
		return process
	}
	if asNobody("test", "-x", filepath.Join(cluster.Bin(t), "muster-pmix")).Run() != nil {
		t.Skip("an ordinary user cannot run the programs in bin/")
	}
	output, err := asNobody(filepath.Join(cluster.Bin(t), "slurm/srun"), "-N2", "-n3", "--container-image="+image, "--container-remap-root",
		"--container-mounts=/usr:/usr:ro,/etc/alternatives:/etc/alternatives:ro", "/ring").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	expect(t, "containers", cluster.Outcome{}, string(output), ranks(2, 2, 1))
}
