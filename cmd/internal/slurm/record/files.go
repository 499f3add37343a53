package record

import (
	"cmp"

	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// expandForFirstTask expands every letter of a file name as the job's first task does. %N stays until the job has nodes.
func (r *Row) expandForFirstTask(pattern string) string {
	status := r.Job.GetStatus()
	values := filepattern.Values{
		JobID: r.Job.GetId(), ArrayJob: status.GetArrayJobId(), JobName: r.Job.GetSpec().GetName(), User: r.User(),
		IsBatchStep: r.Job.GetSpec().GetKind() == apiv1.JobKind_JOB_KIND_BATCH, Restarts: status.GetRestarts(),
		Task: &filepattern.Task{Node: cmp.Or(r.FirstHost(), "%N")},
	}
	if values.ArrayJob != 0 {
		values.ArrayTask = r.Elements().First()
	}
	return values.Expand(pattern)
}
