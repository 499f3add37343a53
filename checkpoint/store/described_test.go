package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// lab writes files into a new directory, a minute apart. Each word is "NAME", "NAME=TEXT" or
// "LINK>TARGET". It returns a request with a layout of the form "NAME,MARKER,POINTER...", or without one.
func lab(t *testing.T, layout, files string) Request {
	t.Helper()
	r, age := me(filepath.Join(t.TempDir(), "out")), 2*time.Hour
	if fields := strings.Split(layout, ","); layout != "" {
		r.Layout = &apiv1.SaveLayout{Name: fields[0], Marker: fields[1], Pointers: fields[2:]}
	}
	for word := range strings.FieldsSeq(files) {
		age -= time.Minute
		if link, target, isLink := strings.Cut(word, ">"); isLink {
			if err := os.Symlink(target, filepath.Join(r.Directories[0], link)); err != nil {
				t.Fatal(err)
			}
			continue
		}
		name, text, hasText := strings.Cut(word, "=")
		if !hasText {
			text = "state"
		}
		write(t, filepath.Join(r.Directories[0], name), text, age)
	}
	return r
}

// ledgerOf enters what a scan finds as the saves of a job's first attempt.
func ledgerOf(t *testing.T, r Request) (ledger []*apiv1.Checkpoint) {
	t.Helper()
	for _, f := range scan(t, r) {
		c := f.Entry()
		c.JobId, c.Fence, c.Origin = 7, &apiv1.Fence{Attempt: 1}, apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
		ledger = append(ledger, c)
	}
	return ledger
}

// inSight lists the files in the notation of lab, without those that are hidden.
func inSight(t *testing.T, r Request) string {
	t.Helper()
	var words []string
	err := filepath.Walk(r.Directories[0], func(path string, info os.FileInfo, err error) error {
		if err != nil || info.IsDir() || strings.Contains(path, "/.muster-") {
			return err
		}
		word := strings.TrimPrefix(path, r.Directories[0]+"/")
		if target, err := os.Readlink(path); err == nil {
			word += ">" + target
		} else if text, _ := os.ReadFile(path); string(text) != "state" {
			word += "=" + string(text)
		}
		words = append(words, word)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(words, " ")
}

func TestADescribedLayoutAloneSaysWhatIsASave(t *testing.T) {
	for _, c := range []struct{ layout, files, want string }{
		{"gen{step},DONE", "gen1/w gen1/DONE= gen2/w gen2.tmp/w checkpoint-3/optimizer.pt last.ckpt gen9>gen1", "gen1:1:COMPLETE gen2:2:PARTIAL"},
		{"gen{step},../gen{step}.ok", "gen01/w gen01.ok= gen02/w", "gen01:1:COMPLETE gen02:2:PARTIAL"},
		{"v{step}*,v{step}.ok", "v1.bin v1.ok v2.bin", "v1.bin:1:COMPLETE v2.bin:2:PARTIAL"},
		{"*/*{step}_2027.dat,", "a/run4_100_2027.dat .b/7_2027.dat 8_2027.dat a/9_2027.dat=", "a/9_2027.dat:9:PARTIAL a/run4_100_2027.dat:100:COMPLETE"},
		{"{step}.pt,", "1.pt=PK\x03\x04cut", "1.pt:1:PARTIAL"},
		{"gen{step},DONE", "gen1/w gen1/DONE gen1/score.json", "gen1:1:UNKNOWN"},
	} {
		r := lab(t, c.layout, c.files)
		var got []string
		for _, f := range scan(t, r) {
			name, verdict := strings.TrimPrefix(f.Path, r.Directories[0]+"/"), strings.TrimPrefix(f.Verdict.String(), "CHECKPOINT_VERDICT_")
			got = append(got, fmt.Sprint(name, ":", f.Step, ":", verdict))
			again, err := Inspect(t.Context(), r, f.Path)
			if err != nil || again[0] != f || f.Format != apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED {
				t.Errorf("%s: the scan found %+v, and a second look %+v, %v", c.layout, f, again, err)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: found %q, want %q", c.layout, got, c.want)
		}
	}
}

func TestEachScanSeesAMarkerComeAndGo(t *testing.T) {
	r := lab(t, "v{step}.bin,v{step}.ok", "v1.bin")
	r.Memory, r.Writing = new(Memory), true
	marker := r.Directories[0] + "/v1.ok"
	for _, isMarked := range []bool{false, true, true, false} {
		if _ = os.Remove(marker); isMarked {
			write(t, marker, "", time.Hour)
		}
		if f := scan(t, r)[0]; (f.Verdict == complete) != isMarked {
			t.Fatalf("marked %t: %+v", isMarked, f)
		}
	}
	write(t, r.Directories[0]+"/v2.bin", "state", time.Second)
	write(t, r.Directories[0]+"/v2.ok", "", 0)
	if f := scan(t, r)[1]; f.Verdict != complete {
		t.Errorf("a save with its marker waits for late ranks: %+v", f)
	}
}

func TestACommitStandsInForTheMarker(t *testing.T) {
	r := lab(t, "gen{step},DONE", "gen1/w")
	declared := r
	declared.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	ledger := ledgerOf(t, r)
	if committed, err := Inspect(t.Context(), declared, ledger[0].Path); err != nil || committed[0].Manifest != ledger[0].ManifestHash {
		t.Fatalf("a commit has another manifest than a scan: %+v, %v", committed, err)
	}
	ledger[0].Verdict = complete
	for origin, isIntact := range map[apiv1.CheckpointOrigin]bool{
		apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN: false, apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED: true,
	} {
		ledger[0].Origin = origin
		if check, err := Verify(t.Context(), r, ledger); err != nil || (check.Path != "") != isIntact {
			t.Errorf("%v: %+v, %v", origin, check, err)
		}
	}
}

func TestRetentionOfDescribedSavesSparesWhatLinksAndPointersName(t *testing.T) {
	r := lab(t, "v{step}_2027,v{step}.ok,HEAD",
		"v1_2027 v1.ok v2_2027 v2.ok v3_2027 v3.ok v4_2027 v4.ok v5_2027 v5.ok v6_2027 HEAD=2 keep>v3_2027")
	ledger := ledgerOf(t, r)
	r.Keep = 1
	if _, isKept := errors.AsType[*KeptError](Remove(t.Context(), r, ledger)); !isKept {
		t.Error("nothing is reported as kept")
	}
	if got, want := inSight(t, r), "HEAD=2 keep>v3_2027 v2.ok v2_2027 v3.ok v3_2027 v5.ok v5_2027 v6_2027"; got != want {
		t.Errorf("left %q, want %q", got, want)
	}
}
