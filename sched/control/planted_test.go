//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package control

import (
	"testing"
	"testing/synctest"
	"time"
)

// The planted bug is seen: without the barrier the gang starts though a node never gets ready.
func TestStartingUnpreparedWouldBeSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{StartUnprepared: true})
		defer r.end()
		r.cluster(2)[1].lazy.Store(true)
		id := r.submit(spec(2))
		r.eventually(time.Second, "the bug starts it", r.running(id))
	})
}

func TestGrantingWithoutACommitWouldBeSeen(t *testing.T) { reportWhileTheLogIsPaused(t, true) }

// A leader that forgot what it proposed would place the job again: the state machine refuses.
func TestAForgottenPlacementIsNotRepeated(t *testing.T) { lose(t, 0, Faults{PlaceTwice: true}) }
