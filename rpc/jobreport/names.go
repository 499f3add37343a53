package jobreport

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/filepattern"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxNameIndexes bounds the characters of an index list in a job's name.
const maxNameIndexes = 24

// Name returns a job's id as people write it: "17", "17_3", "17_[5-999]".
func Name(j *apiv1.Job) string {
	return NameOf(j.GetId(), j.GetStatus().GetArrayJobId(), j.GetStatus().GetArrayIndexes())
}

// Names returns the names of jobs by their ids.
func Names(jobs []*apiv1.Job) map[uint32]string {
	names := map[uint32]string{}
	for _, job := range jobs {
		names[job.Id] = Name(job)
	}
	return names
}

// NameOf is Name for the id of a record, that of its array or 0, and its indexes.
func NameOf(id, array uint32, elements string) string {
	if array == 0 {
		return strconv.FormatUint(uint64(id), 10)
	}
	set, err := indexes.Read(elements)
	switch {
	case err != nil:
		return fmt.Sprint(id)
	case set.Count() == 1:
		return fmt.Sprintf("%d_%s", array, set.String())
	default:
		return fmt.Sprintf("%d_[%s]", array, set.List(maxNameIndexes))
	}
}

// ParseName reads the name of one job: "17", an element of an array as "17_4", or a component as "17+1", which stands for its job.
func ParseName(word string) (id uint32, element *uint32, err error) {
	invalid := fmt.Errorf("invalid job id %.40q: use 17, or 17_4 for an array element", word)
	idText, suffix := word, ""
	if at := strings.IndexAny(word, "_+"); at >= 0 {
		idText, suffix = word[:at], word[at:]
	}
	number, err := strconv.ParseUint(idText, 10, 32)
	if err != nil || number == 0 {
		return 0, nil, invalid
	}
	if suffix == "" {
		return uint32(number), nil, nil
	}
	index, err := strconv.ParseUint(suffix[1:], 10, 32)
	if err != nil {
		return 0, nil, invalid
	}
	if suffix[0] == '_' {
		element = new(uint32(index))
	}
	return uint32(number), element, nil
}

// OutputFile returns the file of a batch script's output. For other jobs it is the pattern that srun was given, if any.
func OutputFile(j *apiv1.Job) string {
	if j.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return j.Spec.StdoutPath
	}
	return filepattern.BatchOutput(j, j.Spec.StdoutPath)
}
