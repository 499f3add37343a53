package provision

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"
)

// Progress shows the fetch that a step waits for. The zero value shows none. It is safe for concurrent use.
type Progress struct {
	current atomic.Pointer[fetchProgress]
}

// String is empty unless a fetch has been running for Config.ProgressDelay.
func (p *Progress) String() string {
	fetch := p.current.Load()
	if fetch == nil || !fetch.isShown.Load() {
		return ""
	}
	return fmt.Sprintf("fetching image %s: %s", fetch.reference, *fetch.activity.Load())
}

// fetchProgress is the state of one fetch.
type fetchProgress struct {
	reference string
	activity  atomic.Pointer[string]
	isShown   atomic.Bool
	end       func()
}

// begin shows a fetch after a delay, and then calls announce. Later changes go with the regular Syncs.
func (p *Progress) begin(reference string, delay time.Duration, announce func()) *fetchProgress {
	fetch := &fetchProgress{reference: reference}
	fetch.set("waiting for its content")
	p.current.Store(fetch)
	timer := time.AfterFunc(delay, func() {
		fetch.isShown.Store(true)
		announce()
	})
	fetch.end = func() {
		timer.Stop()
		p.current.Store(nil)
	}
	return fetch
}

func (f *fetchProgress) set(activity string) { f.activity.Store(&activity) }

// setFailure shows why the fetch is repeated, until a later try makes progress.
func (f *fetchProgress) setFailure(message string) {
	f.set("retrying after: " + strings.TrimPrefix(message, "image "+f.reference+": "))
}
