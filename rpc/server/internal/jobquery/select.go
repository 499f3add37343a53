package jobquery

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// elementsPerEntry bounds the single elements that are named together, so that a command with several such lists fits into a log entry.
const elementsPerEntry = 2000

// Selection gathers jobs for a command: the id of an array would mean all of it, so that its records are named by their elements.
type Selection struct {
	IDs      []uint32
	Elements []*apiv1.ArrayElements
	IsNamed  bool                // by the filter itself, so that the selection is the same at any time
	single   map[uint32][]uint32 // by array
	arrays   []uint32
}

// SelectJobs resolves the filter of a CancelJobs. Jobs that are named are taken as they are, so that Apply says of each
// that is unknown or has ended; otherwise only active jobs count, and of a user who is no operator only the own ones.
func (s *Service) SelectJobs(ctx context.Context, filter *apiv1.JobFilter) (*Selection, error) {
	if proto.Size(filter) == 0 {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "EMPTY_FILTER", "filter",
			"an empty filter would match all jobs: name jobs, users, partitions, names or states")
	}
	if err := intake.CheckCount("job ids", len(filter.JobIds), intake.MaxNames); err != nil {
		return nil, err
	}
	if named := (&apiv1.JobFilter{JobIds: filter.JobIds, Elements: filter.Elements}); proto.Equal(named, filter) {
		return &Selection{IDs: filter.JobIds, Elements: intake.SortElements(filter.Elements), IsNamed: true}, nil
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	match, err := newMatcher(view, rpc.PrincipalOf(ctx), filter)
	if err != nil {
		return nil, err
	}
	match.present = true
	principal := rpc.PrincipalOf(ctx)
	everybodys := len(filter.JobIds)+len(filter.Elements) > 0 || access.IsOperator(view, principal)
	jobs := &Selection{}
	for job := range match.candidates(0) {
		isOwn := job.Owner.Uid == principal.Uid && access.IsInScope(view, principal, job.Spec.Account)
		// A coordinator reaches other users' jobs only by naming users or accounts.
		namesOthers := len(filter.Uids)+len(filter.Accounts) > 0
		if !fsm.Ended(job.Status.State) && match.job(job) && (everybodys || isOwn || (namesOthers && access.Coordinates(view, principal, job.Spec.Account))) {
			jobs.add(job, match)
		}
	}
	jobs.done()
	return jobs, nil
}

// add adds those elements of a record that the filter means.
func (c *Selection) add(job *apiv1.Job, match *matcher) {
	array := job.Status.GetArrayJobId()
	if array == 0 {
		c.IDs = append(c.IDs, job.Id)
		return
	}
	set := match.meant(job)
	if set.Count() > 1 {
		c.Elements = append(c.Elements, &apiv1.ArrayElements{JobId: array, Indexes: set.String()})
		return
	}
	if c.single == nil {
		c.single = map[uint32][]uint32{}
	}
	if c.single[array] == nil {
		c.arrays = append(c.arrays, array)
	}
	if c.single[array] = append(c.single[array], set.First()); len(c.single[array]) == elementsPerEntry {
		c.pack(array)
	}
}

func (c *Selection) pack(array uint32) {
	if list := c.single[array]; len(list) > 0 {
		c.Elements = append(c.Elements, &apiv1.ArrayElements{JobId: array, Indexes: indexes.Collect(list).String()})
		c.single[array] = list[:0]
	}
}

// done names what was gathered last.
func (c *Selection) done() {
	for _, array := range c.arrays {
		c.pack(array)
	}
}
