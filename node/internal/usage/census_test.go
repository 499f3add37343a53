package usage

import (
	"testing"
	"time"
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
		return len(c.pidsByCookie("job")) > 0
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
