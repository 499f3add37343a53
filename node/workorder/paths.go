package workorder

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/node/environ"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Paths expands the filename patterns of jobs (%j, %N, and so on) as they apply on this node. It never changes.
type Paths struct {
	Node string
	// HasPrivateDirs is set if each job has its own /tmp and /dev/shm.
	HasPrivateDirs bool
}

func (p Paths) names(order *nodev1.DesiredAttempt, rank uint32) environ.Names {
	step := order.GetSteps()[0]
	array, task := environ.Element(order.GetJob())
	return environ.Names{
		JobID: order.GetJob().GetId(), ArrayJob: array, ArrayTask: task, StepID: step.GetStep().GetId(), JobName: order.GetJob().GetSpec().GetName(),
		User: order.GetJob().GetOwner().GetUser(), Node: p.Node, NodeIndex: step.GetNodeIndex(), Rank: rank,
		Restarts: order.GetJob().GetStatus().GetRestarts(),
	}
}

// JobPath fills in a filename pattern that belongs to the job as a whole.
func (p Paths) JobPath(order *nodev1.DesiredAttempt, pattern string) string {
	job := order.GetJob()
	array, task := environ.Element(job)
	return environ.Names{
		JobID: job.GetId(), ArrayJob: array, ArrayTask: task, StepID: environ.BatchStep, JobName: job.GetSpec().GetName(), User: job.GetOwner().GetUser(),
		Node: p.Node, Restarts: job.GetStatus().GetRestarts(),
	}.Path(pattern, job.GetSpec().GetWorkDir())
}

// InPrivate reports whether the job's tasks see another file at a path than the node has there, and returns the directory that is private.
func (p Paths) InPrivate(path string) (dir string, private bool) {
	if !p.HasPrivateDirs {
		return "", false
	}
	for _, dir := range []string{"/tmp", "/dev/shm"} {
		if path == dir || strings.HasPrefix(path, dir+"/") {
			return dir, true
		}
	}
	return "", false
}

// CheckpointDirs are the checkpoint directories of a job that outlive an attempt.
func (p Paths) CheckpointDirs(order *nodev1.DesiredAttempt) []string {
	var dirs []string
	for _, pattern := range order.GetJob().GetSpec().GetCheckpoint().GetDirectories() {
		dir := p.JobPath(order, pattern)
		if _, private := p.InPrivate(dir); !private {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// JobDirs are the directories that every node of an attempt needs. That of the last outage may be a later step's.
func (p Paths) JobDirs(order *nodev1.DesiredAttempt) []string {
	job := order.GetJob()
	return append(p.CheckpointDirs(order), job.GetSpec().GetWorkDir(), job.GetStatus().GetStorageFault().GetDirectory())
}

// FileDirs are the directories of a step's input and output files on this node.
func (p Paths) FileDirs(order *nodev1.DesiredAttempt, src Source) []string {
	var dirs []string
	for _, rank := range order.GetSteps()[0].GetRanks() {
		for _, pattern := range []string{src.StdoutPath, src.StderrPath, src.StdinPath} {
			if pattern != "" && pattern != os.DevNull {
				dirs = append(dirs, filepath.Dir(p.names(order, rank).Path(pattern, src.Dir())))
			}
		}
	}
	return dirs
}

// Stdin is where a task's standard input comes from: its file, the client's input (empty), or nothing.
func (p Paths) Stdin(order *nodev1.DesiredAttempt, src Source, rank uint32) string {
	if src.HasTerminal(rank) {
		return ""
	}
	if src.StdinPath != "" {
		return p.names(order, rank).Path(src.StdinPath, src.Dir())
	}
	connected := src.Options.GetStdinRank()
	if !src.Options.GetPty() && (src.Options.GetStdinAll() || connected < 0 || uint32(connected) == rank) {
		return ""
	}
	return os.DevNull
}

// OutputFiles returns where the output of the step's tasks goes.
func (p Paths) OutputFiles(order *nodev1.DesiredAttempt, src Source) []*nodev1.TaskFiles {
	var files []*nodev1.TaskFiles
	for _, rank := range order.GetSteps()[0].GetRanks() {
		names := p.names(order, rank)
		f := &nodev1.TaskFiles{Rank: rank, StdoutPath: names.Path(src.StdoutPath, src.Dir()), StderrPath: names.Path(src.StderrPath, src.Dir())}
		f.StderrPath = cmp.Or(f.StderrPath, f.StdoutPath) // stderr follows a redirected stdout, as in Slurm
		switch {
		case src.HasTerminal(rank):
			f.StderrPath = f.StdoutPath // a terminal has one stream
		case src.Options.GetPty() && !src.IsBatch && src.StdoutPath == "": // as in Slurm: only the terminal is heard
			f.StdoutPath, f.StderrPath = os.DevNull, os.DevNull
		}
		files = append(files, f)
	}
	return files
}
