package storage

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestALackOfSpaceNeedsEvidence(t *testing.T) {
	const gib = 1 << 30
	free := func(bytes, files uint64, refusal error) space {
		return space{isWritable: true, freeBytes: bytes, totalBytes: 100 * gib, freeFiles: files, refusal: refusal}
	}
	ample, tight := free(50*gib, 1e6, nil), free(gib, 1e6, nil)
	saved, first := Place{SaveBytes: 2 * gib}, Place{AwaitsFirstSave: true}
	noSpace := Failure{Output: "OSError: [Errno 28] No space left on device"}
	for name, c := range map[string]struct {
		failure Failure
		place   Place
		space   space
		want    string
	}{
		"a quota refuses the probe":    {Failure{}, first, free(50*gib, 1e6, unix.EDQUOT), "confirmed"},
		"a quota refuses only a save":  {Failure{Output: "Disk quota exceeded"}, saved, ample, "suspected"},
		"a partial file was deleted":   {noSpace, saved, tight, "confirmed"},
		"the same twice, in silence":   {Failure{IsRepeated: true}, saved, tight, "confirmed"},
		"the first save was deleted":   {noSpace, first, tight, "suspected"},
		"many shards were deleted":     {noSpace, saved, free(50*gib, 100, nil), "suspected"},
		"one crash on a tight disk":    {Failure{Output: "KeyError"}, saved, tight, ""},
		"another file system is full":  {noSpace, first, ample, ""},
		"shared memory is full":        {Failure{Output: "unable to write to file </torch_1>: No space left on device"}, first, tight, ""},
		"the user may not write there": {noSpace, saved, space{refusal: unix.EROFS}, ""},
	} {
		got := ""
		if c.failure.isExplainedBy(c.place, c.space) {
			got = "confirmed"
		} else if c.failure.mayBeExplainedBy(c.place, c.space) {
			got = "suspected"
		}
		if got != c.want {
			t.Errorf("%s: the shortage is %q, want %q", name, got, c.want)
		}
	}
}

func TestChecksNameNoPrivateDirectoryAndLeaveNoFile(t *testing.T) {
	var conditions []*apiv1.Condition
	monitor, dir := New(func(all []*apiv1.Condition) { conditions = all }), t.TempDir()
	request := Request{Directory: dir + "/secret", IsPrivate: true, Need: Present, Timeout: time.Minute}
	_, missing := monitor.Check(t.Context(), request)
	for _, err := range []error{missing, monitor.CheckSpace(t.Context(), request, 1<<62)} {
		if fault, ok := errors.AsType[*Fault](err); !ok || strings.Contains(fmt.Sprint(fault.Report, conditions), "secret") {
			t.Errorf("the fault is %v, and the conditions are %v", err, conditions)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}
