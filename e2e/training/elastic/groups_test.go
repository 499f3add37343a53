package elastic

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// member holds a lock for its slot. Two holders at once show as a file "overlap". It fails when the file "fail.NODE" appears.
const member = `#!/bin/bash
slot=$((MUSTER_GROUP * MUSTER_GROUP_SIZE + MUSTER_GROUP_RANK))
exec 9> lock.$slot
flock -n 9 || touch overlap
echo "$SLURMD_NODENAME $$ $SLURM_PROCID/$SLURM_STEP_NUM_TASKS $MASTER_ADDR:$MASTER_PORT $MUSTER_MEMBERS_FILE ${MUSTER_CHECKPOINT_STEP:-0}" >> starts.$slot
echo "slot $slot on $SLURMD_NODENAME"
until [ -e done ]; do rm fail.$SLURMD_NODENAME 2>/dev/null && exit 7; sleep 0.1 9>&-; done
`

type start struct {
	node, rank, master, membersFile string
	pid, checkpoint                 int
}

func (s *site) startsOf(slot int) (starts []start) {
	for line := range strings.Lines(s.read(fmt.Sprint("starts.", slot))) {
		var one start
		if _, err := fmt.Sscan(line, &one.node, &one.pid, &one.rank, &one.master, &one.membersFile, &one.checkpoint); err == nil {
			starts = append(starts, one)
		}
	}
	return starts
}

// awaitStarts waits until each slot has started so often, and returns the last starts. Their processes must be the only ones.
func (s *site) awaitStarts(id string, counts ...int) (last []start) {
	s.t.Helper()
	for slot, count := range counts {
		s.Eventually(patience, fmt.Sprintf("slot %d has started %d times", slot, count), func() bool { return len(s.startsOf(slot)) >= count })
	}
	for slot, count := range counts {
		starts := s.startsOf(slot)
		if last = append(last, starts[len(starts)-1]); len(starts) != count || syscall.Kill(last[slot].pid, 0) != nil {
			s.t.Fatalf("slot %d should run its process number %d: %+v\n%s", slot, count, starts, s.read("out."+id))
		}
	}
	if overlaps, _ := filepath.Glob(filepath.Join(s.Dir, "overlap")); len(overlaps) > 0 {
		s.t.Fatalf("a slot had two holders:\n%s", s.read("out."+id))
	}
	return last
}

func (s *site) membership(id uint32) *apiv1.NodeMembership {
	api := s.Client()
	defer api.Close()
	answer, _ := api.Jobs().GetJob(s.t.Context(), &apiv1.GetJobRequest{JobId: id}) // There may be no leader.
	if len(answer.GetAttempts()) != 1 {
		return nil
	}
	return answer.GetAttempts()[0].GetMembership()
}

func TestOnlyTheGroupOfAFailedNodeRestarts(t *testing.T) {
	t.Parallel()
	s := startSite(t, "8")
	id := s.submit("srun -K -l "+s.Script("member", member)+"; echo srun returned $?", "-N6", "--group-size=2", "--spares=1", "--time=60")
	first := s.awaitStarts(id, 1, 1, 1, 1, 1, 1)
	if first[2].rank != "0/2" || first[3].rank != "1/2" || first[2].master != first[3].master || first[2].master == first[0].master {
		t.Errorf("the groups do not have a rendezvous each: %+v", first)
	}

	t.Log("a node beside the script's dies, after its peer has failed")
	s.Must(s.Dir, "srun", "--jobid", id, "--overlap", "-N1", "-n1", "sh", "-c", "echo > weights; muster checkpoint commit weights --step 40")
	s.Dev("kill", first[1].node)
	s.touch("fail." + first[0].node)
	now := s.awaitStarts(id, 2, 2, 1, 1, 1, 1)
	if now[1].node != "n8" || now[1].rank != "1/2" || now[1].checkpoint != 40 || now[0].node != first[0].node {
		t.Errorf("the group has restarted as %+v", now[:2])
	}
	s.awaitOutput(id, "1: slot 1 on n8")
	members := s.read(first[4].membersFile)
	if !strings.Contains(members, `"generation":2`) || !strings.Contains(members, `{"group":0,"nodes":["n2","n8"],"complete":true}`) {
		t.Errorf("the other groups are told %s", members)
	}

	t.Log("no node is free when the replacement is cut off; it returns and takes its own slot")
	other := s.submit("sleep 600")
	s.Silence("n8")
	s.awaitOutput(id, "group 0 of job 1 waits for a replacement node")
	if members := s.read(first[4].membersFile); !strings.Contains(members, `"nodes":["n2",""],"complete":false`) {
		t.Errorf("the other groups are told %s", members)
	}
	s.Dev("resume", "n8")
	s.awaitStarts(id, 3, 3, 1, 1, 1, 1)
	s.Must(s.Dir, "scancel", other)

	t.Log("a drained node leaves at its deadline")
	s.Dev("start", first[1].node)
	s.Must(s.Dir, "muster", "nodes", "drain", first[5].node, "--reason", "fans", "--within", "1s")
	if now := s.awaitStarts(id, 3, 3, 1, 1, 2, 2); now[5].node != first[1].node {
		t.Errorf("the group has restarted as %+v", now[4:])
	}

	t.Log("the job gives up its last group")
	s.Must(s.Dir, "scontrol", "update", "JobId="+id, "NumNodes=4")
	s.Eventually(patience, "its processes have ended", func() bool { return syscall.Kill(s.startsOf(4)[1].pid, 0) != nil })
	s.awaitStarts(id, 3, 3, 1, 1)
	s.touch("done")
	s.awaitOutput(id, "srun returned 0")
	s.WaitState(patience, id, "COMPLETED")
}

func TestAReplacementOutlivesTheLeaderAtEveryStage(t *testing.T) {
	t.Parallel()
	s := startSite(t, "9")
	id := s.submit("srun "+s.Script("member", member), "-N3", "--group-size=1", "--on-failure=hardware:replace", "--stalled-tries=9")
	now := s.awaitStarts(id, 1, 1, 1)
	stages := []func(*apiv1.NodeChange) bool{
		func(*apiv1.NodeChange) bool { return true }, // before the loss is noticed
		func(c *apiv1.NodeChange) bool { return c != nil },
		func(c *apiv1.NodeChange) bool { return c.GetReplacement() != "" },
		func(c *apiv1.NodeChange) bool { return c.GetRestartTime() != nil },
	}
	for i, isReached := range stages {
		s.AwaitWitnesses()
		leader, victim := s.Leader(), now[1].node
		if i == 1 { // The slot stays vacant while no node is free.
			s.Must(s.Dir, "scontrol", "update", "NodeName="+s.Must(s.Dir, "sinfo", "-ht", "idle", "-o", "%N"), "State=DRAIN", "Reason=test")
		}
		s.Silence(victim)
		s.Eventually(patience, fmt.Sprint("stage ", i), func() bool {
			changes := append(slices.Clone(s.membership(1).GetChanges()), nil)
			return isReached(changes[min(i, len(changes)-1)])
		})
		s.Dev("kill", leader)
		if i == 1 {
			s.Must(s.Dir, "scontrol", "update", "NodeName="+s.Must(s.Dir, "sinfo", "-ht", "drain", "-o", "%N"), "State=RESUME")
		}
		now = s.awaitStarts(id, 1, i+2, 1)
		s.Dev("resume", victim)
		s.Dev("start", leader)
	}
}

func TestTheFallbacksOfAJobWithGroups(t *testing.T) {
	t.Parallel()
	s := startSite(t, "7")
	script := `echo "attempt $MUSTER_ATTEMPT"; srun -K ` + s.Script("member", member)

	t.Log("an error of the program restarts its group only as often as --on-failure says")
	id := s.submit(script+`; echo "srun returned $?"`, "-N4", "--group-size=2", "--on-failure=user-code:in-place:1")
	now := s.awaitStarts(id, 1, 1, 1, 1)
	s.touch("fail." + now[3].node)
	s.awaitStarts(id, 1, 1, 2, 2)
	s.touch("fail." + now[3].node)
	s.awaitOutput(id, "srun returned 143") // the highest of the group, as of any step
	s.WaitState(patience, id, "COMPLETED")

	t.Log("the job restarts as a whole if another group fails after a replacement, and if the script's node dies")
	id = s.submit(script, "-N4", "--group-size=2")
	now = s.awaitStarts(id, 2, 2, 3, 3)
	s.Dev("kill", now[3].node)
	s.awaitStarts(id, 2, 2, 4, 4)
	s.touch("fail." + now[1].node)
	s.awaitOutput(id, "attempt 1 ended: hardware: the job failed after it had lost a node")
	now = s.awaitStarts(id, 3, 3, 5, 5)
	s.Dev("kill", now[0].node)
	s.awaitStarts(id, 4, 4, 6, 6)
}
