package rpc

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/rpc/agentsocket"
)

func TestAgentsForwardOnlyWhatEveryUserMayCall(t *testing.T) {
	forwarded := 0
	for procedure, rule := range table {
		if !agentsocket.IsForwarded(procedure) {
			continue
		}
		forwarded++
		if !strings.HasPrefix(procedure, "/muster.api.v1.") || !slices.Contains(rule.Kinds, user) || rule.Operator {
			t.Errorf("%s is forwarded, and has the rule %+v", procedure, rule)
		}
	}
	if forwarded == 0 {
		t.Error("nothing is forwarded")
	}
}
