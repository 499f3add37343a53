package personal

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/proto/notation"
)

var (
	// nodeDetails matches a line of `scontrol --details show job`, and gpuDetails each type of GPU in it: gpu:h100:8(IDX:0-7).
	nodeDetails = lazyregexp.New(`(?m)^\s+Nodes=(\S+) CPU_IDs=.* GRES=(.*)$`)
	gpuDetails  = lazyregexp.New(`(?:^|,)gpu(?::[^:,(]+)?(?::|\(CNT:)(\d+)[()]`)

	beforeSlurm24 = lazyregexp.New(` 2[0-3]\.`)
)

// equipStep gives the members' srun all GPUs of the allocation, and the variables for the site's plugins.
func (a allocation) equipStep(srun *exec.Cmd) {
	ctx := context.Background() // Each question has its timeout.
	details, err := askSlurm(ctx, "scontrol", "--details", "show", "job", a.job)
	if err != nil {
		say("the cluster may get fewer GPUs than the allocation has: %v", err)
	}
	srun.Args = a.requestGPUs(ctx, srun.Args, a.countGPUs(details))
	srun.Env = a.stepEnvironment(ctx, srun.Env)
}

// countGPUs returns the number of GPUs of each node, in the order of a.nodes.
func (a allocation) countGPUs(details string) []int {
	counts := make([]int, len(a.nodes))
	for record := range strings.SplitSeq(details, "\n\n") {
		if !strings.HasPrefix(strings.TrimSpace(record), "JobId="+a.job+" ") { // The last element of an array selects all.
			continue
		}
		for _, line := range nodeDetails.FindAllStringSubmatch(record, -1) {
			total := 0
			for _, gpus := range gpuDetails.FindAllStringSubmatch(line[2], -1) {
				count, _ := strconv.Atoi(gpus[1])
				total += count
			}
			names, _ := notation.Expand(line[1])
			for i, name := range a.nodes {
				if slices.Contains(names, name) {
					counts[i] = total
				}
			}
		}
	}
	return counts
}

// requestGPUs adds to the words of an srun with one task on each node. By itself such a step inherits the job's request, and
// gets only a part of what --gpus or --gpus-per-task have allocated.
func (a allocation) requestGPUs(ctx context.Context, words []string, counts []int) []string {
	switch fewest := slices.Min(counts); fewest {
	case 0:
		return words
	case slices.Max(counts):
		return slices.Insert(words, 1, "--gpu-bind=none", fmt.Sprintf("--gpus-per-node=%d", fewest))
	}
	// Only a task for each GPU gives one step unequal numbers. Several steps would not share the fabric's credentials.
	var hosts []string
	for i, name := range a.nodes {
		hosts = append(hosts, slices.Repeat([]string{name}, counts[i])...)
	}
	words = slices.DeleteFunc(words, func(word string) bool {
		return strings.HasPrefix(word, "--ntasks") || strings.HasPrefix(word, "--nodes=")
	})
	binding := "none"
	if version, _ := askSlurm(ctx, "srun", "--version"); beforeSlurm24.MatchString(version) {
		// Slurm 22.05 gives such unbound tasks no GPU. This gives the first task all, and Slurm complains about the others.
		binding = fmt.Sprint("per_task:", slices.Max(counts))
		say("the nodes have unequal numbers of GPUs; Slurm's next messages about binding them are harmless")
	}
	return slices.Insert(words, 1, "--gpu-bind="+binding, "--gpus-per-task=1", fmt.Sprintf("--ntasks=%d", len(hosts)), "--overcommit",
		"--distribution=arbitrary", "--nodelist="+strings.Join(hosts, ","))
}

// isSurplusTask reports whether this process only brings its GPU into the step. The first task on the node is the member.
func isSurplusTask() bool { return readNumber("SLURM_LOCALID") > 0 }
