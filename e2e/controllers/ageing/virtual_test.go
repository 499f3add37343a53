package ageing

import (
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/state"
)

const (
	day = 24 * time.Hour
	// virtualWarmUp covers the longest retention: a token lasts a day and is kept for 7 more. The tombstones reach their bound by then.
	virtualWarmUp = 14 * day
	virtualLength = 42 * day
	// virtualSampling shares no period with the workload, so that samples meet all its phases.
	virtualSampling = 13*time.Hour + tick
)

func TestSixVirtualWeeksLevelOff(t *testing.T) {
	skipUnlessAsked(t)
	w := newWorld(t)
	measured := measurements{}
	for w.elapsed < virtualLength {
		w.advance()
		if w.elapsed%virtualSampling == 0 {
			w.measure(measured)
		}
	}
	check(t, w.view.CheckIndexes())
	fmt.Printf("%d days: %d job ids, %d log entries\n", w.elapsed/day, w.view.NextJobID()-1, w.index)
	for _, event := range slices.Sorted(maps.Keys(w.events)) {
		fmt.Printf("%9d %s\n", w.events[event], event)
	}
	for _, event := range []string{
		eventArchived, eventRepeated, eventResumed, eventBooted, eventReserved,
		"attempts ended by FAILURE_CLASS_HARDWARE", "attempts ended by FAILURE_CLASS_PREEMPTION",
	} {
		if w.events[event] == 0 {
			t.Errorf("there were no %s", event)
		}
	}
	measured.requireUsed(t, "state.jobs", "state.ledgers", "state.blobs", "state.requests", "state.tombstones", "state.arrays", "state.waiting",
		"entries.reservation", "entries.idempotency", "entries.token", "entries.audit", "entries.usage", "entries.host")
	measured.judge(t)
}

func (w *world) measure(into measurements) {
	records := gauge{warmUp: virtualWarmUp, slack: 10}
	record := func(name string, length int) { into.add(name, records, w.elapsed, int64(length)) }
	visitCollections("state", reflect.ValueOf(w.machine).Elem().FieldByName("s"), map[uintptr]bool{}, record)
	for kind := state.EntryAccount; kind <= state.EntryReservationUsage; kind++ {
		record("entries."+kind.String(), len(slices.Collect(w.view.Entries(kind))))
	}

	size := gauge{warmUp: virtualWarmUp}
	var snapshot byteCounter
	check(w.t, w.view.WriteSnapshot(&snapshot))
	into.add("snapshot (KiB)", size, w.elapsed, int64(snapshot>>10))

	runtime.GC()
	runtime.GC() // The second collection empties each sync.Pool.
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	into.add("live heap (KiB)", size, w.elapsed, int64(memory.HeapAlloc>>10))
}

// visitCollections reports the length of every B-tree, map and slice in the structs of package fsm and below. It uses reflection so that
// a table which is added later is measured too.
func visitCollections(name string, v reflect.Value, seen map[uintptr]bool, report func(name string, length int)) {
	switch kind := v.Kind(); {
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8: // a scratch buffer
	case kind == reflect.Map || kind == reflect.Slice:
		report(name, v.Len())
	case kind == reflect.Pointer && !v.IsNil() && !seen[v.Pointer()]:
		seen[v.Pointer()] = true
		visitCollections(name, v.Elem(), seen, report)
	case kind == reflect.Struct && strings.HasSuffix(v.Type().PkgPath(), "/muster/fsm/table"):
		report(name, int(v.FieldByName("tree").Elem().FieldByName("length").Int()))
	case kind == reflect.Struct && strings.Contains(v.Type().PkgPath(), "/muster/fsm/"):
		for i := range v.NumField() {
			fieldName := name
			if field := v.Type().Field(i); !field.Anonymous {
				fieldName += "." + field.Name
			}
			visitCollections(fieldName, v.Field(i), seen, report)
		}
	}
}

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}
