package gpuwatch

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// DrainedFile exists in the agent's directory while an operator has the node drained. Repairs often include a restart of the agent.
const DrainedFile = "drained"

// drainState finds out when an operator last resumed the node.
type drainState struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	drained bool
	// resumes is the controllers' count of resumes; nil before the first response.
	resumes   *uint32
	resumedAt time.Time
}

func loadDrainState(dir string, log *slog.Logger) *drainState {
	path := filepath.Join(dir, DrainedFile)
	_, err := os.Stat(path)
	return &drainState{path: path, log: log, drained: err == nil}
}

// observe takes the drain state from a response, and reports whether the node was resumed since the previous response. The count
// reveals a drain that began and ended between the two.
func (d *drainState) observe(drained bool, resumes uint32) (resumed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	countRose := d.resumes != nil && resumes > *d.resumes
	drainEnded := d.drained && !drained
	if drained != d.drained {
		d.save(drained)
	}
	d.drained, d.resumes = drained, &resumes
	if !countRose && !drainEnded {
		return false
	}
	d.resumedAt = clustertime.Now()
	return true
}

func (d *drainState) save(drained bool) {
	if !drained {
		_ = os.Remove(d.path) // a leftover clears GPU errors once too often, at worst
		return
	}
	if err := os.WriteFile(d.path, nil, 0o600); err != nil {
		d.log.Warn("cannot record the drain; if the agent restarts, resuming the node will not clear GPU errors", "err", err)
	}
}

func (d *drainState) lastResume() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.resumedAt
}

func (d *drainState) isDrained() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.drained
}
