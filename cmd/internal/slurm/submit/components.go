package submit

import (
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ofComponents are the options that each component of a heterogeneous job has for itself.
var ofComponents = func() map[string]bool {
	names := map[string]bool{}
	for _, name := range strings.Fields(`nodes ntasks ntasks-per-node ntasks-per-gpu cpus-per-task cpus-per-gpu nodelist nodefile exclude gpus
		gpus-per-node gpus-per-task gres mem mem-per-cpu mem-per-gpu overcommit oversubscribe exclusive constraint contiguous segment switches licenses
		hint threads-per-core mixed-profiles quiet verbose job-name output error input`) { // the last ones are about the job: Slurm takes those of the first component, too
		names[name] = true
	}
	return names
}()

// Cut parses what follows the options of a command line when that goes on with " : " and the options of further components. It returns these, and the
// operands.
func Cut(t *option.Table, words []string) (more []*option.Set, operands []string, err error) {
	for len(words) > 0 && words[0] == ":" {
		set, rest, err := t.Parse(words[1:])
		if err != nil {
			return nil, nil, err
		}
		more, words = append(more, set), rest
	}
	return more, words, nil
}

// Together makes a specification, which was read from the options of the first component, one of all components.
func Together(spec *apiv1.JobSpec, first *option.Set, more []*option.Set, c Caller) error {
	if len(more) == 0 {
		return nil
	}
	asks := []*apiv1.ResourceRequest{spec.Resources}
	for i, o := range more {
		for _, name := range o.Names() {
			if !ofComponents[name] && (!first.Has(name) || first.Text(name) != o.Text(name)) {
				return refused("--%s=%s of component %d: it is for the whole job, whose components start and end together in one partition; give it to the first one",
					name, o.Text(name), i+1)
			}
		}
		r, err := Resources(o, c)
		if err != nil {
			return err
		}
		asks = append(asks, r)
	}
	spec.Resources = Join(asks)
	return nil
}

// Join returns the request of a heterogeneous job that has these as its components. It takes their licences from them: those are the job's.
func Join(asks []*apiv1.ResourceRequest) *apiv1.ResourceRequest {
	all := &apiv1.ResourceRequest{Components: asks}
	for _, r := range asks {
		all.Licenses, r.Licenses = append(all.Licenses, r.Licenses...), nil
	}
	return all
}
