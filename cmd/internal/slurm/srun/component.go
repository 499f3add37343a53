package srun

import (
	"slices"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/proto/notation"
)

// groupOption names the components of a heterogeneous job on which a part of the step runs.
const groupOption = "het-group"

// ofGroup is a variable about one component of the enclosing job.
func (r *run) ofGroup(name string, group int) string {
	return r.s.Get(name + "_HET_GROUP_" + strconv.Itoa(group))
}

// groups returns the components that a part asks for; the first if it asks for none. size is how many the job has, 0 if it is an ordinary one.
func (r *run) groups(line, env *option.Set) (list []int, size int, err error) {
	text := line.Text(groupOption)
	if text == "" && env != nil {
		text = env.Text(groupOption)
	}
	size = count(r.s.Get("SLURM_HET_SIZE"))
	if text == "" {
		return []int{0}, size, nil
	}
	if list, err = notation.ExpandIndexes(text); err != nil || len(list) == 0 {
		return nil, size, refused("Invalid --het-group specification: %s", text)
	}
	for _, group := range list {
		if group >= max(size, 1) {
			return nil, size, refused("--het-group=%s: the job has %d components, counted from 0", text, max(size, 1))
		}
	}
	return list, size, nil
}

// onComponent puts what the job's variables say of a component in the place of what they say of the first, and returns the nodes of the others. Of
// several components it is about the first that is named: see onFurther.
func (r *run) onComponent(line, env *option.Set) (elsewhere []string, err error) {
	list, size, err := r.groups(line, env)
	if err != nil || r.job == 0 || size == 0 {
		return nil, err
	}
	group := list[0]
	isOwn := map[string]bool{}
	for i := range size {
		nodes, err := notation.Expand(r.ofGroup("SLURM_JOB_NODELIST", i))
		if err != nil {
			return nil, refused("SLURM_JOB_NODELIST_HET_GROUP_%d is no list of nodes: %v", i, err)
		}
		for _, node := range nodes {
			isOwn[node] = isOwn[node] || i == group
		}
		elsewhere = append(elsewhere, nodes...)
	}
	elsewhere = slices.DeleteFunc(elsewhere, func(node string) bool { return isOwn[node] }) // Roles may share nodes.
	if group != 0 {
		for _, name := range append([]string{"mem-per-cpu", "mem-per-gpu", "distribution"}, gpuNames...) {
			env.Drop(name)
		}
	}
	for _, o := range []struct{ name, variable string }{
		{"threads-per-core", "SLURM_THREADS_PER_CORE"},
		{"nodes", "SLURM_JOB_NUM_NODES"}, {"ntasks", "SLURM_NTASKS"}, {"ntasks-per-node", "SLURM_NTASKS_PER_NODE"}, {"cpus-per-task", "SLURM_CPUS_PER_TASK"},
		{"gpus-per-task", "SLURM_GPUS_PER_TASK"},
	} {
		env.Drop(o.name)
		if text := r.ofGroup(o.variable, group); text != "" {
			if err := env.Add(r.table, o.name, text); err != nil {
				return nil, err
			}
		}
	}
	return elsewhere, nil
}

// onFurther adds a part of the step for each further component that a part names.
func (r *run) onFurther(line *option.Set, words []string) error {
	list, size, err := r.groups(line, nil)
	if err != nil || r.job == 0 || size == 0 {
		return err
	}
	for _, group := range list[1:] {
		own := line.Over(&option.Set{})
		own.Drop(groupOption)
		if err := own.Add(r.table, groupOption, strconv.Itoa(group)); err != nil {
			return err
		}
		if err := r.addPart(own, words); err != nil {
			return err
		}
	}
	return nil
}

// onOwn puts a part that names no component on the one with its own number, if the job has that.
func (r *run) onOwn(line *option.Set, part int) error {
	if r.job == 0 || line.Has(groupOption) || part >= count(r.s.Get("SLURM_HET_SIZE")) {
		return nil
	}
	return line.Add(r.table, groupOption, strconv.Itoa(part))
}
