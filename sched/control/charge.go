package control

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// chargeEvery is how often running attempts are charged for what they use: so much is missing at most when shares are compared.
const chargeEvery = 5 * time.Minute

// beginCharging begins the control loop that has running attempts charged.
func beginCharging() step {
	return func(v *fsm.View, _ time.Time) []*logv1.Command {
		if clusterconfig.AccountsChanged(v) == nil {
			return nil
		}
		return []*logv1.Command{{Op: &logv1.Command_Tick{Tick: &logv1.Tick{Charge: true}}}}
	}
}
