package savesearch

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
)

func TestANeighborsSaveIsNotTakenForOneThatWasUploaded(t *testing.T) {
	for made, want := range map[string]string{"deep": "UNSPECIFIED", "deep/logs": "ENOUGH", "other": "ENOUGH"} {
		declared := []string{t.TempDir()}
		if err := os.MkdirAll(filepath.Join(declared[0], made), 0o755); err != nil {
			t.Fatal(err)
		}
		w := NewWatch(1)
		at := w.began.Add(time.Minute)
		trainer := process{names: findNames("/w", []string{"--name", "deep"}, nil)}
		w.record(at.Add(-time.Second), map[int]process{1: trainer}, false)
		trainer.written = 8000
		w.record(at.Add(time.Second), map[int]process{1: trainer}, false)
		scan := []checkpoint.Found{{Path: declared[0] + "/wide/step10.pt", Bytes: 8000, First: at, Last: at}}
		scan = append(scan, w.ListVacant(scan, declared)...)
		if got := w.Attest(scan[0], scan, declared).String(); got != "WRITE_EVIDENCE_"+want {
			t.Errorf("beside the directory %s the evidence is %s, want %s", made, got, want)
		}
	}
}
