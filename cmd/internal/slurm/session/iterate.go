package session

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
)

// ParseIterate reads --iterate; 0 if it is not given.
func ParseIterate(o *option.Set) (time.Duration, error) {
	seconds, err := strconv.ParseInt(o.Text("iterate"), 10, 32)
	if o.Has("iterate") && (err != nil || seconds <= 0) {
		return 0, fmt.Errorf("Invalid --iterate value %q: a number of seconds above 0 is needed, at most %d", o.Text("iterate"), math.MaxInt32)
	}
	return time.Duration(seconds) * time.Second, nil
}

// Iterate calls list once or, with a pause, until it fails or ctx ends. It returns the exit code.
func Iterate(ctx context.Context, pause time.Duration, list func() int) int {
	for {
		if code := list(); code != 0 || pause == 0 {
			return code
		}
		select {
		case <-ctx.Done():
			return 0
		case <-time.After(pause):
		}
	}
}
