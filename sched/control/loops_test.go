package control

import (
	"reflect"
	"testing"
	"time"
)

func TestEveryLoopOfALeaderRunsInVirtualTimeOrSaysWhyNot(t *testing.T) {
	m := NewManual("c1", 1, time.Now(), Faults{})
	for _, l := range m.r.loops() {
		_, hasMethod := reflect.TypeOf(m).MethodByName(l.method)
		switch {
		case l.begin != nil && l.every <= 0:
			t.Errorf("the loop %s has a step and no period", l.name)
		case l.begin == nil && l.run == nil:
			t.Errorf("a leader has nothing to run for the loop %s", l.name)
		case l.begin == nil && !hasMethod && l.whyNotVirtual == "":
			t.Errorf("Manual does not run the loop %s: give it a step, or say why it can have none", l.name)
		}
	}
}
