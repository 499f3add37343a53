package watch

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/hook"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// defaultStillS is the limit of a job without a stored policy, unless the site sets hang_still_s.
	defaultStillS = 210
	// firstProbePause is much longer than a hung job has to stand still.
	firstProbePause = 15 * time.Minute
)

// probes says when to trigger the flight recorder. That makes the ranks write, so a job that was probed at every
// inspection would never stand still for long. It is safe for concurrent use.
type probes struct {
	mu sync.Mutex
	// last is the time of the last probe, in the silence that began at silentSince.
	last, silentSince time.Time
	pause             time.Duration
}

// hasStoodStill reports whether an attempt has stood still for so long that this inspection may be its last.
func (w *Watcher) hasStoodStill(at hook.Attempt, heard *timestamppb.Timestamp) bool {
	limits := at.Order.GetJob().GetSpec().GetRecovery().GetPolicy().GetLimits()
	limitS := cmp.Or(limits.GetStandstillS(), at.Settings.GetHangStillS(), defaultStillS)
	hasLostTask := func(s *nodev1.DesiredStep) bool { return s.GetStep().GetFirstFailure() != nil }
	if isConfirmed := w.showsError(at, heard) || slices.ContainsFunc(at.Order.GetSteps(), hasLostTask); isConfirmed {
		limitS = min(limitS, cmp.Or(limits.GetConfirmedStandstillS(), limitS))
	}
	// No node may have worked for four sevenths of the limit; see fsm/internal/silence.
	g := w.gauges.find(at.Name)
	return g.standsStill() && g.read().StillS >= limitS*4/7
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
	p.last, p.pause = now, max(2*p.pause, firstProbePause)
	return true
}
