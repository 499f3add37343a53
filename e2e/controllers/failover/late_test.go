package failover

import (
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// A busy machine, a stolen processor or a collection of garbage stops a leader for a moment. That alone must not cost it its office: every
// election holds up everybody.
func TestShortPausesCostNoLeaderItsOffice(t *testing.T) {
	c := cluster.Up(t)
	settle(c)
	before := c.Status()
	pid := c.Process(before.Leader).Pid
	const pulses = 20
	var longer uint64 // pauses that became longer, because the machine was busy: they may cost an election
	for range pulses {
		began := time.Now()
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond) // the pause itself
		if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		if time.Since(began) > 240*time.Millisecond {
			longer++
		}
		time.Sleep(300 * time.Millisecond) // time in which it would give up
	}
	after := c.Status()
	t.Logf("%d pauses of 200 ms: term %d, then %d", pulses, before.Term, after.Term)
	if lost := after.Term - before.Term; lost > longer {
		t.Errorf("%d elections for %d short pauses of the leader, of which %d were longer", lost, pulses, longer)
	}
}
