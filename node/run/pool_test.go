package run_test

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/node/run"
)

func TestSupervisorsTakeTurnsAndOneThatHangsHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, begin := run.NewPool("", 0, nil), time.Now()
		for range 1000 {
			done := p.Turn(t.Context())
			done()
			done()
		}
		if waited := time.Since(begin); waited > 0 {
			t.Errorf("one after the other waited for %v", waited)
		}
		for range runtime.NumCPU() + 4 {
			p.Turn(t.Context())
		}
		if waited := time.Since(begin); waited == 0 || waited > time.Second {
			t.Errorf("more than there are processors waited for %v", waited)
		}
	})
}
