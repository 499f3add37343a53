package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/node/internal/runlog"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// Leave unties the node with an agent directory from its cluster, so that its agent joins whichever cluster it is next pointed at.
// It removes the records and the spooled output of the old cluster's jobs, whose ids mean other jobs elsewhere; certificates and
// what is known of the hardware stay. It refuses while the agent (agentdir.ErrInUse) or a step runs.
func Leave(dir string) error {
	lock, err := agentdir.Lock(dir)
	if err != nil {
		if errors.Is(err, agentdir.ErrInUse) {
			return fmt.Errorf("%w %s; stop the agent first", agentdir.ErrInUse, dir)
		}
		return err
	}
	defer lock.Close()
	steps, err := os.ReadDir(agentdir.StepsDir(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look for running steps: %w", err)
	}
	for _, step := range steps {
		alive, err := run.Alive(filepath.Join(agentdir.StepsDir(dir), step.Name()))
		if err != nil {
			return fmt.Errorf("look for running steps: %w", err)
		}
		if alive {
			return fmt.Errorf("step %s (job.attempt.step) still runs on this node; cancel its job in the old cluster, or reboot the node", step.Name())
		}
	}
	// The cluster goes last: an interrupted call leaves the node in its old cluster.
	for _, name := range []string{
		"instance", "steps", "attempts", "journal", "ledger", "notices", agentdir.HighestFile, runlog.File, gpuwatch.DrainedFile, peers.File, extension.FileName,
		membership.PositionFile, membership.ClusterFile,
	} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("leave the cluster: %w", err)
		}
	}
	return atomicfile.SyncDir(dir)
}
