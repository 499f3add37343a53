//go:build integration

package guests

import (
	"fmt"
	"strings"
)

// job is a batch job of the researcher.
type job struct {
	lab
	id string
}

func (l lab) submit(arguments string) job {
	l.t.Helper()
	return job{l, l.login.run("sbatch --parsable " + arguments)}
}

func (j job) output() string { return "slurm-" + j.id + ".out" }

// wantEnd waits for the job's end.
func (j job) wantEnd(state string, restarts int) {
	j.t.Helper()
	j.login.await("scontrol show job " + j.id + " | grep -E 'JobState=(COMPLETED|FAILED|NODE_FAIL|CANCELLED|TIMEOUT|OUT_OF)'")
	j.login.wantParts("scontrol show job "+j.id, "JobState="+state, fmt.Sprintf("Restarts=%d ", restarts))
}

// longJob is a running testdata/long.sbatch.
type longJob struct {
	job
	nodes []guest
	// pid is its task on the first node.
	pid string
}

func (l lab) startLongJob(options string, nodes ...guest) longJob {
	l.t.Helper()
	var names []string
	for _, node := range nodes {
		names = append(names, node.name)
	}
	j := longJob{job: l.submit(fmt.Sprintf("-N%d -w %s %s /srv/long.sbatch", len(nodes), strings.Join(names, ","), options)), nodes: nodes}
	j.pid = nodes[0].await("grep . " + j.file("pid"))
	return j
}

func (j longJob) file(extension string) string { return "/tmp/" + j.id + "." + extension }

// wantUndisturbed also has the script start a step, which needs the controllers and agents that have adopted the job.
func (j longJob) wantUndisturbed(after string) {
	j.t.Helper()
	j.t.Log("checking the job after " + after)
	j.requestStep()
	j.wantStep()
}

func (j longJob) requestStep() {
	j.t.Helper()
	j.nodes[0].run(fmt.Sprintf("rm -f %s; setpriv --reuid %s touch %s", j.file("stepped"), researcherID, j.file("step")))
}

// wantStep fails the test unless the step runs on all nodes, in the job's first attempt.
func (j longJob) wantStep() {
	j.t.Helper()
	first := j.nodes[0]
	first.await("test -e " + j.file("stepped") + " || ! kill -0 " + j.pid)
	first.want("kill -0 "+j.pid+"; grep -cx "+researcherID+" "+j.file("stepped"), fmt.Sprint(len(j.nodes)))
	j.head.want("cat /export/researcher/"+j.id+".starts", "start")
}

func (j longJob) finish(restarts int) {
	j.t.Helper()
	for _, node := range j.nodes {
		node.run("touch " + j.file("stop"))
	}
	j.wantEnd("COMPLETED", restarts)
}
