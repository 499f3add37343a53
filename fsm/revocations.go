package fsm

import (
	"github.com/muster-hpc/muster/fsm/identity"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// StillGranted returns those of some revocations that the last restore has undone, and that nobody has decided on since.
func StillGranted(v *View, lost *logv1.LostRevocations) *logv1.LostRevocations {
	return identity.StillGranted(v, lost)
}
