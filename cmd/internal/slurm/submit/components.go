package submit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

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

// HoistCallOptions moves the options that apply to the whole sbatch call from further components to the first.
func HoistCallOptions(t *option.Table, first *option.Set, more []*option.Set) error {
	for _, component := range more {
		for _, name := range component.Names() {
			if !Sbatch.hasScope(name, anyComponent) {
				continue
			}
			if err := first.Add(t, name, component.Text(name)); err != nil {
				return err
			}
			component.Drop(name)
		}
	}
	return nil
}

// IsPerStepPart reports whether each part of a heterogeneous step may have its own value of an option.
func IsPerStepPart(name string) bool { return Srun.hasScope(name, perStepPart) }

// RefuseJobOptionsInStep refuses a step's command line if it has an option that chooses the nodes of a job. It drops such options
// from env, where they come from the enclosing job.
func RefuseJobOptionsInStep(line, env *option.Set) error {
	for _, r := range Srun.rows() {
		if r.scope&notInStep == 0 {
			continue
		}
		if line.Has(r.name) {
			return refused("--%s is about the nodes of a job; a step runs on those that its job has: choose some with --nodelist, --exclude or --relative", r.name)
		}
		env.Drop(r.name)
	}
	return nil
}

// GatherJobOptions gives the first component the options of the whole job that only a later one has.
func (c Command) GatherJobOptions(first *option.Set, more []*option.Set) *option.Set {
	for _, later := range more {
		ofJob := later.Over(&option.Set{})
		for _, name := range later.Names() {
			if c.hasScope(name, perComponent|firstComponentWins) && !c.hasScope(name, defaultsFirst) {
				ofJob.Drop(name)
			}
		}
		first = first.Over(ofJob)
	}
	return first
}

// Together makes a specification, which was read from the options of the first component, one of all components.
func Together(spec *apiv1.JobSpec, first *option.Set, more []*option.Set, c Caller) error {
	if len(more) == 0 {
		return nil
	}
	if spec.Array != "" {
		return refused("a heterogeneous job cannot be an array; submit it once for each index")
	}
	asks := []*apiv1.ResourceRequest{spec.Resources}
	var taskOptions []*apiv1.TaskOptions
	for i, o := range more {
		for _, name := range o.Names() {
			repeatsFirst := first.Has(name) && first.Text(name) == o.Text(name)
			if c.Command.hasScope(name, firstComponentWins) {
				if !repeatsFirst && c.Warn != nil && o.Text(name) != "" {
					c.Warn(fmt.Sprintf("--%s of component %d is ignored: the job has that of its first component", name, i+1))
				}
				o.Drop(name)
				continue
			}
			if !repeatsFirst && !c.Command.hasScope(name, perComponent) {
				return refused("--%s=%s of component %d: it is for the whole job, whose components start and end together; give it once",
					name, o.Text(name), i+1)
			}
		}
		c.component = i + 1
		component, err := buildComponent(o, c)
		if lacksRole := len(spec.Roles) == c.component; err == nil && lacksRole {
			err = appendRole(spec, component)
		}
		if err != nil {
			return err
		}
		if err := KeepOwnProperties(component.JobSpec, spec); err != nil {
			return err
		}
		if spec.TimeLimitS != 0 && component.TimeLimitS > spec.TimeLimitS && c.Warn != nil {
			c.Warn(fmt.Sprintf("component %d ends with the job, at the first component's shorter --time", i+1))
		}
		asks = append(asks, component.Resources)
		taskOptions = append(taskOptions, component.TaskOptions)
	}
	spec.Resources = Join(asks)
	spec.ComponentContainers = ComponentContainers(taskOptions)
	return checkRoles(spec, append([]*option.Set{first}, more...))
}

// KeepOwnProperties stores in a component's request where its partition, name and time limit differ from the job's.
func KeepOwnProperties(component, job *apiv1.JobSpec) error {
	r := component.Resources
	if len(component.Partitions) > 0 && !slices.Equal(component.Partitions, job.Partitions) {
		if len(component.Partitions) > 1 {
			return refused("--partition=%s: only the first component can name several partitions", strings.Join(component.Partitions, ","))
		}
		r.ComponentPartition = component.Partitions[0]
	}
	if component.Name != job.Name {
		r.ComponentName = component.Name
	}
	if component.TimeLimitS != job.TimeLimitS {
		r.ComponentTimeLimitS = component.TimeLimitS
	}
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
