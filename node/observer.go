package node

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Observer is told what the controllers tell the agent, so that monitoring does not need the agent's lock. The methods may be
// called at the same time, and under that lock: they must not wait or call the agent. They may keep their arguments, and must not change them.
type Observer interface {
	// LeaseRenewed is called with the time until the lease ends.
	LeaseRenewed(left time.Duration)
	// LeaseExpired is called once for each outage.
	LeaseExpired()
	// SyncFailed is called when a controller did not answer a Sync.
	SyncFailed()
	// SettingsChanged is called with the cluster's settings, before any orders that came with them.
	SettingsChanged(*apiv1.Settings)
	// OrdersChanged is called with all attempts that hold resources on the node.
	OrdersChanged([]*nodev1.DesiredAttempt)
}

type noObserver struct{}

func (noObserver) LeaseRenewed(time.Duration)             {}
func (noObserver) LeaseExpired()                          {}
func (noObserver) SyncFailed()                            {}
func (noObserver) SettingsChanged(*apiv1.Settings)        {}
func (noObserver) OrdersChanged([]*nodev1.DesiredAttempt) {}
