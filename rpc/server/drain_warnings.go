package server

import (
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxStopWarnings keeps the answer to a drain of many nodes readable.
const maxStopWarnings = 10

// warnOfOtherDeadlines says where a drain does something else than its caller may expect: it has lifted a deadline, or a job is
// stopped sooner than it asks for.
func warnOfOtherDeadlines(before, after *fsm.View, request *apiv1.UpdateNodesRequest) (warnings []string) {
	now, isSeen := after.StateTime(), map[uint32]bool{}
	var lifted []string
	stopped := 0
	for _, name := range request.Names {
		node := after.NodeByName(name)
		if node == nil {
			continue
		}
		if old := before.NodeByName(name).GetStopDeadline(); old != nil && old.Time.AsTime().After(now) && node.StopDeadline == nil {
			lifted = append(lifted, name)
		}
		asked := node.ReasonTime.AsTime().Add(time.Duration(request.EndWorkAfterS) * time.Second)
		for a := range after.NodeAttempts(node.Number) {
			notice := records.NoticeOf(a)
			if notice == nil || a.EndTime != nil || isSeen[a.JobId] {
				continue
			}
			isSeen[a.JobId] = true
			end := notice.Time.AsTime().Add(time.Duration(notice.LeadS) * time.Second)
			if request.EndWorkAfterS > 0 && !end.Before(asked) {
				continue
			}
			if stopped++; stopped <= maxStopWarnings {
				warnings = append(warnings, fmt.Sprintf("job %d is stopped in %v all the same: %s", a.JobId, max(0, end.Sub(now)).Round(time.Second), notice.Sentence))
			}
		}
	}
	if stopped > maxStopWarnings {
		warnings = append(warnings, fmt.Sprintf("%d more jobs are stopped all the same; see muster plan drain", stopped-maxStopWarnings))
	}
	if len(lifted) > 0 {
		warnings = append(warnings, fmt.Sprintf("the earlier deadline of %s is lifted; to set one again, use muster nodes drain --within", notation.Fold(lifted)))
	}
	return warnings
}
