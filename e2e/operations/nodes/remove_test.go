package nodes

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestARemovedNodeIsGoneUntilItsNameJoinsAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 3)
	s.configure(func(c *apiv1.Configuration) {
		c.Partitions = append(c.Partitions, &apiv1.Partition{Name: "pair", Nodes: "n[1-2]"})
	})
	n2 := s.takeOver("n2")
	n2.start()
	finished := s.startJob("-w n2")
	finished.finish()
	requeued := s.startJob("-w n2 --requeue")
	s.must("sbatch -N3 --test-only --wrap true")
	s.refused("muster nodes remove n2", "job "+requeued.id, "muster nodes drain n2")
	s.must("muster nodes drain n2 --reason retiring; scontrol requeuehold " + requeued.id)
	s.awaitNode("n2", "drained retiring")
	s.follow("Remove a node", 0)

	s.await("sinfo -h -o '%R %N'", "main n[1,3]\npair n1")
	s.await("sacct -n -P -X -o nodelist -j "+finished.id, "n2")
	s.await("sacct -n -P -X -D -o state,nodelist -j "+requeued.id, "REQUEUED|n2\n...")
	s.refused("scontrol show node n2", "n2")
	s.refused("sbatch -N3 --wrap true", "3 nodes")
	s.refused("sbatch -p pair -N2 --wrap true", "2 nodes")
	s.refused("sbatch -w n2 --wrap true", "removed")
	s.await("srun -x n2 -N2 printenv SLURMD_NODENAME | sort", "n1\nn3")

	for range 2 { // Also an agent that is started later.
		s.Eventually(patience, "the agent of the removed node exits", n2.hasExited)
		if n2.exitCode != 2 {
			t.Errorf("the agent exited with %d, after which systemd would start it again", n2.exitCode)
		}
		n2.awaitLog("the agent stops: host n2 was removed from the cluster...muster join")
		s.await("sinfo -h -p main -o %N", "n[1,3]")
		n2.boot()
	}
	n2.stop()

	s.must("scontrol create reservation ReservationName=demo Nodes=n3 StartTime=now+1hour Duration=60 Users=root")
	s.await("scontrol delete NodeName=n3", "...reservation demo still names n3...")
	s.Dev("stop", "c1")
	s.Dev("start", "c1")
	s.await("sinfo -h -p main -o %N", "n1")

	n2.enrol()
	n2.start("--cpus", "2")
	s.awaitNode("n2", "idle none")
	s.await("srun -p pair -N2 printenv SLURMD_NODENAME | sort", "n1\nn2")
}

func (a *agent) hasExited() bool {
	select {
	case <-a.exited:
		return true
	default:
		return false
	}
}

// enrol gets the node a new certificate, as `muster join` does.
func (a *agent) enrol() {
	t := a.s.t
	t.Helper()
	a.s.must("cp ca/ca-key.pem c1/tls/") // A development cluster keeps the CA's key apart.
	token, err := enroll.ParseToken(a.s.must("muster join-token create --role node"))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(a.dir, "tls")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := enroll.Join(t.Context(), enroll.Request{Token: token, Name: a.name, AgentTLSDir: dir, Addresses: []string{"127.0.0.1"}}); err != nil {
		t.Fatal(err)
	}
}
