package launch

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// awaitLine returns the first line of a file in the cluster's directory, once it is there.
func awaitLine(c *cluster.Cluster, name string) string {
	var line string
	c.Eventually(cluster.Slack(30*time.Second), name+" has a line", func() (complete bool) {
		content, _ := os.ReadFile(filepath.Join(c.Dir, name))
		line, _, complete = strings.Cut(string(content), "\n")
		return complete
	})
	return line
}

func TestUmaskIsSafeUnlessTheSubmitterSetsOne(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	jobs := c.Client().Jobs()
	for i, test := range []struct {
		umask uint32
		zero  bool
		want  string
	}{{0, false, "0022"}, {0o077, false, "0077"}, {0, true, "0000"}} {
		job, step := fmt.Sprint("job", i), fmt.Sprint("step", i)
		answer, err := jobs.SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{{
			Spec:   &apiv1.JobSpec{Name: job, Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: c.Dir, StdoutPath: job, Umask: test.umask},
			Script: []byte("#!/bin/sh\numask\nexec sleep 300\n"), ZeroUmask: test.zero,
		}}})
		if err != nil {
			t.Fatal(err)
		}
		if got := awaitLine(c, job); got != test.want {
			t.Errorf("%+v: the job has umask %s", test, got)
		}
		if _, err := jobs.CreateStep(t.Context(), &apiv1.CreateStepRequest{RequestId: client.NewRequestID(), JobId: answer.Results[0].JobId,
			Spec: &apiv1.StepSpec{Name: step, Args: []string{"/bin/sh", "-c", "umask"}, WorkDir: c.Dir, StdoutPath: step}}); err != nil {
			t.Fatal(err)
		}
		if got := awaitLine(c, step); got != test.want {
			t.Errorf("%+v: a step without a umask has %s", test, got)
		}
	}
	for _, command := range []string{"srun sh -c umask", "muster run sh -c umask", "salloc -Q sh -c 'umask 0; srun sh -c umask'"} {
		if got := c.Must(c.Dir, "srun", "env", "-u", "SLURM_JOB_ID", "-u", "SLURM_JOBID", "sh", "-c", "umask 0; "+command); got != "0000" {
			t.Errorf("%s from a shell with umask 0: %s", command, got)
		}
	}
}

func TestJobDoesNotInheritTheBindingOfItsSubmitter(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	script := c.Script("bind.sh", "#!/bin/sh\n"+
		"srun sh -c '[ $SLURM_PROCID != 0 ] || echo \"$0 $SLURM_CPU_BIND $SLURM_GPU_BIND$SLURM_OVERCOMMIT\"' \"[$SLURM_CPU_BIND]\" > $1\n")
	const unbound = "[] quiet,mask_cpu:0xf,0xf0 "
	for i, test := range []struct{ command, want string }{
		{"sbatch -w n2 -n2 -c4 -W", unbound},
		{"salloc -w n2 -n2 -c4", unbound},
		{"env SLURM_CPU_BIND=none sbatch -w n2 -n2 -c4 -W", "[none] quiet,none "},
	} {
		out := fmt.Sprint("bind", i)
		submit := fmt.Sprintf("srun -c1 %s %s %s", test.command, script, out)
		c.Must(c.Dir, "sbatch", "-W", "-w", "n1", "--overcommit", "--gpus=1", "--gpu-bind=closest", "--wrap", submit)
		if got := awaitLine(c, out); got != test.want {
			t.Errorf("%s: %q, want %q", submit, got, test.want)
		}
	}
}

func TestHugeNumbersAreRefusedInOneLine(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	c.Script("programs", "* true\n")
	c.Script("trace.csv", "submit,run,gpus\n0,10,1\n")
	c.Script("small.json", `{"nodes": [{"names": "n1", "cpus": 8, "gpus": 8}]}`)
	c.Script("node.json", `{"nodes": [{"names": "n1", "cpus": 8, "gpus": 2000000000}]}`)
	c.Script("overflow.json", `{"nodes": [{"names": "n1", "cpus": 99999999999}]}`)
	c.Script("total.json", `{"nodes": [{"names": "n[1-100000]", "cpus": 8, "gpus": 1000}]}`)
	const simulate = "muster simulate --trace trace.csv --cluster "
	for _, line := range []string{
		"squeue -o %2000000000i", "squeue -o %.99999999999999999999i", "squeue -O jobid:2000000000", "squeue -i 9223372036854775807",
		"sinfo -o %2000000000P", "sinfo -O partition:.2000000000", "sinfo -i 9223372036854775807",
		"sacct -o jobid%2000000000", "sacct -o jobid%-2000000000", "sstat -j 1 -o jobid%2000000000",
		"sprio -o %2000000000i", "sshare -o account%2000000000", "sacctmgr show qos format=name%2000000000",
		"sacctmgr -i add qos q grptres=gpu=99999999999999999999", "sacctmgr -i add qos q usagefactor=1e999",
		"sbatch --begin=now+1000000000hours --wrap true", "sbatch --deadline=now+1000000000minutes --wrap true",
		"srun -n2000000000 --multi-prog programs", "muster run --tasks 2000000000 --multi-prog programs",
		"muster run --tasks 99999999999999999999 true", "muster logs --rank 4294967296 1", "muster bench --clients 2000000000 submit",
		simulate + "node.json", simulate + "overflow.json", simulate + "total.json", simulate + "small.json --mttf 1ns",
	} {
		words := strings.Fields(line)
		out := c.RunWith(cluster.Command{Dir: c.Dir, Name: words[0], Args: words[1:], Timeout: time.Minute})
		oneLine := strings.Count(out.Stderr, "\n") == 1 && len(out.Stderr) < 300
		if out.Code <= 0 || !oneLine || strings.Contains(out.Stderr, "strconv") || strings.Contains(out.Stderr, "unmarshal") {
			t.Errorf("%s: exit %d: %.400s", line, out.Code, out.Stderr)
		}
	}
}
