package server

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// unreadableReplica panics at each read once it is broken.
type unreadableReplica struct {
	Replica
	isBroken bool
}

func (r *unreadableReplica) View() *fsm.View {
	if r.isBroken {
		panic("a bad record")
	}
	return r.Replica.View()
}

// configOfOnlyController returns what a second Server needs to run on the replica of a new cluster.
func configOfOnlyController(t *testing.T) Config {
	c := newCluster(t, 1)
	member := c.members[0]
	config, identity := member.config, c.issue(member.name, rpc.RoleController)
	config.Peers = NewPeers(client.OpenDirect(client.Direct{TLS: identity.ClientTLS(rpc.RoleController, "")}), member, nil)
	return config
}

func TestBackgroundLoopsStartAgainAfterAPanic(t *testing.T) {
	config := configOfOnlyController(t)
	replica := &unreadableReplica{Replica: config.Replica}
	config.Replica = replica
	s := New(config)
	replica.isBroken = true
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var mu sync.Mutex
	panics := map[string]int{}
	err := s.Run(wake.OnPanic(ctx, func(loop string, _ error) bool {
		mu.Lock()
		defer mu.Unlock()
		if panics[loop]++; min(panics["long polls"], panics["membership"], panics["discovery"]) >= 2 {
			cancel()
		}
		return false
	}))
	if err != nil || ctx.Err() != context.Canceled {
		t.Errorf("Run returns %v after the panics %v", err, panics)
	}
}
