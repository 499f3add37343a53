package control

import (
	"slices"
	"testing"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestOnlyAMajorityOfTheOtherNodesRepeatsARevocation(t *testing.T) {
	type voters = map[string]*logv1.LostRevocations
	yes, no := &logv1.LostRevocations{UntrustedHosts: []string{"n1"}}, &logv1.LostRevocations{}
	repeated := &logv1.LostRevocations{UntrustedHosts: []string{"n1", "n1", "n1"}}
	for name, c := range map[string]struct {
		voters voters
		want   bool
	}{
		"one node was cut off":          {voters{"n2": yes, "n3": yes, "n4": no}, true},
		"the host itself objects":       {voters{"n1": no, "n2": yes}, true},
		"the host itself is silent":     {voters{"n1": nil, "n2": yes}, true},
		"one of two nodes":              {voters{"n2": yes, "n3": no}, false},
		"one node repeats itself":       {voters{"n2": repeated, "n3": no}, false},
		"most nodes have yet to report": {voters{"n2": yes, "n3": nil, "n4": nil}, false},
	} {
		if got := slices.Contains(revocationVote{c.voters}.result().UntrustedHosts, "n1"); got != c.want {
			t.Errorf("%s: revoked is %v", name, got)
		}
	}
}

func TestOnlyAMajorityOfTheNodesRequiresTrustAgain(t *testing.T) {
	type voters = map[string]*logv1.LostRevocations
	yes, no := &logv1.LostRevocations{RequireTrust: true}, &logv1.LostRevocations{}
	if !(revocationVote{voters{"n1": yes, "n2": yes, "n3": no}}).result().RequireTrust {
		t.Error("two of three nodes do not suffice")
	}
	if (revocationVote{voters{"n1": yes, "n2": no, "n3": nil}}).result().RequireTrust {
		t.Error("one of three nodes suffices")
	}
}
