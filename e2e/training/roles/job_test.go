package roles

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// job is a job with roles on a local cluster.
type job struct {
	*cluster.Cluster
	t  testing.TB
	id string
}

func submit(t testing.TB, c *cluster.Cluster, args ...string) *job {
	t.Helper()
	j := &job{Cluster: c, t: t, id: strings.TrimSpace(c.Must(c.Dir, "sbatch", append([]string{"--parsable"}, args...)...))}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("job %s:\n%s\n%s", j.id, j.role("list").Stdout, j.output())
		}
	})
	return j
}

// role runs a subcommand of muster role.
func (j *job) role(verb string, args ...string) cluster.Outcome {
	return j.Run(j.Dir, "muster", append([]string{"role", verb, "--job", j.id}, args...)...)
}

func (j *job) mustRole(verb string, args ...string) string {
	j.t.Helper()
	outcome := j.role(verb, args...)
	if outcome.Code != 0 {
		j.t.Fatalf("muster role %s %v: %+v", verb, args, outcome)
	}
	return outcome.Stdout
}

// status returns nil if no controller answers.
func (j *job) status(name string) (role *apiv1.RoleStatus, attempt uint32) {
	id, err := strconv.ParseUint(j.id, 10, 32)
	fatal.On(j.t, err)
	answer, err := j.Client().Jobs().GetRoles(j.t.Context(), &apiv1.GetRolesRequest{JobId: uint32(id), Name: name})
	if err != nil {
		return nil, 0
	}
	return answer.Roles[0], answer.Attempt
}

func (j *job) await(what, name string, holds func(*apiv1.RoleStatus) bool) (role *apiv1.RoleStatus) {
	j.t.Helper()
	j.Eventually(cluster.Slack(time.Minute), what, func() bool {
		role, _ = j.status(name)
		return role != nil && holds(role)
	})
	return role
}

func isSettled(role *apiv1.RoleStatus) bool { return role.Ready == role.Wanted && !role.IsChanging }

// stepsOf returns the steps of a role's replicas, by their ids.
func (j *job) stepsOf(name string) map[uint32]uint32 {
	j.t.Helper()
	steps := map[uint32]uint32{}
	for _, replica := range j.await("the role answers", name, func(*apiv1.RoleStatus) bool { return true }).Replicas {
		steps[replica.Id] = replica.GetStepId()
	}
	return steps
}

// crash kills the tasks of a replica.
func (j *job) crash(replica *apiv1.ReplicaStatus) {
	j.t.Helper()
	want := "\x00SLURM_STEP_ID=" + strconv.Itoa(int(replica.GetStepId())) + "\x00"
	paths, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range paths {
		data, _ := os.ReadFile(path) // The process may be gone.
		variables := "\x00" + string(data)
		isOfJob := strings.Contains(variables, "\x00SLURM_SUBMIT_DIR="+j.Dir+"\x00") && strings.Contains(variables, "\x00SLURM_JOB_ID="+j.id+"\x00")
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path))); err == nil && isOfJob && strings.Contains(variables, want) {
			fatal.On(j.t, syscall.Kill(pid, syscall.SIGKILL))
			return
		}
	}
	j.t.Fatalf("replica %v has no process", replica)
}

func (j *job) output() string {
	paths, _ := filepath.Glob(filepath.Join(j.Dir, "*-"+j.id+".out"))
	if len(paths) == 0 {
		return ""
	}
	text, _ := os.ReadFile(paths[0])
	return string(text)
}

// exportPath gives a job Muster's commands, and further variables.
func exportPath(t testing.TB, variables ...string) string {
	return "--export=ALL," + strings.Join(append(variables, "PATH="+cluster.Bin(t)+"/slurm:"+cluster.Bin(t)+":/usr/bin:/bin"), ",")
}
