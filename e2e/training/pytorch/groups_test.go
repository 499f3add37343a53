package pytorch

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// progressOf returns the process ids that a group's rank 0 has had, and its last step.
func progressOf(output string, group int) (pids map[string]bool, step int) {
	pids = map[string]bool{}
	for _, match := range regexp.MustCompile(fmt.Sprintf(`group %d process (\d+) step (\d+)`, group)).FindAllStringSubmatch(output, -1) {
		pids[match[1]] = true
		step, _ = strconv.Atoi(match[2])
	}
	return pids, step
}

func TestTheOtherGroupsTrainOnWhileANodeIsKilledOrCutOff(t *testing.T) {
	examples(t)
	if !cluster.OwnNetwork(t) {
		return
	}
	t.Setenv("GLOO_SOCKET_IFNAME", "train")
	c, networks := cluster.UpInNetworks(t, 9, "--lease", "4s", "--fence-window", "2s")
	c.AwaitWitnesses()
	id, output := submitExample(t, c, "groups", "--steps 100000 --pace 0.05")
	stepOf := func(group int) int { _, step := progressOf(output(), group); return step }
	await := func(what string, holds func() bool) {
		t.Helper()
		for end := time.Now().Add(cluster.Slack(time.Minute)); !holds(); time.Sleep(100 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("waited in vain until %s:\n%s", what, output())
			}
		}
	}
	await("all groups train", func() bool { return min(stepOf(0), stepOf(1), stepOf(2)) >= 50 })

	// The job has n2 to n7. Group 1 loses its second node, and group 2 its first.
	for i, fail := range []func(){func() { c.Dev("kill", "n5") }, func() { networks.Cut("n6", "management", "training") }} {
		group, from, before := i+1, len(output()), stepOf(0)
		fail()
		caughtUp := regexp.MustCompile(fmt.Sprintf(`group %d caught up with group \d at step (\d+)`, group))
		await("the group has caught up", func() bool { return caughtUp.MatchString(output()[from:]) })
		step, _ := strconv.Atoi(caughtUp.FindStringSubmatch(output()[from:])[1])
		if step < before+30 || stepOf(0) < before+30 {
			t.Errorf("group 0 was at step %d and is at %d; group %d has caught up at %d", before, stepOf(0), group, step)
		}
		await("the group trains again", func() bool { return stepOf(group) > step })
		for other := range 3 {
			want := 1
			if other != 0 && other <= group {
				want = 2
			}
			if pids, _ := progressOf(output(), other); len(pids) != want {
				t.Errorf("group %d has had the processes %v", other, pids)
			}
		}
	}
	if states := c.Must(c.Dir, "sacct", "-DXnP", "-j", id, "-o", "state"); states != "RUNNING" || strings.Contains(output(), "attempt 2") {
		t.Errorf("the job has restarted: %s", states)
	}
}
