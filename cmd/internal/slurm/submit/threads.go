package submit

import (
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// threadNames are the options that say how many threads of a core are used.
var threadNames = []string{"hint", "threads-per-core"}

// readThreads reads them. Where both are given the hint counts: the other may be a variable that the job has set.
func readThreads(o *option.Set, _ Caller, r *apiv1.ResourceRequest) error {
	n, err := number(o, "threads-per-core", 1)
	if err != nil {
		return err
	}
	if n > 1 {
		return refused("--threads-per-core=%d is not supported: tasks use one thread of each core (--threads-per-core=1) or all (--hint=multithread)", n)
	}
	r.OneThreadPerCore = n == 1
	if !o.Has("hint") {
		return nil
	}
	for word := range strings.SplitSeq(strings.ToLower(o.Text("hint")), ",") {
		switch word {
		case "nomultithread", "compute_bound":
			r.OneThreadPerCore = true
		case "multithread":
			r.OneThreadPerCore = false
		case "memory_bound":
			return refused("--hint=memory_bound is not supported: ask for whole nodes, and spread tasks with --cpu-bind=sockets")
		default:
			return invalid("hint")
		}
	}
	return nil
}
