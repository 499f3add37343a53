package jobchange

import (
	"context"
	"errors"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/ops/archive/outcome"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// maxLookups bounds how often one request looks its dependencies up. A lookup is outdated only if a batch is released during it.
const maxLookups = 10

// proposeWithLookup is Propose for a command that may depend on archived jobs, or requeue them.
func (s *Service) proposeWithLookup(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	view := s.core.Replica.View()
	isRequeue := command.GetUpdateJobs().GetRequest().GetRequeue()
	if !isRequeue && len(depend.Dependents(view, command)) == 0 {
		return s.core.Propose(ctx, command, false)
	}
	ctx, cancel := core.WithDeadline(ctx)
	defer cancel()
	for range maxLookups {
		var err error
		if command.ArchiveLookup, err = s.lookUp(ctx, view, command); err != nil {
			return nil, err
		}
		result, err := s.core.Propose(ctx, command, false)
		if err != nil || result.Refusal.GetReason() != archive.ReasonArchiveMoved {
			return result, err
		}
		if view, err = s.core.ViewAt(ctx, result.Revision); err != nil {
			return nil, err
		}
	}
	return nil, s.archiveMoved()
}

// archiveMoved makes the client repeat its request.
func (s *Service) archiveMoved() error {
	return s.archived.Translate(errors.New("they were being moved; repeat the request"))
}

func (s *Service) lookUp(ctx context.Context, view *fsm.View, command *logv1.Command) (*logv1.ArchiveLookup, error) {
	if request := command.GetUpdateJobs().GetRequest(); request.GetRequeue() {
		if err := s.checkRecalled(ctx, view, request); err != nil {
			return nil, err
		}
	}
	lookup := &logv1.ArchiveLookup{Moves: view.Archive().GetMoves()}
	needs := outcome.NeedsOf(view, depend.Dependents(view, command))
	if needs.Empty() {
		return lookup, nil
	}
	st, err := s.archived.Store(ctx, view)
	if err != nil || st == nil {
		return lookup, err
	}
	if lookup.Outcomes, err = needs.Read(ctx, st); err != nil {
		return nil, s.archived.Translate(err)
	}
	return lookup, s.recallOutputs(ctx, view, lookup.Outcomes)
}

// checkRecalled fails if part of a requeue was archived after recallForRequeue. Recalling it here would bypass the review.
func (s *Service) checkRecalled(ctx context.Context, view *fsm.View, request *apiv1.UpdateJobRequest) error {
	query, err := s.requeuedRecords(ctx, view, request)
	if err != nil {
		return err
	}
	missing, err := s.recallable(ctx, view, query)
	if err == nil && len(missing) > 0 {
		return s.archiveMoved()
	}
	return err
}

// recallOutputs puts the outputs that dependent jobs get into the state, and takes the others out of the outcomes.
func (s *Service) recallOutputs(ctx context.Context, view *fsm.View, outcomes []*logv1.JobOutcome) error {
	r := s.newRecaller(view)
	arrayBytes := map[uint32]uint64{}
	for _, o := range outcomes {
		if o.OutputsBlob == "" || arrayBytes[o.ArrayJobId] > outputs.MaxInputsBytes {
			o.OutputsBlob = ""
			continue
		}
		found, err := r.addBlob(ctx, o.OutputsBlob, o.Uid)
		if err != nil {
			return err
		}
		if !found { // it has expired a moment ago
			o.OutputsBlob = ""
		}
		if o.ArrayJobId != 0 {
			arrayBytes[o.ArrayJobId] += r.blobSizes[o.OutputsBlob]
		}
	}
	return r.flush(ctx)
}

// dropArchivedDependencies takes the dependencies on archived jobs out of a specification that is only validated, so that they cause
// no warning of an unknown job.
func (s *Service) dropArchivedDependencies(ctx context.Context, view *fsm.View, spec *apiv1.JobSpec) {
	isUnreadable := false
	spec.Dependencies = slices.DeleteFunc(spec.Dependencies, func(d *apiv1.Dependency) bool {
		if isUnreadable {
			return false
		}
		with, err := s.archived.ViewWithJob(ctx, view, d.JobId)
		isUnreadable = err != nil
		return with != view && jobview.VisibleJob(ctx, with, d.JobId) != nil
	})
}

// checkDependencyAccess is access.CheckDependencyAccess with the archived jobs in sight. If they cannot be read, the lookup reports that.
func (s *Service) checkDependencyAccess(ctx context.Context, view *fsm.View, dependencies []*apiv1.Dependency) *apiv1.ErrorDetail {
	caller := rpc.PrincipalOf(ctx)
	if access.SeesAllJobs(view, caller) {
		return nil
	}
	for i, d := range dependencies {
		with, err := s.archived.ViewWithJob(ctx, view, d.GetJobId())
		if err != nil {
			continue
		}
		if refusal := access.CheckDependencyAccess(with, caller, dependencies[i:i+1]); refusal != nil {
			return refusal
		}
	}
	return nil
}
