package replica

import (
	"math"
	"slices"
	"sync"
	"testing"

	"github.com/anishathalye/porcupine"
)

// history records what clients asked and were told, for porcupine to check against a sequential, append-only list.
type history struct {
	mu sync.Mutex
	// clock orders calls and returns. Virtual time cannot, because many of them share an instant.
	clock  int64
	writes map[string]recordedWrite
	reads  []recordedRead
}

// pending is the return time of a write whose outcome the client never learned: it may take effect at any later time.
const pending = math.MaxInt64

type recordedWrite struct{ called, returned int64 }

type recordedRead struct {
	called, returned int64
	saw              listEnd
}

// listEnd describes the list by its length and its last entry.
type listEnd struct {
	length int
	last   string
}

func endOf(list []string) listEnd {
	if len(list) == 0 {
		return listEnd{}
	}
	return listEnd{len(list), list[len(list)-1]}
}

func newHistory() *history { return &history{writes: map[string]recordedWrite{}} }

func (h *history) tick() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

// recordWrite runs a write of a unique id; write reports whether it was acknowledged.
func (h *history) recordWrite(id string, write func() bool) {
	record := recordedWrite{called: h.tick(), returned: pending}
	if write() {
		record.returned = h.tick()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes[id] = record
}

// recordRead runs a read. A failed read has no effect and is left out.
func (h *history) recordRead(read func() (*listView, error)) error {
	called := h.tick()
	view, err := read()
	if err != nil {
		return err
	}
	record := recordedRead{called: called, returned: h.tick(), saw: endOf(view.Ids)}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reads = append(h.reads, record)
	return nil
}

func (h *history) acknowledged() []string {
	var acked []string
	for id, write := range h.writes {
		if write.returned != pending {
			acked = append(acked, id)
		}
	}
	return acked
}

// listStep is the input of an operation: the list that a read saw, or the list that a write produced.
type listStep struct {
	isWrite bool
	end     listEnd
}

var listModel = porcupine.Model{
	Init: func() any { return listEnd{} },
	Step: func(state, input, _ any) (bool, any) {
		before, step := state.(listEnd), input.(listStep)
		if step.isWrite {
			return step.end.length == before.length+1, step.end
		}
		return step.end == before, before
	},
}

// isLinearizable checks the history of finished clients. The final list says which pending writes took effect and fixes the
// order of all writes, which keeps the search short.
func (h *history) isLinearizable(final []string) bool {
	var operations []porcupine.Operation
	inFinal := map[string]bool{}
	for i, id := range final {
		write, recorded := h.writes[id]
		if !recorded { // proposed by the test's setup
			write.returned = pending
		}
		inFinal[id] = true
		step := listStep{isWrite: true, end: endOf(final[:i+1])}
		operations = append(operations, porcupine.Operation{Input: step, Call: write.called, Return: write.returned})
	}
	if slices.ContainsFunc(h.acknowledged(), func(id string) bool { return !inFinal[id] }) {
		return false
	}
	for _, read := range h.reads {
		operations = append(operations, porcupine.Operation{Input: listStep{end: read.saw}, Call: read.called, Return: read.returned})
	}
	return porcupine.CheckOperations(listModel, operations)
}

func TestTheLinearizabilityCheckRejectsEachAnomaly(t *testing.T) {
	// A script is a sequence of calls that do not overlap.
	type call func(*history)
	write := func(id string, acknowledged bool) call {
		return func(h *history) { h.recordWrite(id, func() bool { return acknowledged }) }
	}
	read := func(list ...string) call {
		return func(h *history) {
			_ = h.recordRead(func() (*listView, error) { return &listView{listState{Ids: list}}, nil })
		}
	}
	final := []string{"a", "b"}
	for name, c := range map[string]struct {
		script []call
		want   bool
	}{
		"fresh reads":               {[]call{write("a", true), read("a"), write("b", true), read("a", "b")}, true},
		"a late unanswered write":   {[]call{write("b", false), write("a", true), read("a"), read("a", "b")}, true},
		"a lost unanswered write":   {[]call{write("c", false), write("a", true), write("b", true)}, true},
		"a stale read":              {[]call{write("a", true), write("b", true), read("a")}, false},
		"a read that goes back":     {[]call{write("a", true), write("b", false), read("a", "b"), read("a")}, false},
		"a read of a lost write":    {[]call{write("a", true), write("c", false), read("a", "c"), write("b", true)}, false},
		"writes in the wrong order": {[]call{write("b", true), write("a", true)}, false},
		"a lost acknowledged write": {[]call{write("a", true), write("c", true), write("b", true)}, false},
	} {
		h := newHistory()
		for _, run := range c.script {
			run(h)
		}
		if got := h.isLinearizable(final); got != c.want {
			t.Errorf("%s: linearizable is %v, want %v", name, got, c.want)
		}
	}
}
