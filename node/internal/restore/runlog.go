package restore

import (
	"github.com/muster-hpc/muster/node/internal/runlog"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// BeginRunLog starts the run log at an admission, unless it is running.
func (t *Tracker) BeginRunLog(admitted *apiv1.Revision, isFirstJoin bool) {
	if t.cfg.IsKeeper || admitted == nil {
		return
	}
	if err := runlog.At(t.cfg.Dir).Begin(admitted, isFirstJoin); err != nil {
		t.cfg.Log.Warn("cannot write the log of finished attempts", "err", err)
	}
}

// LogForgotten enters the started ones among attempts that are about to be forgotten into the run log. seen is the latest revision.
func (t *Tracker) LogForgotten(keys []workorder.Key, seen *apiv1.Revision) {
	var attempts []*logv1.PastAttempt
	for _, key := range keys {
		if at := t.cfg.Work.Describe(key); at.hasStarted() {
			attempts = append(attempts, at.describePast())
		}
	}
	if len(attempts) == 0 {
		return
	}
	if err := runlog.At(t.cfg.Dir).Append(attempts, seen); err != nil {
		t.cfg.Log.Warn("cannot write the log of finished attempts; after a restore more jobs would be held", "err", err)
	}
}
