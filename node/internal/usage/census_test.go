package usage

import (
	"slices"
	"testing"
	"time"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

func TestACensusRarelyReadsAnOldProcessButNoticesANewProgramOrAReusedID(t *testing.T) {
	var c census
	now, reads := time.Now(), 0
	belongsToJob := func(inode uint64, cookie string) bool {
		now = now.Add(2 * time.Second)
		c = c.update(map[int]uint64{7: inode}, now, func(o *origin, _ int) {
			o.cookie = cookie
			reads++
		})
		return len(c.listByRank(Step{Cookie: "job"})) > 0
	}
	if belongsToJob(100, "") || !belongsToJob(100, "job") {
		t.Error("a task should be found as soon as it has executed its program")
	}
	for range 1000 {
		belongsToJob(100, "job")
	}
	if reads > 12 {
		t.Errorf("one process was read %d times", reads)
	}
	if belongsToJob(101, "other") {
		t.Error("another job's process was taken for the one whose id it has got")
	}
}

func TestProcessesWithoutAReadableEnvironmentAreFoundByDescent(t *testing.T) {
	const supervisor, task, child, orphan, server, stranger = 10, 11, 12, 13, 14, 15
	c := census{
		supervisor: {parent: 1}, task: {parent: supervisor}, child: {parent: task}, orphan: {parent: supervisor},
		server: {parent: supervisor, isPMIxServer: true}, stranger: {parent: 1},
	}
	state := &supervisorv1.StepState{Pid: supervisor, Tasks: []*supervisorv1.TaskState{{Rank: 5, Pid: task}}}
	got := c.listByRank(Step{Cookie: "job", Ranks: []uint32{4, 5}, State: state})
	if slices.Sort(got[5]); !slices.Equal(got[5], []int{task, child}) || !slices.Equal(got[4], []int{orphan}) {
		t.Errorf("found %v", got)
	}
}
