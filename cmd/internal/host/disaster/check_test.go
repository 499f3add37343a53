package disaster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func TestARecoveryIsRefusedWhileTheClusterHasABetterWayOn(t *testing.T) {
	answer := func(status *peerv1.StatusResponse) []Answer {
		status.Member = &apiv1.Member{Id: "2", Name: "c2"}
		return []Answer{{Address: "c2:7800", Status: status}}
	}
	for name, c := range map[string]struct {
		voters int
		others []Answer
		want   string
	}{
		"alone of three":           {3, nil, "<nil>"},
		"alone of two":             {2, nil, "<nil>"},
		"the only voter":           {1, nil, ErrAlone.Error()},
		"two of three":             {3, answer(&peerv1.StatusResponse{}), "2 of the 3 voters are reachable"},
		"another knows a leader":   {5, answer(&peerv1.StatusResponse{LeaderId: "3"}), "has a quorum"},
		"another is behind":        {5, answer(&peerv1.StatusResponse{LastLogIndex: 99, LastLogTerm: 4}), "<nil>"},
		"another is level":         {5, answer(&peerv1.StatusResponse{LastLogIndex: 100, LastLogTerm: 4}), "<nil>"},
		"another has stale extras": {5, answer(&peerv1.StatusResponse{LastLogIndex: 200, LastLogTerm: 3}), "<nil>"},
		"another has more":         {5, answer(&peerv1.StatusResponse{LastLogIndex: 101, LastLogTerm: 4}), "controller c2 at c2:7800 is further ahead"},
		"another has a later term": {5, answer(&peerv1.StatusResponse{LastLogIndex: 90, LastLogTerm: 5}), "further ahead"},
		"an old release has more":  {5, answer(&peerv1.StatusResponse{Revision: &apiv1.Revision{Index: 101}}), "further ahead"},
		"another was recovered":    {3, answer(&peerv1.StatusResponse{RestoredIncarnation: 9, LeaderId: "2"}), "recovered already"},
		"another refuses this one": {3, []Answer{{Address: "c2:7800", Refusal: "host c1 was removed"}}, "host c1 was removed"},
	} {
		survivor := &replica.Survivor{ID: "1", Machine: fsm.New(), Last: replica.LogPosition{Index: 100, Term: 4}}
		for i := range c.voters {
			survivor.Servers = append(survivor.Servers, replica.Server{ID: fmt.Sprint(i + 1), Voter: true})
		}
		if got := fmt.Sprint(CheckSurvivor(survivor, c.others)); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
