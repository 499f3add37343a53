package wake

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestALoopThatAlwaysPanicsIsRestartedEverMoreRarely(t *testing.T) {
	for isCured, want := range map[bool]int{false: 12, true: 600} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute-time.Millisecond)
			defer cancel()
			runs := 0
			Supervise(OnPanic(ctx, func(loop string, err error) bool {
				if loop != "plan" || !strings.Contains(err.Error(), "planted") || !strings.Contains(err.Error(), "supervise_test.go") {
					t.Errorf("%s: %v", loop, err)
				}
				return isCured
			}), "plan", func(context.Context) {
				runs++
				panic("planted")
			})
			if runs != want {
				t.Errorf("cured %v: %d runs in a minute, want %d", isCured, runs, want)
			}
		})
	}
}

func TestAPanicThatNobodyWouldHearOfIsNotRecovered(t *testing.T) {
	if Catch(func() { Supervise(t.Context(), "plan", func(context.Context) { panic("planted") }) }) == nil {
		t.Error("the panic was hidden")
	}
}
