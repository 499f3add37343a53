package node

import (
	"os"
	"path/filepath"
	"strings"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
)

// jobPaths expands the filename patterns of jobs (%j, %N, and so on) as they apply on this node. It never changes.
type jobPaths struct {
	node string
	// hasPrivateDirs is set if each job has its own /tmp and /dev/shm.
	hasPrivateDirs bool
}

func (p jobPaths) names(order *nodev1.DesiredAttempt, rank uint32) environ.Names {
	step := order.GetSteps()[0]
	array, task := environ.Element(order.GetJob())
	return environ.Names{
		JobID: order.GetJob().GetId(), ArrayJob: array, ArrayTask: task, StepID: step.GetStep().GetId(), JobName: order.GetJob().GetSpec().GetName(),
		User: order.GetJob().GetOwner().GetUser(), Node: p.node, NodeIndex: step.GetNodeIndex(), Rank: rank,
		Restarts: order.GetJob().GetStatus().GetRestarts(),
	}
}

// jobPath fills in a filename pattern that belongs to the job as a whole.
func (p jobPaths) jobPath(order *nodev1.DesiredAttempt, pattern string) string {
	job := order.GetJob()
	array, task := environ.Element(job)
	return environ.Names{
		JobID: job.GetId(), ArrayJob: array, ArrayTask: task, StepID: environ.BatchStep, JobName: job.GetSpec().GetName(), User: job.GetOwner().GetUser(),
		Node: p.node, Restarts: job.GetStatus().GetRestarts(),
	}.Path(pattern, job.GetSpec().GetWorkDir())
}

// inPrivate reports whether the job's tasks see another file at a path than the node has there, and returns the directory that is private.
func (p jobPaths) inPrivate(path string) (dir string, private bool) {
	if !p.hasPrivateDirs {
		return "", false
	}
	for _, dir := range []string{"/tmp", "/dev/shm"} {
		if path == dir || strings.HasPrefix(path, dir+"/") {
			return dir, true
		}
	}
	return "", false
}

// checkpointDirs are the checkpoint directories of a job that outlive an attempt.
func (p jobPaths) checkpointDirs(order *nodev1.DesiredAttempt) []string {
	var dirs []string
	for _, pattern := range order.GetJob().GetSpec().GetCheckpoint().GetDirectories() {
		dir := p.jobPath(order, pattern)
		if _, private := p.inPrivate(dir); !private {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// jobDirs are the directories that every node of an attempt needs. That of the last outage may be a later step's.
func (p jobPaths) jobDirs(order *nodev1.DesiredAttempt) []string {
	job := order.GetJob()
	return append(p.checkpointDirs(order), job.GetSpec().GetWorkDir(), job.GetStatus().GetStorageFault().GetDirectory())
}

// fileDirs are the directories of a step's input and output files on this node.
func (p jobPaths) fileDirs(order *nodev1.DesiredAttempt, src source) []string {
	var dirs []string
	for _, rank := range order.GetSteps()[0].GetRanks() {
		for _, pattern := range []string{src.stdoutPath, src.stderrPath, src.stdinPath} {
			if pattern != "" && pattern != os.DevNull {
				dirs = append(dirs, filepath.Dir(p.names(order, rank).Path(pattern, src.dir())))
			}
		}
	}
	return dirs
}

// stdin is where a task's standard input comes from: its file, the client's input (empty), or nothing.
func (p jobPaths) stdin(order *nodev1.DesiredAttempt, src source, rank uint32) string {
	if hasTerminal(src, rank) {
		return ""
	}
	if src.stdinPath != "" {
		return p.names(order, rank).Path(src.stdinPath, src.dir())
	}
	connected := src.options.GetStdinRank()
	if !src.options.GetPty() && (src.options.GetStdinAll() || connected < 0 || uint32(connected) == rank) {
		return ""
	}
	return os.DevNull
}
