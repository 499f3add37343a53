package node

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// HostAccess returns which hosts are trusted or removed; nil if the controllers have named none. The caller must not change it.
func (a *Agent) HostAccess() *apiv1.HostAccess { return a.hosts.Rules() }

// HostAccessTime returns when the controllers sent the rules of HostAccess.
func (a *Agent) HostAccessTime() time.Time { return a.hosts.Time() }

// JobHasNode reports whether this node knows the named node as one of a job's, in the latest attempt that was here.
func (a *Agent) JobHasNode(job uint32, node string) bool {
	names, err := notation.Expand(a.latestOrder(job).GetNodeList())
	return err == nil && slices.Contains(names, node)
}

func (a *Agent) latestOrder(job uint32) *nodev1.DesiredAttempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	var latest *nodev1.DesiredAttempt
	consider := func(order *nodev1.DesiredAttempt) {
		if order.GetJob().GetId() == job && (latest == nil || workorder.CompareFences(order.GetFence(), latest.GetFence()) > 0) {
			latest = order
		}
	}
	for _, order := range a.control.desired {
		consider(order)
	}
	for _, at := range a.attempts.all {
		for _, s := range at.steps {
			consider(s.record.GetOrder())
		}
	}
	return latest
}
