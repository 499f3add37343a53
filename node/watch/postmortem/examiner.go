package postmortem

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch"
	"github.com/muster-hpc/muster/node/watch/firsterror"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Examiner examines the steps of one node. It is safe for concurrent use, and its methods may block.
type Examiner struct {
	Node    string
	Watcher *watch.Watcher
	UserOf  func(*apiv1.JobOwner) (rights.User, error)
	// Append puts a report into the journal.
	Append func(context.Context, *logv1.TaskReport) (uint64, bool)
	Log    *slog.Logger

	finder firsterror.Finder
}

// Step is a step and its output.
type Step struct {
	// Order and Files are those of the step's record. Dir is empty if the node has no directory of it.
	Order *nodev1.DesiredAttempt
	Files []*nodev1.TaskFiles
	Dir   string
	// Final is nil until it is over.
	Final *supervisorv1.StepState
	// Redirections is the same for the whole life of the step.
	Redirections *joblog.Redirections
	Settings     *apiv1.Settings
	NodeNumber   uint32
}

func (s Step) id() uint32 { return workorder.StepID(s.Order) }

func (s Step) label() string { return workorder.KeyOf(s.Order).Label(s.id()) }

// Run scans long spool files ahead of their steps' ends, until ctx ends. listSpools returns those of the steps that are not reported yet.
func (e *Examiner) Run(ctx context.Context, listSpools func() []string) {
	e.finder.Run(ctx, listSpools)
}

// WatchRedirections notes where a running step's processes send their errors, until ctx ends.
func (e *Examiner) WatchRedirections(ctx context.Context, s Step, processes func() map[uint32][]int) {
	var named []string
	for _, f := range s.Files {
		named = append(named, cmp.Or(f.StderrPath, filepath.Join(s.Dir, run.ErrFile(f.Rank))))
		named = append(named, cmp.Or(f.StdoutPath, filepath.Join(s.Dir, run.OutFile(f.Rank))))
	}
	owner := func() (rights.User, error) { return e.UserOf(s.Order.GetJob().GetOwner()) }
	s.Redirections.Watch(ctx, named, owner, processes)
}

// Findings explain the end of a step. Each may be nil.
type Findings struct {
	FirstFailure *apiv1.FailedTask
	FirstError   *apiv1.ProgramError
}

// Examine reads the output of a step that is over. It warns the job's owner of a log that it could not search.
func (e *Examiner) Examine(ctx context.Context, s Step) Findings {
	failure, found := e.firstFailure(ctx, s), e.findFirstError(ctx, s)
	if failure != nil {
		failure.FollowsPeer = found.FollowsPeer
	}
	if found.Unread != nil && ctx.Err() == nil {
		e.warnOfUnknownCause(ctx, s, found.Unread)
	}
	return Findings{FirstFailure: failure, FirstError: found.Error}
}
