package savesearch

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
)

func TestASaveIsHeldAgainstWhatTheJobWrote(t *testing.T) {
	const size, saveAt, pause = 1 << 20, 20, time.Second / 2
	for name, c := range map[string]struct {
		// The job writes size bytes before the sample writesAt, has the save open at openAt, and has exited at exitsAt; 0 is never.
		writesAt, openAt, exitsAt int
		nodes                     int
		args                      string
		// hasPeer adds a save of the same moment in another directory.
		hasPeer, isUncounted bool
		want                 string
	}{
		"written at that moment":       {writesAt: saveAt, want: "ENOUGH"},
		"one of two of that moment":    {writesAt: saveAt, hasPeer: true, want: "CONTESTED"},
		"written a second later":       {writesAt: saveAt + 2, want: "NEARBY"},
		"written long before":          {writesAt: 2, want: "NONE"},
		"another node may have":        {nodes: 2, want: "UNSPECIFIED"},
		"just before the crash":        {exitsAt: saveAt, want: "UNSPECIFIED"},
		"the shell inherits a count":   {writesAt: 2, exitsAt: saveAt, want: "UNSPECIFIED"},
		"writes are not counted":       {isUncounted: true, want: "UNSPECIFIED"},
		"mapped, and seen open":        {openAt: saveAt - 1, want: "SEEN"},
		"overwritten by another job":   {writesAt: 2, openAt: 2, want: "NONE"},
		"named":                        {writesAt: saveAt, hasPeer: true, args: "--name deep", want: "SEEN"},
		"only the other one is named":  {writesAt: saveAt, hasPeer: true, args: "--name wide", want: "UNSPECIFIED"},
		"named, but written by none":   {args: "--compare runs/deep", want: "NONE"},
		"named for the other nodes":    {nodes: 2, args: "--output_dir runs/deep", want: "SEEN"},
		"only the shared one is named": {writesAt: saveAt, hasPeer: true, args: "--output_dir runs", want: "CONTESTED"},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWatch(c.nodes)
			at := w.began.Add(saveAt*pause - pause/2).Truncate(time.Millisecond).Add(time.Microsecond)
			scan := []checkpoint.Found{{Path: "/w/runs/deep/step10.pt", Bytes: size, First: at, Last: at}}
			if c.hasPeer {
				scan = append(scan, checkpoint.Found{Path: "/w/runs/wide/step10.pt", Bytes: size, First: at, Last: at})
			}
			trainer := process{names: findNames("/w", strings.Fields(c.args), nil), isUncounted: c.isUncounted}
			for sample := 1; sample <= 2*saveAt; sample++ {
				if trainer.writing = nil; sample == c.openAt {
					trainer.writing = []string{scan[0].Path}
				}
				if sample == c.writesAt {
					trainer.written += size
				}
				processes := map[int]process{1: {isTool: true}, 2: trainer}
				if c.exitsAt > 0 && sample >= c.exitsAt {
					processes = map[int]process{1: {isTool: true, written: trainer.written}}
				}
				w.record(w.began.Add(time.Duration(sample)*pause), processes, false)
			}
			if got := w.Attest(scan[0], scan, []string{"/w/runs"}).String(); got != "WRITE_EVIDENCE_"+c.want {
				t.Errorf("the evidence is %s, want %s", got, c.want)
			}
		})
	}
}

func TestADirectoryForEachStartIsTheJobsUnlessAnotherSavesBesideIt(t *testing.T) {
	for saves, want := range map[string]string{
		"deep/v1": "SEEN", "deep/v0 deep/v0 deep/v1": "SEEN", "wide/v0 deep/v1 wide/v0 deep/v1": "SEEN",
		"deep/v1 deep/v0 deep/v1": "UNSPECIFIED", "deep/v0 wide/v1": "UNSPECIFIED",
	} {
		w := NewWatch(1)
		var scan []checkpoint.Found
		for i, dir := range strings.Fields(saves) {
			at := w.began.Add(time.Duration(i+1) * time.Minute)
			scan = append(scan, checkpoint.Found{Path: fmt.Sprintf("/w/runs/%s/step%d.pt", dir, i), Bytes: 1 << 20, First: at, Last: at})
		}
		trainer := process{names: findNames("/w", []string{"--name", "deep"}, nil), isUncounted: true}
		w.record(w.began.Add(time.Hour), map[int]process{1: trainer}, false)
		if got := w.Attest(scan[len(scan)-1], scan, []string{"/w/runs"}).String(); got != "WRITE_EVIDENCE_"+want {
			t.Errorf("the evidence for the last of %q is %s, want %s", saves, got, want)
		}
	}
}

func TestTheLaunchOfAProgramIsNotTakenForASmallSave(t *testing.T) {
	for after, want := range map[time.Duration]string{time.Second: "UNSPECIFIED", time.Minute: "ENOUGH"} {
		w := NewWatch(1)
		at := w.began.Add(after)
		for now := w.began; now.Before(at); now = now.Add(time.Second / 2) {
			w.record(now, map[int]process{1: {isTool: true}}, false)
		}
		w.record(at.Add(time.Second/2), map[int]process{1: {isTool: true, written: 9000}}, false)
		f := checkpoint.Found{Path: "/w/runs/wide/step10.pt", Bytes: 8000, First: at, Last: at}
		if got := w.Attest(f, nil, []string{"/w/runs"}).String(); got != "WRITE_EVIDENCE_"+want {
			t.Errorf("after %v the evidence is %s, want %s", after, got, want)
		}
	}
}

func TestASaveIsNotDeniedForWantOfSamples(t *testing.T) {
	const size = 1 << 20
	for name, c := range map[string]struct {
		lastSample time.Duration
		unsampled  uint64
		want       string
	}{
		"the job has written nothing": {20 * time.Second, 0, "NONE"},
		"the last sample is overdue":  {9 * time.Second, 0, "SEEN"},
		"its step was never sampled":  {20 * time.Second, size, "SEEN"},
	} {
		w := NewWatch(1)
		at := w.began.Add(10*time.Second + time.Millisecond)
		w.ends = []span{{from: at.Add(-time.Second), to: at.Add(time.Second), byExited: c.unsampled}}
		srun := process{isTool: true, names: findNames("/w", []string{"--name", "deep"}, nil)}
		for after := time.Second; after <= c.lastSample; after += time.Second {
			w.record(w.began.Add(after), map[int]process{1: srun}, false)
		}
		f := checkpoint.Found{Path: "/w/runs/deep/step10.pt", Bytes: size, First: at, Last: at}
		if got := w.Attest(f, nil, []string{"/w/runs"}).String(); got != "WRITE_EVIDENCE_"+c.want {
			t.Errorf("%s: the evidence is %s, want %s", name, got, c.want)
		}
	}
}
