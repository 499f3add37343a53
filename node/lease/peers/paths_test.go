package peers

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// changingNetwork gives each address one of the outcomes of namedOutcomes.
type changingNetwork map[string]string

func (n changingNetwork) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return namedOutcomes{}.DialContext(ctx, network, n[address])
}

func TestAPathIsBrokenIfItAnswersWorseThanItShould(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := changingNetwork{}
		paths, peers := NewPaths(network), []*nodev1.Peer{{Name: "n2", Addresses: []string{"agent", "task"}}}
		for _, c := range []struct {
			agent, task string
			want        BrokenPath
		}{
			{"refuses", "silent", BrokenPath{"n2", "agent", true}},
			{"accepts", "silent", BrokenPath{}},
			{"accepts", "refuses", BrokenPath{}},
			{"accepts", "no-route", BrokenPath{"n2", "task", false}},
			{"accepts", "accepts", BrokenPath{}},
			{"accepts", "refuses", BrokenPath{"n2", "task", true}},
			{"refuses", "silent", BrokenPath{"n2", "task", false}},
			{"silent", "accepts", BrokenPath{"n2", "agent", false}},
		} {
			network["agent"], network["task"] = c.agent, c.task
			var got BrokenPath
			if broken := paths.Check(t.Context(), peers); broken != nil {
				got = *broken
			}
			if got != c.want {
				t.Errorf("in %v: %+v, want %+v", network, got, c.want)
			}
		}
	})
}
