package supervise

import (
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
)

// Await waits for one step, as a supervisor of the releases before reuse does. It returns nil if the agent went away.
func Await(args []string) (*run.Handed, error) {
	if err := becomeIdle(); err != nil {
		return nil, err
	}
	defer unix.Close(run.IdleFD)
	return awaitStep(args[1])
}
