package bench

import (
	"fmt"
	"math/rand/v2"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// workloadUsers submit the jobs of a long queue, each for workloadSweeps parameter sweeps.
	workloadUsers  = 32
	workloadSweeps = 5
	// firstWorkloadUID is above the ranges of system and login users.
	firstWorkloadUID = 70_000
)

// workload makes job number n of a long queue for a user, as sbatch would submit it. The job fits 4 nodes like node.
type workload func(user, n int, node *apiv1.NodeSpec) *apiv1.JobSubmission

func workloadUser(user int) string { return fmt.Sprintf("researcher%02d", user) }

// sweepJob is a job of a parameter sweep. Its name, arguments and command line are its own; its script, environment
// and directory are those of the sweep; its request and time limit are one of about 1,000 combinations.
func sweepJob(user, n int, node *apiv1.NodeSpec) *apiv1.JobSubmission {
	random := rand.New(rand.NewPCG(uint64(user), uint64(n)))
	sweep := fmt.Sprintf("sweep-%d", random.IntN(workloadSweeps))
	name := fmt.Sprintf("%s-trial-%07d", sweep, n)
	home := "/home/" + workloadUser(user)
	args := []string{fmt.Sprintf("--seed=%d", n), fmt.Sprintf("--rate=%.5f", random.Float64())}

	request := &apiv1.ResourceRequest{NodesMin: 1, CpusPerTask: min(1<<random.IntN(3), node.Cpus)}
	if random.IntN(4) == 0 {
		request.NodesMin = 2 + random.Uint32N(3)
	}
	request.GpusPerNode = min([]uint32{0, 1, 2, 4}[random.IntN(4)], uint32(len(node.Gpus)))
	request.MemoryPerNodeMb = node.MemoryMb >> (1 + random.IntN(4))
	minutes := []uint32{10, 30, 60, 120, 240, 480}[random.IntN(6)]

	return &apiv1.JobSubmission{
		Script:      fmt.Appendf(nil, "#!/bin/sh\n# %s of %s\nexec true \"$@\"\n", sweep, home),
		Environment: fmt.Appendf(nil, "HOME=%s\x00PATH=/usr/bin:/bin\x00SWEEP=%s\x00", home, sweep),
		Spec: &apiv1.JobSpec{
			Name: name, Kind: apiv1.JobKind_JOB_KIND_BATCH, Args: args, Resources: request, TimeLimitS: 60 * minutes,
			WorkDir: home + "/projects/" + sweep, StdoutPath: "logs/%x-%j.out", SubmitHost: "login1", Umask: 0o022,
			CommandLine: fmt.Sprintf("sbatch --job-name=%s --time=%d train.sh %s", name, minutes, strings.Join(args, " ")),
			Requeue:     true, TaskOptions: &apiv1.TaskOptions{},
		},
	}
}

// distinctJob is the unfavourable case: it also has a script, directory, output files and comment of its own, and
// nearly every job has another memory request or time limit.
func distinctJob(user, n int, node *apiv1.NodeSpec) *apiv1.JobSubmission {
	random := rand.New(rand.NewPCG(uint64(n), uint64(user)))
	job := sweepJob(user, n, node)
	spec := job.Spec
	job.Script = fmt.Appendf(job.Script, "# %s\n", spec.Name)
	spec.WorkDir += "/" + spec.Name
	spec.StdoutPath, spec.StderrPath = spec.Name+".out", spec.Name+".err"
	spec.Comment = fmt.Sprintf("run %016x", random.Uint64())
	spec.Resources.MemoryPerNodeMb = 1 + random.Uint64N(node.MemoryMb/2)
	spec.TimeLimitS = 60 * (1 + random.Uint32N(480))
	return job
}
