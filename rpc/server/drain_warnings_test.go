package server

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// The job runs on n1 and n2, and n2 is drained with a deadline of 10 minutes.
func TestADrainWarnsOfAJobThatIsStoppedSoonerThanItAsks(t *testing.T) {
	const stopped = "job 1 is stopped in 10m0s all the same: node n2 is drained: fan"
	const lifted = "the earlier deadline of n2 is lifted; to set one again, use muster nodes drain --within"
	for _, test := range []struct {
		node    string
		withinS uint32
		want    []string
	}{
		{"n1", 0, []string{stopped}},
		{"n1", 3600, []string{stopped}},
		{"n1", 60, nil},
		{"n2", 3600, nil},
		{"n2", 0, []string{lifted}},
		{"n3", 0, nil},
	} {
		t.Run(fmt.Sprint(test.node, " within ", test.withinS), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				root := startJobOnTwoOfThreeNodes(t)
				if got := warningsOfDrain(t, root, "n2", 600); got != nil {
					t.Errorf("the first drain warns: %q", got)
				}
				if got := warningsOfDrain(t, root, test.node, test.withinS); !slices.Equal(got, test.want) {
					t.Errorf("got %q, want %q", got, test.want)
				}
			})
		})
	}
}

func startJobOnTwoOfThreeNodes(t *testing.T) (root *client.Client) {
	c := newVirtualCluster(t, 1)
	n1, _ := c.join("n1")
	n2, _ := c.join("n2")
	c.join("n3")
	root = c.user(0, "root")
	job := submitOne(t, root, "train")
	start := &logv1.StartAttempt{JobId: job, Fence: c.place(job, n1, n2), Prepared: []*apiv1.PreparedNode{{Node: n1}, {Node: n2}}}
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: start}})
	return root
}

func warningsOfDrain(t *testing.T, root *client.Client, node string, withinS uint32) []string {
	answer, err := root.Cluster().UpdateNodes(t.Context(), &apiv1.UpdateNodesRequest{
		RequestId: client.NewRequestID(), Names: []string{node}, Reason: "fan", EndWorkAfterS: withinS, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	return answer.Warnings
}
