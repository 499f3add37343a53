package fsm

import (
	"cmp"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAJobIsStoppedWhenTheLastDrainsOfItsNodesSay(t *testing.T) {
	type change struct {
		by     *apiv1.Principal
		nodes  []string
		within uint32
		resume bool
	}
	n1, n2, both := []string{"n1"}, []string{"n2"}, []string{"n1", "n2"}
	const never = 0
	for name, c := range map[string]struct {
		changes []change
		want    uint32
		level   uint32
	}{
		"lifted":                    {changes: []change{{root, n2, 600, false}, {root, n2, 0, false}}, want: never},
		"put off":                   {changes: []change{{root, n2, 600, false}, {root, n2, 3600, false}}, want: 3600},
		"brought forward":           {changes: []change{{root, n2, 3600, false}, {root, n2, 600, false}}, want: 600},
		"put off, then lifted":      {changes: []change{{root, n2, 600, false}, {root, n2, 3600, false}, {root, n2, 0, false}}, want: never},
		"lifted after the signal":   {changes: []change{{root, n2, 1, false}, {root, n2, 0, false}}, want: never},
		"not put off after it":      {changes: []change{{root, n2, 1, false}, {root, n2, 3600, false}}, want: 1},
		"another node's drain":      {changes: []change{{root, n2, 600, false}, {root, n1, 0, false}}, want: 600},
		"the other node's deadline": {changes: []change{{root, n1, 3600, false}, {root, n2, 600, false}, {root, n2, 0, false}}, want: 3600},
		"both nodes at once":        {changes: []change{{root, n2, 3600, false}, {root, n1, 1, false}, {root, both, 0, false}}, want: never},
		"resumed beside a drain":    {changes: []change{{root, n1, 0, false}, {root, n2, 600, false}, {root, n2, 0, true}}, want: never},
		"an eviction stands":        {changes: []change{{agentOf("n2"), n2, 600, false}, {root, n2, 0, false}, {root, n2, 3600, false}}, want: 600},
		"the level before":          {changes: []change{{root, n2, 600, false}, {root, n2, 0, false}}, want: 600, level: level.KeptBounds - 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := rigOfFourNodes(t, cmp.Or(c.level, level.KeptBounds))
			job := r.submit(alice, runSpec())
			r.start(job, r.placement(0xff, 0xf, 1, 2))
			began := r.m.s.StateTime()
			for _, change := range c.changes {
				request := &apiv1.UpdateNodesRequest{Names: change.nodes, Reason: "a fan", EndWorkAfterS: change.within}
				request.Change = &apiv1.UpdateNodesRequest_Drain{Drain: true}
				if change.resume {
					request.Change = &apiv1.UpdateNodesRequest_Resume{Resume: true}
				}
				r.must(change.by, &logv1.UpdateNodes{Request: request})
			}
			notice := records.NoticeOf(r.m.s.Attempt(job, 1))
			if c.want == never || notice == nil {
				if c.want != never || notice != nil {
					t.Fatalf("the notice is %s, want an end after %d s", text(notice), c.want)
				}
				return
			}
			after := time.Unix(0, records.NoticeEndNs(notice)).Sub(began) - time.Duration(c.want)*time.Second
			if after < 0 || after > r.m.s.StateTime().Sub(began) {
				t.Errorf("the notice is %s, want an end after %d s", text(notice), c.want)
			}
		})
	}
}
