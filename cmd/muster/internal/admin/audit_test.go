package admin

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAuditNamesTheRecordsThatOnlyMayMatch(t *testing.T) {
	records := []*apiv1.AuditRecord{
		{Number: 2, Subjects: []string{"job/7"}, OmittedSubjects: 5},
		{Number: 1, Subjects: []string{"job/8"}, OmittedSubjects: 5},
	}
	for wanted, want := range map[string]string{"": "", "job": "", "job/7": "1", "job/9": "2 1"} {
		if got := strings.Join(findUnsureMatches(records, strings.Fields(wanted)), " "); got != want {
			t.Errorf("--subject=%s: got %q, want %q", wanted, got, want)
		}
	}
}
