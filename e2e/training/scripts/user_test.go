//go:build integration

package scripts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file plays the user or the operator for whom the program waits.

const rollbackStep = 10

var awaited = regexp.MustCompile(`(?m)^awaits \S+ \d+ - (\S+)\n`)

// actIfDue does what the record asks for, once.
func (r *run) actIfDue() {
	record, _ := os.ReadFile(filepath.Join(r.dir, "record")) // It is missing at first.
	match := awaited.FindSubmatch(record)
	if match == nil || r.hasActed {
		r.resumeNodeIfLeft()
		return
	}
	if job := r.findRunningJob(); job != nil {
		r.hasActed = true
		r.act(string(match[1]), job)
	}
}

// findRunningJob returns the newest one, because a chain's job may not have ended yet when its successor trains.
func (r *run) findRunningJob() (newest *apiv1.Job) {
	for _, job := range r.listJobs(r.name) {
		if job.Status.State == apiv1.JobState_JOB_STATE_RUNNING && !job.Status.Completing && job.Id > newest.GetId() {
			newest = job
		}
	}
	return newest
}

func (r *run) act(kind string, job *apiv1.Job) {
	id := fmt.Sprint(job.Id)
	switch {
	case kind == "drain":
		r.drainedNode = r.Must(r.dir, "squeue", "-h", "-j", id, "-o", "%N")
		r.Must(r.dir, "muster", "nodes", "drain", r.drainedNode, "--within", "10m", "--reason", "fan")
	case kind == "resubmit" && r.mode == protectedMode && r.script.has("from-job"):
		r.cancelAndWait()
		r.sbatch("--from-job="+id, "job.sh")
	case kind == "resubmit":
		r.cancelAndWait()
		r.sbatch("job.sh")
	case kind == "roll-back" && r.mode == protectedMode:
		r.Eventually(patience, "a scan has found the saves", func() bool {
			return strings.Contains(r.Must(r.dir, "muster", "checkpoint", "list", id), "complete")
		})
		r.appendToRecord(fmt.Sprintln("rolled-back", r.fault.training, rollbackStep))
		r.Must(r.dir, "muster", "restart", id, "--from-step", fmt.Sprint(rollbackStep))
	default:
		r.Must(r.dir, "scontrol", "requeue", id)
	}
}

// resumeNodeIfLeft returns a drained node to the other runs once it is empty.
func (r *run) resumeNodeIfLeft() {
	if r.drainedNode != "" && r.Must(r.dir, "squeue", "-h", "-w", r.drainedNode, "-t", "R,CG") == "" {
		r.Must(r.dir, "muster", "nodes", "resume", r.drainedNode)
		r.drainedNode = ""
	}
}

func (r *run) cancelAndWait() {
	r.Must(r.dir, "scancel", "--name", r.name)
	r.Eventually(patience, "the cancelled job has ended", func() bool { return r.Must(r.dir, "squeue", "-h", "--name", r.name) == "" })
}

func (r *run) appendToRecord(line string) {
	file, err := os.OpenFile(filepath.Join(r.dir, "record"), os.O_APPEND|os.O_WRONLY, 0)
	fatal.On(r.t, err)
	defer file.Close()
	_, err = file.WriteString(line)
	fatal.On(r.t, err)
}
