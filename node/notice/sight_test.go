package notice

import (
	"os"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestALookAtAWatchedNoticeIsRemembered(t *testing.T) {
	dir := t.TempDir()
	path := Path(dir, 1, 1)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func() { must(WriteWatched(path, uint32(os.Getuid()), uint32(os.Getgid()), &apiv1.Notice{LeadS: 600})) }
	exists := func() bool { _, err := os.Stat(path); return err == nil }
	expect := func(want apiv1.NoticeSight, when string) {
		t.Helper()
		if got := FindSight(path); got != want {
			t.Fatalf("%s: %v, want %v", when, got, want)
		}
	}

	exists()
	write()
	if FindSight(path) == apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN {
		t.Log("this file system records no access times, so no look can be seen")
		return
	}
	write()
	must(WithdrawWatched(path))
	if exists() {
		t.Error("a withdrawn notice exists")
	}
	write()
	expect(apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN, "after looks while no notice held")

	if !exists() {
		t.Error("the notice is missing")
	}
	expect(apiv1.NoticeSight_NOTICE_SIGHT_SEEN, "after a look")
	write()
	must(WithdrawWatched(path))
	expect(apiv1.NoticeSight_NOTICE_SIGHT_SEEN, "after a second notice and its withdrawal")

	must(Remove(path))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
	must(Write(path, uint32(os.Getuid()), uint32(os.Getgid()), &apiv1.Notice{}))
	expect(apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN, "for a plain file")
}
