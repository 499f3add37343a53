package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	off  = apiv1.Response_RESPONSE_OFF
	warn = apiv1.Response_RESPONSE_WARN
	act  = apiv1.Response_RESPONSE_ACT

	partial = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
)

// restart does what a node does before an attempt, records the changes in the ledger, and returns the evidence.
func restart(t *testing.T, r Request, ledger []*apiv1.Checkpoint, rules Rules) string {
	t.Helper()
	record := func(moved []*apiv1.Checkpoint, err error) {
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range moved {
			ledger[slices.IndexFunc(ledger, func(old *apiv1.Checkpoint) bool { return old.Path == c.Path })] = c
		}
	}
	record(BringBack(t.Context(), r, ledger))
	moved, findings, err := Arrange(t.Context(), r, ledger, rules)
	record(moved, err)
	var evidence []string
	for _, f := range findings {
		evidence = append(evidence, f.Message)
	}
	return strings.Join(evidence, " | ")
}

// stampAll describes everything in and beside a directory, so that any change shows, also one that was undone.
func stampAll(t *testing.T, dir string) (stamps string) {
	t.Helper()
	err := filepath.Walk(filepath.Dir(dir), func(path string, info os.FileInfo, err error) error {
		if err == nil {
			stamps += fmt.Sprintln(path, info.Sys().(*syscall.Stat_t).Ctim)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return stamps
}

func TestThePolicyDecidesWhatIsChangedAndWhatIsOnlyReported(t *testing.T) {
	const (
		files   = "HEAD=gen2 gen1/w gen1/DONE gen2/w latest=gen2"
		torn    = "the save of step 2 is torn"
		pointer = "a pointer names the save of step 2 instead of the save of step 1"
	)
	for _, c := range []struct {
		saves, pointers apiv1.Response
		evidence, left  string
	}{
		{act, act, torn + " | " + pointer, "HEAD=gen1 gen1/DONE gen1/w latest=gen2"},
		{act, warn, torn + " | " + pointer, "HEAD=gen2 gen1/DONE gen1/w latest=gen2"},
		{act, off, torn, "HEAD=gen2 gen1/DONE gen1/w latest=gen2"},
		{off, act, pointer, "HEAD=gen1 gen1/DONE gen1/w gen2/w latest=gen2"},
		{warn, warn, torn + " | " + pointer, ""},
		{off, off, "", ""},
	} {
		r := lab(t, "gen{step},DONE,HEAD", files)
		ledger, before := ledgerOf(t, r), stampAll(t, r.Directories[0])
		if got := restart(t, r, ledger, Rules{BadSave: c.saves, StalePointer: c.pointers}); got != c.evidence {
			t.Errorf("%v, %v: the evidence is %q", c.saves, c.pointers, got)
		}
		if after := stampAll(t, r.Directories[0]); c.left == "" && after != before {
			t.Errorf("%v, %v: files have changed:\n%s\n%s", c.saves, c.pointers, before, after)
		}
		if got := inSight(t, r); c.left != "" && got != c.left {
			t.Errorf("%v, %v: the program sees %s", c.saves, c.pointers, got)
		}
	}
}

func TestADescribedProgramSeesTheChosenSave(t *testing.T) {
	for _, c := range []struct{ name, layout, files, want string }{
		{"a step in a pointer", "v{step}_2027,v{step}.ok,at", "v1_2027 v1.ok v2_2027 at=2", "at=1 v1.ok v1_2027"},
		{"a pointer that is behind", "v{step},v{step}.ok,now", "v1 v1.ok now=v1 v2 v2.ok", "now=v2 v1 v1.ok v2 v2.ok"},
		{"a link that a person has moved back", "v{step},v{step}.ok,now", "v1 v1.ok v2 v2.ok now>v1", ""},
		{"an emptied pointer", "s/v{step},,../now", "s/v1 s/v2 now=", "now=v2 s/v1 s/v2"},
		{"a file in a step's directory", "g{step}/w,ok", "g1/w g1/ok g2/w g2/log", "g1/ok g1/w"},
		{"the first save is torn", "v{step},DONE", "v1/w log", "log"},
		{"a sound pointer", "v{step},,now", "v1 v2 now=v2", ""},
		{"a pointer that is not declared", "v{step},", "v1 v2 latest=", ""},
		{"a marker that the program never writes", "v{step}.bin,v{step}.ok", "v1.bin v2.bin", ""},
		{"a result that was added later", "v{step},DONE", "v1/w v1/DONE v1/score", ""},
	} {
		r := lab(t, c.layout, c.files)
		if c.want == "" {
			c.want = inSight(t, r)
		}
		restart(t, r, ledgerOf(t, r), Rules{})
		if got := inSight(t, r); got != c.want {
			t.Errorf("%s: the program sees %q, want %q", c.name, got, c.want)
		}
	}
}

func TestAMarkerAndAPointerFollowTheirSaveAsideAndBack(t *testing.T) {
	r := lab(t, "v{step},../v{step}.ok,at", "v1/w v1.ok v2/w v2.ok at=2")
	ledger := ledgerOf(t, r)
	for _, c := range []struct {
		step uint64
		want string
	}{{1, "at=1 v1/w v1.ok"}, {0, ""}, {2, "at=2 v1/w v1.ok v2/w v2.ok"}} {
		for _, entry := range ledger {
			entry.Abandoned = entry.Step > c.step
		}
		restart(t, r, ledger, Rules{})
		if got := inSight(t, r); got != c.want {
			t.Fatalf("at step %d the program sees %q", c.step, got)
		}
		if check, err := Verify(t.Context(), r, ledger[1:]); err != nil || check.Path == "" {
			t.Fatalf("at step %d, step 2 cannot be returned to: %+v, %v", c.step, check, err)
		}
	}
}

// commit makes an entry what the program's commit would have made it.
func commit(t *testing.T, r Request, c *apiv1.Checkpoint) {
	t.Helper()
	r.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	found, err := Inspect(t.Context(), r, c.Path)
	if err != nil {
		t.Fatal(err)
	}
	c.Format, c.Verdict, c.ManifestHash = r.Format, complete, found[0].Manifest
	c.Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
}

func TestAProgramThatCommitsSeesNeitherARejectedNorAnUncommittedSave(t *testing.T) {
	const two, three = "step_10/state.bin step_20/state.bin", " step_30/state.bin"
	for _, layout := range []string{"", "step_{step},"} {
		for _, c := range []struct {
			name   string
			change func(r Request, ledger []*apiv1.Checkpoint)
			want   string
		}{
			{"uncommitted", func(_ Request, ledger []*apiv1.Checkpoint) { ledger[2].Verdict = partial }, two},
			{"rejected", func(r Request, ledger []*apiv1.Checkpoint) { commit(t, r, ledger[2]); ledger[2].Skipped = true }, two},
			{"committed", func(r Request, ledger []*apiv1.Checkpoint) { commit(t, r, ledger[2]) }, two + three},
			{"the last commit is damaged", func(_ Request, ledger []*apiv1.Checkpoint) {
				ledger[1].Torn, ledger[2].Verdict = true, partial
			}, two + three},
		} {
			r := lab(t, layout, two+three)
			ledger := ledgerOf(t, r)
			commit(t, r, ledger[0])
			commit(t, r, ledger[1])
			c.change(r, ledger)
			restart(t, r, ledger, Rules{})
			if got := inSight(t, r); got != c.want {
				t.Errorf("%s, with the layout %q: the program sees %s", c.name, layout, got)
			}
		}
	}
}

// titanSave stands in for a save of torchtitan, as an export to safetensors.
func titanSave(t *testing.T, dir, tensor string, age time.Duration) {
	header := fmt.Sprintf(`{%q:{"dtype":"U8","shape":[1],"data_offsets":[0,1]}}`, tensor)
	write(t, dir+"/model.safetensors", fmt.Sprintf("\x60\x00\x00\x00\x00\x00\x00\x00%-96s1", header), age)
	write(t, dir+"/model.safetensors.index.json", fmt.Sprintf(`{"weight_map":{%q:"model.safetensors"}}`, tensor), age)
}

func TestALaterSaveOfWeightsIsSetAsideOnlyAfterARestartHasFailed(t *testing.T) {
	for failedAttempt, isMoved := range []bool{false, false, true} {
		r := lab(t, "", "log")
		titanSave(t, r.Directories[0]+"/step-20", "optimizer.step", time.Hour)
		titanSave(t, r.Directories[0]+"/step-30", "weight", time.Minute)
		ledger := ledgerOf(t, r)
		evidence := restart(t, r, ledger, Rules{FailedAttempt: uint32(failedAttempt)})
		if left := inSight(t, r); strings.Contains(left, "step-30") == isMoved || !strings.Contains(left, "step-20") {
			t.Errorf("after a failure of attempt %d: %q, %v", failedAttempt, evidence, ledger)
		}
	}
}

func TestTheFolderOfATornFirstSaveGoesOnlyIfTheJobHasMadeIt(t *testing.T) {
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, t.TempDir(), 0, unix.STATX_BTIME, &stat); err != nil {
		t.Fatal(err)
	}
	knowsBirth := stat.Mask&unix.STATX_BTIME != 0
	for _, c := range []struct {
		name, files string
		jobAge      time.Duration
		stays       bool
	}{
		{"made by the job", "step-10/__0_0.distcp", time.Hour, !knowsBirth},
		{"older than the job", "step-10/__0_0.distcp", -time.Hour, true},
		{"with another file", "step-10/__0_0.distcp log", time.Hour, true},
		{"of another program", "checkpoint-10/training_args.bin", time.Hour, true},
	} {
		r := lab(t, "", c.files)
		ledger := ledgerOf(t, r)
		restart(t, r, ledger, Rules{Submitted: time.Now().Add(-c.jobAge)})
		if _, err := os.Stat(r.Directories[0]); (err == nil) != c.stays || ledger[0].AsidePath == "" {
			t.Errorf("%s: %v, %v", c.name, err, ledger)
		}
		ledger[0].Restored = true
		if _, err := BringBack(t.Context(), r, ledger); err != nil || !strings.Contains(inSight(t, r), "-10/") {
			t.Errorf("%s: the save cannot be restored: %v", c.name, err)
		}
	}
}

func TestAScanThatKeepsTimesDoesNotTouchAnNFSDirectory(t *testing.T) {
	imitateNFS(t, 0)
	readServerClock = func(string) (time.Time, bool) {
		t.Error("an access time was set")
		return time.Time{}, false
	}
	r := lab(t, "v{step},", "v1")
	r.KeepsTimes = true
	if a := (&order{Verb: verbScan, Path: r.Directories[0], Known: r.known()}).carryOut(); len(a.Found) != 1 {
		t.Errorf("%+v", a)
	}
}
