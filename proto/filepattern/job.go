package filepattern

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// BatchOutput returns the file to which a batch script writes. An empty pattern is the default one. %N stays until the job has nodes,
// and %a in a record of several elements.
func BatchOutput(job *apiv1.Job, pattern string) string {
	values := Values{JobID: job.Id, IsBatchStep: true, JobName: job.Spec.Name, User: job.Owner.GetUser(), Restarts: job.Status.Restarts}
	if nodes, _ := notation.Expand(job.Status.NodeList); len(nodes) > 0 {
		values.Task = &Task{Node: nodes[0]}
	}
	if array := job.Status.ArrayJobId; array != 0 {
		pattern = cmp.Or(pattern, "slurm-%A_%a.out")
		index, err := strconv.ParseUint(job.Status.ArrayIndexes, 10, 32)
		if err != nil {
			pattern = strings.ReplaceAll(pattern, "%a", "%%a")
		}
		values.ArrayJob, values.ArrayTask = array, uint32(index)
	}
	file := values.Expand(cmp.Or(pattern, "slurm-%j.out"))
	if path.IsAbs(file) {
		return file
	}
	return path.Join(job.Spec.WorkDir, file)
}
