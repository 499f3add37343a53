package sacct

import (
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// splitAtResizes returns a record for each size that an attempt has had, oldest first. As in Slurm, all but the last are RESIZING.
func splitAtResizes(last *line, attempts []*apiv1.Attempt) []*line {
	i := slices.IndexFunc(attempts, func(a *apiv1.Attempt) bool { return a.Number == last.Job.GetStatus().GetAttempt() })
	if i < 0 || last.Pending() {
		return []*line{last}
	}
	lines := []*line{last}
	for _, change := range slices.Backward(attempts[i].GetMembership().GetChanges()) {
		released, added := change.GetReleased(), change.GetAdded()
		if released == nil && added == nil {
			continue
		}
		before, after := lines[0].withOwnStatus(), lines[0].withOwnStatus()
		after.Job.Status.StartTime = change.Time
		s := before.Job.Status
		s.EndTime, s.ExitCode, s.ExitSignal, s.Suspension = change.Time, 0, 0, nil
		s.NumNodes += released.GetNodes() - added.GetNodes()
		s.NumCpus += released.GetCpus() - added.GetCpus()
		s.NumGpus += released.GetGpus() - added.GetGpus()
		s.MemoryMb += released.GetMemoryMb() - added.GetMemoryMb()
		s.NodeList = nodesBefore(change, s.NodeList)
		before.used, before.gpuUsage, before.isResizing = nil, nil, true
		lines = slices.Replace(lines, 0, 1, before, after)
	}
	return lines
}

// nodesBefore undoes a change in a host list.
func nodesBefore(change *apiv1.NodeChange, after string) string {
	names, err := notation.Expand(after)
	changed, changedErr := notation.Expand(change.Node)
	switch {
	case err != nil || changedErr != nil:
		return after
	case change.Added == nil:
		return notation.Fold(append(names, changed...))
	}
	return notation.Fold(slices.DeleteFunc(names, func(name string) bool { return slices.Contains(changed, name) }))
}

// withOwnStatus returns a copy whose job may be changed.
func (l *line) withOwnStatus() *line {
	copied, row := *l, *l.Row
	row.Job = proto.CloneOf(l.Job)
	copied.Row = &row
	return &copied
}
