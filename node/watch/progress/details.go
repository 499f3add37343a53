package progress

import (
	"cmp"
	"math"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// maxSilence is the longest --hang-timeout.
	maxSilence = 7 * 24 * time.Hour
	// sameBeat is how far apart the ranks may send the heartbeats of one moment.
	sameBeat = 5 * time.Second
)

// announcement is the heartbeat that has announced a silence. The end of that is in ProgressRecord.silent_until_s.
type announcement struct {
	at   time.Duration
	step uint64
	// isUnsaved is set until the changed end has been remembered.
	isUnsaved bool
}

// announcedFor returns what is left of an announced silence; at most 0 if there is none.
func (b *beats) announcedFor() time.Duration {
	return time.Unix(b.memory.SilentUntilS, 0).Sub(clustertime.Now())
}

// announce begins a silence, or ends one with the program's next heartbeat.
func (b *beats) announce(now time.Duration, step uint64, silence time.Duration) {
	// A slower rank's heartbeat for the same step is not the next one.
	isNext := now-b.announcement.at > sameBeat && (step == 0 || step != b.announcement.step)
	switch {
	case silence > 0:
		b.memory.SilentUntilS = clustertime.Now().Add(min(silence, maxSilence)).Unix() + 1
		b.announcement = announcement{at: now, step: cmp.Or(step, b.lastStep), isUnsaved: true}
	case b.memory.SilentUntilS != 0 && isNext:
		b.memory.SilentUntilS, b.announcement.isUnsaved = 0, true
	}
}

// HearDetails takes in a heartbeat's loss, loaded step and silence. It precedes HearTraining and Hear.
func (w *Watch) HearDetails(name string, beat *nodev1.HeartbeatRequest) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.attempts[name]
	if a == nil {
		return
	}
	if loss := beat.GetLoss(); beat.Loss != nil && !math.IsNaN(loss) && !math.IsInf(loss, 0) {
		a.loss = &loss
	}
	if beat.LoadedStep != nil && len(a.training.firstSteps) == 0 {
		// The controllers conclude from the first two steps where a program has begun.
		loaded := min(*beat.LoadedStep, math.MaxUint64-2)
		a.training.firstSteps = []uint64{loaded + 1, loaded + 2}
	}
	a.announce(w.now(), beat.Step, time.Duration(beat.SilenceS)*time.Second)
}
