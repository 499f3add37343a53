package control

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// chargeEvery is how often running attempts are charged for what they use: so much is missing at most when shares are compared.
const chargeEvery = 5 * time.Minute

// charge is the duty that has running attempts charged.
func (r *leaderTerm) charge(ctx context.Context) error {
	for wake.Sleep(ctx, chargeEvery) {
		v := r.cfg.Replica.View()
		if !v.Bootstrapped() || fsm.AccountsChanged(v) == nil {
			continue
		}
		if _, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{Charge: true}}}); err != nil && ctx.Err() == nil {
			r.log.Warn("could not charge usage of running jobs; it is charged in the next cycle or when they end", "error", err)
		}
	}
	return nil
}
