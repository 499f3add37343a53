package jobwatch

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/nccl"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// defaultStandstillS is the shortest standstill that ends an attempt, unless the site sets hang_still_s. It is then
// four sevenths of that; see fsm/internal/silence.
const defaultStandstillS = 120

// probes says when to ask NCCL and to trigger the flight recorder. Both make the ranks do something, so a job that was
// probed at every inspection would never stand still for long. It is safe for concurrent use.
type probes struct {
	// lag is NCCL's last answer.
	lag atomic.Pointer[apiv1.CollectiveLag]

	mu sync.Mutex
	// last is the time of the last probe, in the silence that began at silentSince.
	last, silentSince time.Time
	pause             time.Duration
}

// hasStoodStill reports whether an attempt has stood still for so long that this inspection may be its last.
func (w *Watcher) hasStoodStill(at hook.Attempt) bool {
	g := w.gauges.find(at.Name)
	return g.standsStill() && g.read().StillS >= cmp.Or(at.Settings.GetHangStillS()*4/7, defaultStandstillS)
}

// begin reports whether a probe is due, and remembers it. The pauses double, so they outgrow any standstill.
func (p *probes) begin(silentSince, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !silentSince.Equal(p.silentSince) {
		p.silentSince, p.pause = silentSince, 0
	}
	if now.Sub(p.last) < p.pause {
		return false
	}
	p.last, p.pause = now, max(2*p.pause, nccl.QuietPause)
	return true
}
