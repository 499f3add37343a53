//go:build cgo

package main

import (
	"cmp"
	"strings"
	"sync"
)

// taskTracker ends the step when a task of this node aborts, or leaves others waiting for it for ever.
type taskTracker struct {
	link *supervisorLink
	// isAlone is set if the step has one task, for which no other waits.
	isAlone bool

	mu sync.Mutex
	// programs has an entry for each task that has connected. It counts the task's programs that have not finalized.
	programs map[uint32]int
	// connections counts the open connections of each task.
	connections map[uint32]int
	// absent are the tasks that ended without having connected.
	absent []uint32
}

func (t *taskTracker) connect(rank uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.programs[rank]++
	t.checkAbsent()
}

func (t *taskTracker) finalize(rank uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.programs[rank]--
}

func (t *taskTracker) open(rank uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connections[rank]++
}

func (t *taskTracker) close(rank uint32) (hasCrashed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connections[rank]--
	if t.programs[rank] <= t.connections[rank] {
		return false
	}
	t.programs[rank]--
	if !t.isAlone {
		t.reportCrash(rank)
	}
	return true
}

func (t *taskTracker) reportCrash(rank uint32) {
	t.link.fail(int32(rank), 0, "the program of task %d has ended without calling MPI_Finalize", rank)
}

func (t *taskTracker) end(rank uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	programs, hasConnected := t.programs[rank]
	switch {
	case t.isAlone:
	case programs > 0:
		t.reportCrash(rank)
	case !hasConnected:
		t.absent = append(t.absent, rank)
		t.checkAbsent()
	}
}

// checkAbsent fails if a task waits for one that will never connect. t.mu is held.
func (t *taskTracker) checkAbsent() {
	if len(t.absent) == 0 {
		return
	}
	for _, programs := range t.programs {
		if programs > 0 {
			t.link.fail(int32(t.absent[0]), 0, "task %d has ended before MPI_Init while other tasks wait for it at a barrier", t.absent[0])
			return
		}
	}
}

func (t *taskTracker) abort(rank uint32, exitCode int, message string) {
	code := uint32(cmp.Or(exitCode&0xff, 1)) // as exit does, but never success
	detail := ""
	if message = strings.TrimSpace(message); message != "" && message != "N/A" { // Open MPI's text for no message
		detail = ": " + message
	}
	t.link.fail(int32(rank), code, "task %d aborted the step with exit code %d%.200s", rank, code, detail)
}
