package environ

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// A step is started from the environment of the batch script, which has these variables already; so has a job that is submitted in another one.
func TestComponentsAreKnownToEveryStep(t *testing.T) {
	order := &nodev1.DesiredAttempt{
		Job: &apiv1.Job{Id: 7, Owner: &apiv1.JobOwner{}, Status: &apiv1.JobStatus{}, Spec: &apiv1.JobSpec{Name: "h", Resources: &apiv1.ResourceRequest{
			Components: []*apiv1.ResourceRequest{{Ntasks: 1}, {Ntasks: 4, CpusPerTask: 2}}}}},
		NodeList: "n[1-3]", CpusPerNode: "1,4(x2)", TasksPerNode: "1,2(x2)",
		Components: []*nodev1.DesiredComponent{{NodeList: "n1", CpusPerNode: "1", TasksPerNode: "1", NumTasks: 1}, {NodeList: "n[2-3]", CpusPerNode: "4(x2)", TasksPerNode: "2(x2)", NumTasks: 4}},
	}
	batch := &nodev1.DesiredStep{Step: &apiv1.Step{JobId: 7, Id: BatchStep, Spec: &apiv1.StepSpec{}, NodeList: "n1", NumTasks: 1}, Ranks: []uint32{0}}
	env := []string{"A=1", "SLURM_JOB_ID_HET_GROUP_5=3", "B=2"}
	for _, what := range []string{"batch", "again"} {
		v := newVars(env)
		r := Request{Order: order, Step: batch, User: env, Node: "n1"}
		r.job(v, "/", "host")
		env = v.strings()
		for _, want := range []string{
			"A=1", "B=2", "SLURM_HET_SIZE=2", "SLURM_JOB_NODELIST=n1", "SLURM_JOB_NODELIST_HET_GROUP_1=n[2-3]", "SLURM_NTASKS_HET_GROUP_1=4",
			"SLURM_CPUS_PER_TASK_HET_GROUP_1=2", "SLURM_JOB_ID_HET_GROUP_0=7", "SLURM_JOB_NUM_NODES_HET_GROUP_1=2",
		} {
			if !slices.Contains(env, want) {
				t.Errorf("%s: %s is missing in %q", what, want, env)
			}
		}
		if slices.Contains(env, "SLURM_JOB_ID_HET_GROUP_5=3") {
			t.Errorf("%s: a variable of another job stays", what)
		}
	}
}

func TestARoleThatSharesNodesKeepsItsNumber(t *testing.T) {
	order := &nodev1.DesiredAttempt{NodeList: "n[1-2]", TasksPerNode: "4(x2)", NumTasks: 8, Job: &apiv1.Job{Spec: &apiv1.JobSpec{
		Resources: &apiv1.ResourceRequest{NodesMin: 2, NtasksPerNode: 4, CpusPerTask: 3, MinCpusPerNode: 14},
		Roles:     []*apiv1.JobRole{{Name: "train"}, {Name: "reward", Shared: &apiv1.SharedNodes{Nodes: 1, TasksPerNode: 1, CpusPerTask: 2}}},
	}}}
	got := environment(Tasks(Request{Order: order, Step: batchStep(), Node: "n1"})[0])
	for name, want := range map[string]string{
		"SLURM_HET_SIZE": "2", "SLURM_JOB_NODELIST": "n[1-2]", "SLURM_NTASKS_HET_GROUP_0": "8", "SLURM_CPUS_PER_TASK_HET_GROUP_0": "3",
		"SLURM_JOB_NODELIST_HET_GROUP_1": "n1", "SLURM_NTASKS_HET_GROUP_1": "1", "SLURM_CPUS_PER_TASK_HET_GROUP_1": "2",
	} {
		if got[name] != want {
			t.Errorf("%s=%q, want %q", name, got[name], want)
		}
	}
}
