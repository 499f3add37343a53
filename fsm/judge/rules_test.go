package judge

import (
	"reflect"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// eachCombination calls visit with every setting of some flags.
func eachCombination(flags []*bool, visit func()) {
	for bits := range 1 << len(flags) {
		for i, flag := range flags {
			*flag = bits>>i&1 == 1
		}
		visit()
	}
}

// expectAllFlags fails if a struct has a flag that a test leaves out.
func expectAllFlags[T any](t *testing.T, flags []*bool) {
	count := 0
	for field := range reflect.TypeFor[T]().Fields() {
		if field.Type.Kind() == reflect.Bool {
			count++
		}
	}
	if count != len(flags) {
		t.Fatalf("the test enumerates %d of %d flags", len(flags), count)
	}
}

func TestAProcessEndsWellExactlyIfTheManualSaysSo(t *testing.T) {
	var f endingFacts
	flags := []*bool{&f.hasDiverged, &f.hasSavedTotal, &f.wasEnded, &f.hasFailed, &f.isExitKnown, &f.isShort, &f.hasScriptFailed, &f.hasTornLastSave}
	expectAllFlags[endingFacts](t, flags)
	for _, f.cue = range []grade{unsupported, inferred, proven} {
		eachCombination(flags, func() {
			mayBeZero := !f.hasFailed && (f.isExitKnown || !f.isShort && !f.hasScriptFailed)
			hasExitedWell := mayBeZero && !f.wasEnded && f.cue == unsupported && !f.hasTornLastSave
			e := judgeEnding(f)
			if isWell := !f.hasDiverged && (f.hasSavedTotal || hasExitedWell); e.isBad() == isWell {
				t.Errorf("%+v ends as %+v", f, e)
			}
			isObserved := f.hasDiverged || f.wasEnded || f.hasFailed || f.cue == proven
			if e.grade == proven && !isObserved || e.grade == declared && !f.isShort {
				t.Errorf("%+v does not support the grade of %+v", f, e)
			}
		})
	}
}

func TestTheRulesHoldForAllFacts(t *testing.T) {
	var f facts
	flags := []*bool{
		&f.hasDiverged, &f.hasCrashed, &f.wasInterrupted, &f.hasTornSave, &f.mayBeRetried, &f.hasStaleSaves, &f.hasFailedAtStart,
		&f.hasCloseCall, &f.hasLoadedNaN, &f.wasSkipped, &f.endsInError, &f.hasTrained, &f.hasStray, &f.hasSuccessor, &f.isErrorUnproven,
		&f.hasStaleCopy,
	}
	expectAllFlags[facts](t, flags)
	always, never := func(apiv1.FindingKind) bool { return true }, func(apiv1.FindingKind) bool { return false }
	used := map[string]bool{}
	for _, last := range rules {
		f.lastRule = last.name
		eachCombination(flags, func() {
			r := findRule(f, always)
			used[r.name] = true
			isSpoiled := f.hasDiverged || f.hasCloseCall || f.hasLoadedNaN
			isUnfinished := f.hasCrashed || f.wasInterrupted || f.hasTornSave || f.mayBeRetried || f.hasStaleSaves || f.hasFailedAtStart ||
				f.wasSkipped || f.hasStaleCopy
			switch {
			case findRule(f, never).action != complete:
				t.Errorf("%+v: a policy that heeds nothing stops the job", f)
			case r.action == complete && (isSpoiled || isUnfinished && !f.hasSuccessor):
				t.Errorf("%+v completes", f)
			case r.action != complete && !isSpoiled && (f.hasSuccessor || !isUnfinished && !f.endsInError && !f.hasStray):
				t.Errorf("%+v does not complete, by the rule %s", f, r.name)
			case r.name == f.lastRule && (r.name == strayCrash || r.name == doubtfulRetry || r.name == failedAtStart && f.isErrorUnproven):
				t.Errorf("%+v: the inference %s costs a second restart", f, r.name)
			}
		})
	}
	if len(used) != len(rules) {
		t.Errorf("only the rules %v can match", used)
	}
}
