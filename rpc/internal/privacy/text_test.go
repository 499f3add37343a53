package privacy

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/adoption"
)

// stranger sees none of the jobs 1 to 9999.
func stranger() *Viewer {
	s := state.New()
	s.ReserveJobIDs(9999)
	return &Viewer{view: &s.View}
}

func TestAnIDIsHiddenWhateverTheWording(t *testing.T) {
	for _, message := range []string{
		"waits behind job 17 in partition main", "jobs 17, 17 and 3 more", "job 17 is waiting", "waits behind 17", "17 comes first", "17 is ahead",
		"preempted by #17.", "Job 17 failed", "holder=17", "holder:17", "behind job17", "in /muster/job_17", "behind job 17_4", "step 17.0 has the GPU",
		"behind array 17 of user ann", "blocked (17)", "blocked by 17,17", "first\n17",
		adoption.Condition("agent", 1, []uint32{17, 17}, time.Time{}).Reason,
	} {
		if got, want := stranger().Text(message), strings.ReplaceAll(message, "17", hiddenID); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOtherNumbersInAMessageStay(t *testing.T) {
	for _, message := range []string{
		"needs 4 nodes (1 of them spare) with 8 free h100 GPUs, 16 free CPUs and 512 MiB of free memory in partition p1; 1 is free now",
		"needs nodes with 8 h100 GPUs in total; 3 are up, 2 are drained (gpu-07: XID 79), 1 is down",
		"none is free now, 2 are reserved (maint, from 2026-01-01 10:30:00 UTC)",
		"needs 0.5 GPU-hours; user ann may use 1 GPU-hour in total; 0.8 GPU-hours used or committed to running jobs",
		"qos low allows 2 nodes for a job, and this one would have 4",
		"3 of 8 GPUs free, needs 4", "capacity for 12 is free now on 2 nodes", "reached its time limit of 1h30m0s",
		"task 3 on n[1-4,7],m2 exited with code 1", "ended by signal 9 (killed)", "held after 5 failed launches",
		"its dependency can never be satisfied: afterok:17(failed)", "GPU 2 at 0000:3b:00.0: 91 °C, slowdown threshold 90 °C",
		"5 of 9 nodes are not responding, above the limit of 3: see 10.0.0.1:6817", "ticket 123456",
	} {
		if got := stranger().Text(message); got != message {
			t.Errorf("got %q, want %q", got, message)
		}
	}
}
