package srun

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Names of options of which a step has its own or the job's, not both.
var (
	gpuNames = []string{"gpus", "gpus-per-node", "gpus-per-task", "gres", "ntasks-per-gpu"}
	cpuNames = []string{"cpus-per-task", "cpus-per-gpu"}
)

// within adjusts options to a step of the enclosing job, and what the job's variables say of its shape to what the command line says of
// the step's: a step that names its nodes or tasks does not get the job's other numbers on top.
func (r *run) within(line, env *option.Set, program string) error {
	if line.Has("auto-resume") {
		acts, observes, err := recovery.ParseAutoResume(line.Text("auto-resume"))
		if err != nil {
			return refused("--auto-resume=%s: %v", line.Text("auto-resume"), err)
		}
		if observes {
			return refused("--auto-resume=observe is about a job, not about a step of it: give it to sbatch")
		}
		r.expectsAutoResume = acts
		line.Drop("auto-resume")
	}
	for _, o := range recovery.Options {
		if line.Has(o.Name) {
			return refused("--%s is about a job, not about a step of it: give it to sbatch", o.Name)
		}
	}
	if err := submit.RefuseJobOptionsInStep(line, env); err != nil {
		return err
	}
	if err := r.widenForLauncher(line, env); err != nil {
		return err
	}
	for _, name := range []string{"mincpus", "tmp", "prefer"} { // they choose the nodes of a job
		line.Drop(name)
		env.Drop(name)
	}
	env.Drop("job-name") // of the job, not of the step
	// A step that does not ask for memory may use all that its job has, beside other steps.
	env.Drop("mem")
	if r.s.Get("SLURM_STEP_ID") != "" { // srun is called by a task: these are about the step of that
		for _, name := range []string{"cpu-bind", "gpu-bind", "tres-bind", "distribution", "label"} {
			env.Drop(name)
		}
	}
	for _, o := range []*option.Set{line, env} {
		v, ok := o.Get("exclusive")
		if !ok {
			continue
		}
		if v.Given && v.Text != "" {
			return refused("--exclusive=%s is for jobs; a step is alone on its CPUs with --exact", v.Text)
		}
		o.Drop("exclusive")
		if err := o.Add(r.table, "exact", ""); err != nil {
			return err
		}
	}
	onLine := func(name string) bool { return line.Has(name) || submit.TRESPerTaskSets(line, name) }
	inheritsCPUsPerTask := env.Has("cpus-per-task") || submit.TRESPerTaskSets(env, "cpus-per-task")
	if inheritsCPUsPerTask && !isLauncherDaemon(program) || slices.ContainsFunc(cpuNames, onLine) {
		if err := line.Add(r.table, "exact", ""); err != nil {
			return err
		}
	}
	if gres := r.s.Get("SLURM_STEP_GRES"); gres != "" {
		for _, name := range gpuNames { // those of the job
			env.Drop(name)
		}
		if err := env.Add(r.table, "gres", gres); err != nil {
			return err
		}
	}
	for _, group := range [][]string{gpuNames, cpuNames} {
		if !slices.ContainsFunc(group, onLine) {
			continue
		}
		for _, name := range group {
			env.Drop(name)
			if submit.TRESPerTaskSets(env, name) {
				env.Drop("tres-per-task")
			}
		}
	}
	r.bindsGPUs = r.bindsGPUs || count(r.s.Get("SLURM_GPUS_ON_NODE")) > 0
	err := r.inherit(line, env)
	if !slices.ContainsFunc(gpuNames, func(name string) bool { return onLine(name) || env.Has(name) }) || submit.NoGres(line) {
		env.Drop("mem-per-gpu") // It counts no GPUs, and may use what its nodes have.
		env.Drop("cpus-per-gpu")
	}
	return err
}

// inherit takes the shape of the job where the command line says nothing else.
func (r *run) inherit(line, env *option.Set) error {
	if err := inheritCPUs(r.s, r.table, line, env); err != nil {
		return err
	}
	named := line.Has("nodelist") || line.Has("nodefile")
	if listed := strings.HasPrefix(strings.ToLower(line.Text("distribution")), "arbitrary"); listed || !named && !line.Has("distribution") && r.s.Get("SLURM_HOSTFILE") != "" {
		for _, name := range []string{"nodes", "ntasks", "ntasks-per-node"} {
			env.Drop(name) // the list says all of it
		}
		if !listed {
			env.Drop("distribution") // that of the job
		}
		return nil
	}
	placed := line.Has("nodes") || named || line.Has("relative") || line.Has("exclude")
	r.inherits = inherited{nodes: !placed, tasks: !line.Has("ntasks")}
	if placed || line.Has("ntasks") {
		env.Drop("gpus") // those of all nodes and tasks; it has what its own nodes have
	}
	nodes, tasks := count(env.Text("nodes")), count(env.Text("ntasks"))
	switch {
	case line.Has("ntasks"):
		env.Drop("ntasks-per-node")
	case line.Has("ntasks-per-node"), line.Has("ntasks-per-gpu"):
		env.Drop("ntasks")
	case placed && line.Has("overcommit") && !line.Has("nodes") && !env.Has("ntasks-per-node"): // all the job's tasks, which then fit
		if !env.Has("ntasks") && nodes > 0 {
			if err := env.Add(r.table, "ntasks", fmt.Sprint(nodes)); err != nil {
				return err
			}
		}
	case placed && (env.Has("ntasks-per-node") || tasks == nodes):
		env.Drop("ntasks") // as many on each node as the job has
	}
	switch {
	case line.Has("nodes"):
	case named:
		env.Drop("nodes") // exactly the nodes that are named
	case nodes > 0:
		most := r.nodesLeft(nodes, line)
		if n := count(line.Text("ntasks")); n > 0 {
			most = min(most, n) // no more nodes than tasks
		}
		if most != nodes {
			env.Drop("nodes")
			return env.Add(r.table, "nodes", strconv.Itoa(most))
		}
	}
	return nil
}

// inherited says which counts of a step come from the job rather than from the command line.
type inherited struct{ nodes, tasks bool }

// fitToRemainingNodes lowers the inherited counts of a step if the job has lost or released nodes since its variables were set. It
// reports whether it did.
func (r *run) fitToRemainingNodes(ctx context.Context, cluster session.Cluster, ask *apiv1.ResourceRequest) bool {
	if !r.inherits.nodes || len(r.parts) > 0 {
		return false
	}
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	had, has := ask.GetNodesMin(), answer.GetJob().GetStatus().GetNumNodes()
	if err != nil || has == 0 || has >= had {
		return false
	}
	scale := func(count uint32) uint32 { return uint32(uint64(count) * uint64(has) / uint64(had)) }
	ask.NodesMin, ask.NodesMax = has, has
	if r.inherits.tasks {
		ask.Ntasks, ask.GpusTotal = scale(ask.Ntasks), scale(ask.GpusTotal)
	}
	return true
}

// nodesLeft is how many of the job's nodes --relative and --exclude leave, at least 1.
func (r *run) nodesLeft(nodes int, line *option.Set) int {
	left := nodes - count(line.Text("relative"))
	if out, err := value.Hosts(line.Text("exclude")); err == nil && line.Has("exclude") {
		list, err := value.Hosts(r.s.Get("SLURM_JOB_NODELIST"))
		if err == nil {
			gone := map[string]bool{}
			for _, name := range out {
				gone[name] = true
			}
			for _, name := range list {
				if gone[name] {
					left--
				}
			}
		}
	}
	return max(1, left)
}

// inheritCPUs takes CPUs of each task from SRUN_CPUS_PER_TASK and SLURM_CPUS_PER_TASK, which may both be set if they agree. The command
// line was looked at before.
func inheritCPUs(s *session.Session, table *option.Table, line, env *option.Set) error {
	own, ok := s.Lookup("SRUN_CPUS_PER_TASK")
	if !ok || line.Has("cpus-per-task") || line.Has("cpus-per-gpu") || submit.TRESPerTaskSets(line, "cpus-per-task") {
		return nil
	}
	if v, ok := env.Get("cpus-per-task"); ok && v.Text != own {
		return fatal("SRUN_CPUS_PER_TASK=%s and SLURM_CPUS_PER_TASK=%s differ: unset one, or give --cpus-per-task", own, v.Text)
	}
	env.Drop("cpus-per-task")
	return env.Add(table, "cpus-per-task", own)
}

// count is a number of an option or a variable; 0 if it is not one.
func count(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0
	}
	return n
}

// fillFromJob asks for the job's shape where neither the command line nor variables say how many nodes a part of the step has: srun
// was called with --jobid from outside.
func (r *run) fillFromJob(ctx context.Context, cluster session.Cluster) error {
	var job *apiv1.Job
	for _, ask := range r.asks() {
		if ask.GetNodesMin() == 0 && job == nil {
			answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
			if err != nil {
				return err
			}
			job = answer.GetJob()
			r.bindsGPUs = r.bindsGPUs || job.GetStatus().GetNumGpus() > 0
		}
		if ask.GetNodesMin() == 0 {
			nodes := max(1, job.GetStatus().GetNumNodes())
			if n := ask.GetRelative(); n < nodes {
				nodes -= n
			}
			if n := ask.GetNtasks(); n > 0 {
				nodes = min(nodes, n)
			}
			ask.NodesMin, ask.NodesMax = nodes, nodes
		}
		if ask.GetNtasks() == 0 && ask.GetNtasksPerGpu() == 0 {
			ask.Ntasks = ask.GetNodesMin() * max(1, ask.GetNtasksPerNode())
		}
	}
	return nil
}

// warnWithoutAutoResume tells the caller of "srun --auto-resume" if the job lacks that option. A running job cannot take it on.
func (r *run) warnWithoutAutoResume(ctx context.Context, cluster session.Cluster) {
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	if err == nil && !policy.Applies(answer.GetJob().GetSpec()) {
		r.s.Line("warning: job %d does not resume by itself: give --auto-resume to sbatch", r.job)
	}
}

// followReplacements puts the replacements of nodes in the place of their names in --nodelist, which a script may have taken from its
// variables. It reports whether it did.
func (r *run) followReplacements(ctx context.Context, cluster session.Cluster, ask *apiv1.ResourceRequest) (hasChanged bool) {
	if len(ask.GetNodeList()) == 0 {
		return false
	}
	answer, _ := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job}) // Without it, the step's refusal stands.
	if len(answer.GetAttempts()) == 0 {
		return false
	}
	for _, change := range answer.Attempts[len(answer.Attempts)-1].Membership.GetChanges() {
		if i := slices.Index(ask.NodeList, change.Node); i >= 0 && change.Replacement != "" {
			r.s.Line("node %s has left the job; using %s, which took its place", change.Node, change.Replacement)
			ask.NodeList[i], hasChanged = change.Replacement, true
		}
	}
	return hasChanged
}
