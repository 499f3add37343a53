package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestEveryOperationHasARow(t *testing.T) {
	fields := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	if len(operations) != fields.Len() {
		t.Errorf("%d rows for %d operations", len(operations), fields.Len())
	}
	for i := range fields.Len() {
		cmd := command(&logv1.Tick{})
		cmd.ProtoReflect().Mutable(fields.Get(i))
		c := callOf(cmd)
		if c.apply == nil || c.callers == nil {
			t.Errorf("%s has no row with a handler and callers", c.name)
			continue
		}
		// A handler for another message panics.
		r := newRig(t)
		r.boot()
		r.complete(cmd)
		m := r.m
		m.store.Tx = txn.Tx{State: m.s, Command: cmd, Revision: m.s.Revision()}
		if _, err := c.apply(m, c.message); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestFindingAnOperationAllocatesNothing(t *testing.T) {
	cmd := command(&logv1.Tick{})
	if allocations := testing.AllocsPerRun(10, func() { callOf(cmd) }); allocations > 0 {
		t.Errorf("%v allocations for each command", allocations)
	}
}
