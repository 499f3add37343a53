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
		released := change.GetReleased()
		if released == nil {
			continue
		}
		before, after := lines[0].withOwnStatus(), lines[0].withOwnStatus()
		after.Job.Status.StartTime = change.Time
		s := before.Job.Status
		s.EndTime, s.ExitCode, s.ExitSignal, s.Suspension = change.Time, 0, 0, nil
		s.NumNodes, s.NumCpus, s.NumGpus, s.MemoryMb = s.NumNodes+released.Nodes, s.NumCpus+released.Cpus, s.NumGpus+released.Gpus, s.MemoryMb+released.MemoryMb
		if names, err := notation.Expand(s.NodeList + "," + change.Node); err == nil {
			s.NodeList = notation.Fold(names)
		}
		before.used, before.gpuUsage, before.isResizing = nil, nil, true
		lines = slices.Replace(lines, 0, 1, before, after)
	}
	return lines
}

// withOwnStatus returns a copy whose job may be changed.
func (l *line) withOwnStatus() *line {
	copied, row := *l, *l.Row
	row.Job = proto.CloneOf(l.Job)
	copied.Row = &row
	return &copied
}
