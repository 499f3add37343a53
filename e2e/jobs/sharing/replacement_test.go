package sharing

import (
	"os/user"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// A run has two of a reservation's three nodes, and two of those die. The cluster's other two nodes are busy, and a queue waits for them.
// The one that becomes free is not the one that the time limits predict.
func TestAReservationReplacesDeadNodesAheadOfTheQueue(t *testing.T) {
	t.Parallel()
	me, err := user.Current()
	fatal.On(t, err)
	s := &site{Cluster: cluster.Up(t, "--controllers", "1", "--nodes", "5", "--cpus", "1"), t: t, user: me.Username}
	const show = "scontrol show reservation r"

	s.run("scontrol create reservation ReservationName=r Start=now Duration=21-0 Nodes=n[1-3] NodeCnt=3 Users=ME")
	run := s.submit("--reservation=r -N2 --exclusive -t 20-0 --auto-resume")
	short, long := s.submit("-w n4 --exclusive -t 60"), s.submit("-w n5 --exclusive -t 600")
	for _, id := range []string{run, short, long} {
		s.WaitState(patience, id, "RUNNING")
	}
	queued := s.submit("--exclusive -t 60")

	s.Dev("kill", "n3")
	s.run("scontrol update NodeName=n3 State=DOWN Reason=dead") // An idle node would be marked down only after a minute.
	s.await(show, `FailedNodeCnt=1 FailedNodes=n3 ClaimedNodes=n4`)
	s.AwaitWitnesses()  // In so small a cluster, a dead witness would leave the fencing of n2 to a person.
	s.Dev("kill", "n2") // The commands use the agent of n1.
	s.await(show, `FailedNodeCnt=2 FailedNodes=n\[2-3\] ClaimedNodes=n\[4-5\]`)
	s.run("scontrol update ReservationName=r Duration=30-0")
	s.cancel(long)
	s.Eventually(time.Minute+patience, "the run restarts on the free node", func() bool {
		return s.run("squeue -h -o %i -t RUNNING -w n5") == run
	})
	s.prints(show, `FailedNodeCnt=1 FailedNodes=n[23] ClaimedNodes=n4\n +Reason=it takes the next suitable node`)
	s.await("muster cluster status", "reservation r lacks 1 of 3 nodes")
	s.prints("squeue -h -o %T -j "+short, "RUNNING")
	s.prints("squeue -h -o %T -j "+queued, "PENDING")
	s.refuses("scontrol update ReservationName=r Flags+=PREEMPT,STATIC_ALLOC", "PREEMPT needs a NodeCnt")
	s.prints("scontrol update ReservationName=r Flags+=PREEMPT", "PREEMPT has no effect until")
}
