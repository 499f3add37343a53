package session

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// maxConflictTries lets some dozens of commands that start together all succeed: each round has a winner.
	maxConflictTries = 50
	// maxConflictPause spreads the losers of a round.
	maxConflictPause = 100 * time.Millisecond
)

// RetryConflicts repeats a read-modify-write for as long as it is refused because of another caller's change in between.
func RetryConflicts(ctx context.Context, edit func() error) error {
	for try := 1; ; try++ {
		err := edit()
		isConflict := errdetail.Reason(err) == "CONFIGURATION_CHANGED" || errdetail.Reason(err) == "ACCOUNTS_CHANGED"
		if !isConflict || try == maxConflictTries {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(rand.N(maxConflictPause)):
		}
	}
}
