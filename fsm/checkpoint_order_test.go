package fsm

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
)

func TestTimesCorrectTheOrderOfStepsOnlyFromTheLevelOfOrigins(t *testing.T) {
	for at, want := range map[uint32]string{level.CheckpointOrigins - 1: "/d/epoch1/step-500", level.CheckpointOrigins: "/d/epoch2/step-100"} {
		r := newRig(t)
		r.bootAt(at)
		s := r.startSaver(alice, 1, "/d")
		earlier, later := r.savedNow("/d/epoch1", 500), r.savedNow("/d/epoch2", 100)
		later.ModifyTime = timestamppb.New(earlier.ModifyTime.AsTime().Add(time.Second))
		s.scans(earlier, later)
		s.expect(want)
	}
}

func TestAJobDoesNotResumeFromWhatAJobBesideItSavedEarlier(t *testing.T) {
	r := newRig(t)
	r.boot()
	first := r.startSaver(alice, 1, "/d")
	theirs := r.savedNow("/d", 1)
	r.ms += 60_000
	second := r.startSaver(alice, 2, "/d")
	second.scans(theirs, r.savedNow("/d", 2))
	second.expect("")
	first.scans(theirs, r.savedNow("/d", 2))
	first.expect("/d/step-2")
}

func TestAJobContinuesTheSeriesOfAJobThatEndedBeforeItStarted(t *testing.T) {
	r := newRig(t)
	r.boot()
	first := r.startSaver(alice, 1, "/d")
	saved := r.savedNow("/d", 1)
	first.scans(proto.CloneOf(saved))
	r.ms += 60_000
	r.finish(first.job, first.fence, 0)
	second := r.startSaver(alice, 2, "/d")
	second.scans(saved)
	second.expect("/d/step-1")
}
