package incidents

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// RecordNodeError names the nodes against which a program's output speaks, in the record of its failure. group is the
// step that has just been diagnosed, or nil if the whole attempt has failed.
func RecordNodeError(tx txn.Tx, a *apiv1.Attempt, group *apiv1.Step, nodes []string) {
	e, at, subject := a.FirstError, a.EndTime, subjectOf(a)
	if group != nil {
		e, at, subject = group.FirstError, tx.Now(), subjectOfGroup(a.JobId, a.Number, group.Id)
	}
	i := proto.CloneOf(tx.State.Entry(keyOf(at, subject)).GetIncident())
	if i == nil { // A small job's own failures are not recorded.
		i = &apiv1.Incident{Kind: apiv1.Incident_KIND_FAILURE, Time: at, JobIds: []uint32{a.JobId}}
		i.LostGpuS = lostBy(a, nil, at)
	}
	i.Cause, i.Nodes, i.Message = "output/"+e.Name, nodes, firsterrors.Describe(e, strings.Join(nodes, ","))
	put(tx, subject, i)
}
