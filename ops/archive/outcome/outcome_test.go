package outcome

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestACondensedArrayWithoutFailuresKeepsEveryIndex(t *testing.T) {
	const array = 7
	var outcomes []*logv1.JobOutcome
	for i, index := range []string{"4", "1", "2"} {
		outcomes = append(outcomes, &logv1.JobOutcome{
			JobId: array + 1 + uint32(i), ArrayJobId: array, ArrayIndexes: index, State: apiv1.JobState_JOB_STATE_COMPLETED,
		})
	}
	needs := Needs{named: map[uint32]*need{array: {whole: true}}}

	condensed, err := needs.condenseArray(array, outcomes)

	if err != nil || len(condensed) != 1 || condensed[0].ArrayIndexes != "1-2,4" {
		t.Errorf("%v, %v; want one outcome with the indexes 1-2,4", condensed, err)
	}
}
