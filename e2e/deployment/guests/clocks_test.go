//go:build integration

package guests

import (
	"fmt"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// checkClocks steps clocks under a job whose time limit and reservation end within the hour.
func checkClocks(l lab) {
	l.head.run("scontrol create reservation ReservationName=run Nodes=n1,n2 Users=researcher StartTime=now Duration=50")
	submitted := time.Now()
	j := l.startLongJob("--reservation=run", l.n1, l.n2)
	started := time.Now()
	offsets := []time.Duration{time.Hour, -time.Hour}
	l.t.Cleanup(func() { l.head.setClock(0) })

	for _, offset := range offsets {
		l.n1.setClock(offset)
		j.wantUndisturbed(fmt.Sprint("the first node's clock was stepped to ", offset))
	}
	l.head.await("muster nodes show n1 | grep CLOCK_OFF")
	l.n1.setClock(0)

	for _, offset := range offsets {
		l.head.setClock(offset)
		l.head.run("sleep 16") // beyond the lease and the fence window
		j.wantUndisturbed(fmt.Sprint("the only controller's clock was stepped to ", offset))
	}
	l.checkLateFileServer()
	l.head.setClock(0)

	onC2 := l.joinControllers(l.head)
	for _, offset := range offsets {
		l.head.await("muster cluster members | grep -E '^head +leader' || { muster cluster transfer head; false; }")
		l.head.setClock(offset)
		l.n1.await("muster cluster members | grep -E '^c[23] +leader'")
		j.wantUndisturbed(fmt.Sprint("the leader's clock was stepped to ", offset))
		onC2("{ muster doctor cluster || true; } | grep 'head: .*clock'")
		l.head.setClock(0)
	}

	least := time.Since(started)
	j.finish(0)
	seconds, err := strconv.Atoi(l.login.run("sacct -nPX -o ElapsedRaw -j " + j.id))
	fatal.On(l.t, err)
	if elapsed := time.Duration(seconds) * time.Second; elapsed < least-2*time.Second || elapsed > time.Since(submitted) {
		l.t.Errorf("sacct has the elapsed time %v, want %v to %v", elapsed, least, time.Since(submitted))
	}
	l.head.run("scontrol delete ReservationName=run")
}

// checkLateFileServer runs while head's clock is an hour behind, so that a new job's checkpoints have times from before its submission.
func (l lab) checkLateFileServer() {
	j := l.startResumingJob(l.head)
	j.wantResume("none")
	j.onServer("(" + safetensorsHeader + ";" + safetensorsData + ") >step-1.safetensors")
	j.requeue()
	j.wantResume("1")
	l.login.run("scancel " + j.id)
}
