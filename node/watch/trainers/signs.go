package trainers

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file ties each sign of a training to the processes that can have left it.

const (
	// maxTrails bounds what is kept of a script with thousands of trainings.
	maxTrails = 256
	// fileClockSlack is by how much a file's time may differ from that of its write calls, and exitSlack by how much it may
	// follow its writer's exit.
	fileClockSlack, exitSlack = 2 * time.Second, 50 * time.Millisecond
	// leastShare is the part of a save that a node's busiest writer must have written, times the number of nodes. The ranks of
	// a node share its part, and some have less than others.
	leastShare   = 32
	chatterBytes = 64 << 10
)

// Steps are steps of a training that a log or the heartbeats have shown.
type Steps struct {
	trainlog.Stretch
	// Path is that of the log; it is empty for heartbeats.
	Path string
	// Step is the job step that writes the log.
	Step uint32
	// Since is the earliest time at which they can have been written.
	Since time.Time
	// FollowsError is set if the log has shown an uncaught error since its last steps.
	FollowsError bool
}

// NoteSteps takes in what was just read, in its order.
func (w *Watch) NoteSteps(all []Steps) {
	w.Sample()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range all {
		writers := w.callers
		if s.Path != "" {
			writers = w.findPrinters(s)
		}
		w.extendTrail(s, writers)
	}
	w.callers = nil
}

// findPrinters returns the processes from which steps in a log may have come.
func (w *Watch) findPrinters(s Steps) []*process {
	now := clustertime.Now()
	alive := keep(w.all, func(p *process) bool {
		return p.step == s.Step && p.wasAliveSince(s.Since) && (p.relays() || !p.isMusters())
	})
	writers := keep(alive, func(p *process) bool {
		isFilter := slices.ContainsFunc(w.all, func(other *process) bool {
			return p.filters(other) && other.wasAliveSince(s.Since.Add(-fileClockSlack))
		})
		// What a process has written since its last sample is gone with it.
		return !isFilter && (p.hasExited() && !p.wasKilledSilent() || p.bytesBetween(s.Since, now) > 0)
	})
	writesLog := func(p *process) bool { return slices.Contains(p.outputs, s.Path) }
	if slices.ContainsFunc(alive, writesLog) {
		if leading := keep(writers, func(p *process) bool { return writesLog(p) || !p.writesOnlyToFiles() }); len(leading) > 0 {
			return leading
		}
	}
	return writers
}

// extendTrail adds steps to the trail of their log, or begins another one if they are a new process's.
func (w *Watch) extendTrail(s Steps, writers []*process) {
	source := fmt.Sprint(s.Step, s.Path)
	t := w.open[source]
	if t == nil || t.isEndedBy(s, writers) {
		if t != nil && s.HasFallen {
			w.yieldTrail(t, writers)
		}
		if t != nil { // Those that have left the old trail have left none since.
			writers = keep(writers, func(p *process) bool { return !p.hasExited() || !slices.Contains(t.candidates, p) })
		}
		t = w.beginTrail(source, &trail{step: s.Step, began: s.Since, shownBy: clustertime.Now(), followsError: s.FollowsError})
	}
	if t.isInDoubt(s, writers) {
		t.candidates = writers
	}
	t.narrow(writers)
	all := t.candidates
	t.candidates = keep(all, func(p *process) bool { return p.hasSaved() || !slices.ContainsFunc(all, p.captures) })
	t.lastSign = s.Since
	if isBareHeartbeat := s.Path == "" && s.First == 0; !isBareHeartbeat { // A loop beside the training may send those.
		if t.hasRepeated = t.hasRepeated || s.HasFallen && t.signs > 0; t.hasRepeated {
			s.Extent = s.IfRepeated
		}
		s.First = cmp.Or(t.stretch.First, s.First)
		t.stretch = s.Stretch
		t.signs++
	}
}

// isInDoubt reports whether the trail's signs so far say little of who has written further steps.
func (t *trail) isInDoubt(s Steps, writers []*process) bool {
	owner := t.findOwner()
	switch {
	case owner == nil:
		return true
	case !owner.hasExited():
		return t.signs == 1 // That may have been an older log.
	}
	wasHelper := slices.ContainsFunc(writers, func(p *process) bool { return p.isAncestorOf(owner) })
	return wasHelper && owner.end.Before(s.Since) && !owner.hasFailed() && !owner.hasSaved()
}

// isEndedBy reports whether steps with their writers belong to another process than the trail's.
func (t *trail) isEndedBy(s Steps, writers []*process) bool {
	owner := t.findOwner()
	switch {
	case owner == nil:
		return s.HasFallen
	case !owner.hasExited():
		return s.HasFallen && (t.signs == 1 || slices.ContainsFunc(writers, owner.captures))
	case s.HasFallen:
		return true
	}
	isNewer := func(p *process) bool { return !p.start.Before(owner.end) }
	return owner.end.Before(s.Since) && slices.ContainsFunc(writers, isNewer)
}

// yieldTrail is for steps that lower ones follow. Whoever goes on with those has not left them. If nobody else can have, and they
// were read at once, they are an older log, or one of the many pieces of a log that two processes share.
func (w *Watch) yieldTrail(t *trail, followers []*process) {
	earlier := keep(t.candidates, func(p *process) bool {
		isOutlived := func(other *process) bool {
			return other != p && other.wasAliveSince(p.end) && !other.isAncestorOf(p) && !p.isAncestorOf(other)
		}
		return p.hasExited() && slices.ContainsFunc(followers, isOutlived)
	})
	if t.narrow(earlier); len(earlier) == 0 && t.signs == 1 && t.reported == nil {
		w.trails = slices.DeleteFunc(w.trails, func(old *trail) bool { return old == t })
	}
}

func (w *Watch) beginTrail(source string, t *trail) *trail {
	w.lastID = max(w.lastID+1, uint64(clustertime.Now().UnixNano())) // An earlier agent's ids are lower.
	t.id, w.open[source] = w.lastID, t
	w.trails = append(w.trails[max(0, len(w.trails)+1-maxTrails):], t)
	return t
}

// NoteCaller takes in the process that has sent a heartbeat. It does not block.
func (w *Watch) NoteCaller(pid int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := w.running[pid]; p == nil {
		notify(w.news)
	} else if !slices.Contains(w.callers, p) {
		w.callers = append(w.callers, p)
	}
}

// NoteSave takes in a save that a scan has found.
func (w *Watch) NoteSave(save *apiv1.Checkpoint) {
	w.Sample()
	w.mu.Lock()
	defer w.mu.Unlock()
	source, last := path.Dir(save.Path), save.ModifyTime.AsTime()
	first := last.Add(-time.Duration(save.SaveMs) * time.Millisecond)
	wasAlive := func(p *process) bool { return p.start.Before(last) && p.wasAliveSince(last.Add(-exitSlack)) }
	alive := keep(w.all, func(p *process) bool { return wasAlive(p) && !p.isMusters() && !slices.ContainsFunc(w.all, p.filters) })
	// A monitor's lines can add up to a small share of a small save.
	needed := max(1, save.Bytes/(leastShare*w.cfg.Nodes), min(save.Bytes/2, chatterBytes))
	var writers []*process
	for _, slack := range []time.Duration{exitSlack, fileClockSlack} {
		if len(writers) == 0 {
			writers = keep(alive, func(p *process) bool { return p.bytesBetween(first.Add(-slack), last.Add(slack)) >= needed })
		}
	}
	// A process that has exited has taken its last count with it.
	uncounted := keep(alive, func(p *process) bool {
		return p.hasExited() && p.end.Sub(last) < longestPause && !slices.Contains(writers, p)
	})
	t := w.open[source]
	if t == nil || !slices.ContainsFunc(t.candidates, wasAlive) {
		if len(writers) == 0 { // It was written elsewhere.
			return
		}
		likelier := keep(uncounted, func(p *process) bool { return preferUsers(append(writers, p), source)[0] == p })
		t = w.beginTrail(source, &trail{candidates: append(likelier, writers...), began: first, shownBy: last, save: save.Path})
	}
	t.narrow(append(uncounted, writers...))
	if t.signs == 0 || t.findOwner().hasExited() { // A running process is reported only once.
		t.lastSign = last
	}
	t.signs++
	if likely := preferUsers(t.candidates, source); len(likely) == 1 {
		likely[0].savesIn = source
	}
}
