package launch

import (
	"strings"
	"testing"
	"time"
)

func TestPendingReasonsNameTheLimitOrTheNodes(t *testing.T) {
	t.Parallel()
	c := limited(t)
	submit := func(options string) string {
		return c.Must(c.Dir, "sbatch", append(strings.Fields(options), "--parsable", "--wrap=sleep 600")...)
	}
	expectReason := func(options, want string) {
		t.Helper()
		id := submit(options)
		c.Eventually(20*time.Second, options+" waits with "+want, func() bool { return c.Must(c.Dir, "squeue", "-h", "-j", id, "-o", "%r") == want })
		c.Must(c.Dir, "scancel", id)
	}

	holder := submit("-p brief -t5 -G8")
	c.WaitState(30*time.Second, holder, "RUNNING")
	expectReason("-p brief -t5 -G1", "QOSGrpGRES")
	c.Must(c.Dir, "scancel", holder)

	c.Must(c.Dir, "scontrol", "update", "nodename=n1", "state=drain", "reason=test")
	expectReason("-w n1", "ReqNodeNotAvail, UnavailableNodes:n1")

	c.Must(c.Dir, "scontrol", "create", "reservation", "ReservationName=m", "StartTime=now+1day", "Duration=60", "Flags=MAINT", "Nodes=n2", "Users=root")
	expectReason("-p one", "ReqNodeNotAvail, Reserved for maintenance")
}

func TestAnEndedHeterogeneousJobKeepsARecordForEachComponent(t *testing.T) {
	t.Parallel()
	c := limited(t)
	c.Must(c.Dir, "srun", "-J", "parts", "-w", "n2", "true", ":", "-w", "n4", "-n2", "true")
	const want = "1+0|n2|1\n1+1|n4|2"
	c.Eventually(20*time.Second, "the job has ended", func() bool { return c.Must(c.Dir, "squeue", "-h") == "" })
	if got := c.Must(c.Dir, "sacct", "-nXP", "--name=parts", "-o", "JobID,NodeList,AllocCPUS"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
