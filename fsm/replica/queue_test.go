package replica

import (
	"errors"
	"testing"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestTheTickThatRenewsLeasesPassesAFullQueue(t *testing.T) {
	q := newQueue(2*maxEntryCommands, 2*maxEntryBytes)
	var err error
	for err == nil {
		err = q.put(&proposal{data: []byte{1}, isFirst: goesFirst(&logv1.Command{Op: &logv1.Command_SubmitJobs{}})})
	}
	if !errors.Is(err, ErrBusy) {
		t.Fatal(err)
	}
	tick := &proposal{data: []byte{1}, isFirst: goesFirst(&logv1.Command{DecidedInTerm: 1, Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})}
	if err := q.put(tick); err != nil {
		t.Fatal(err)
	}
	if q.beginEntry()[0] != tick {
		t.Error("the next entry does not begin with the tick")
	}
}

func TestOnlyUrgentCommandsOrAFullEntryTakeTheSecondLane(t *testing.T) {
	q := newQueue(2*maxEntryCommands, 2*maxEntryBytes)
	put := func(n int, canWait bool) {
		for range n {
			if err := q.put(&proposal{data: []byte{1}, canWait: canWait}); err != nil {
				t.Fatal(err)
			}
		}
	}
	expect := func(when string, want int) {
		t.Helper()
		if got := len(q.beginEntry()); got != want {
			t.Fatalf("%s: an entry of %d commands, want %d", when, got, want)
		}
	}
	put(1, true)
	expect("nothing in flight", 1)
	put(2, true)
	expect("reports behind an entry", 0)
	put(1, false)
	expect("a request behind an entry", 3)
	q.endEntry()
	put(maxEntryCommands+1, true)
	expect("more reports than an entry holds", maxEntryCommands)
	q.endEntry()
	expect("the last report behind an entry", 0)
	q.endEntry()
	expect("after that entry", 1)
}
