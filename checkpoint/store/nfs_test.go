package store

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Here another node's writes appear only when they are asked for. e2e/deployment/guests does the same with a real NFS client.
func TestScanAndVerifyLookPastAnNFSClientsCache(t *testing.T) {
	header := fmt.Sprintf("\x60\x00\x00\x00\x00\x00\x00\x00%-96s", `{"optimizer.step":{"dtype":"U8","shape":[4],"data_offsets":[0,4]}}`)
	realRevalidate, realIsNFS := revalidate, isNFS
	t.Cleanup(func() { revalidate, isNFS = realRevalidate, realIsNFS })
	isNFS = func(string) bool { return true }
	hideCheckpoint := func() (file string) {
		home := t.TempDir()
		file = filepath.Join(home, "run", "step-1.safetensors")
		revalidate = func(path string) { // A failed write fails the checks below.
			if path == home && os.Mkdir(filepath.Dir(file), 0o755) == nil {
				_ = os.WriteFile(file, []byte(header), 0o644)
			} else if path == file {
				_ = os.WriteFile(file, []byte(header+"1234"), 0o644)
			}
		}
		return file
	}
	const complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE

	scan := order{Verb: verbScan, Path: filepath.Dir(hideCheckpoint())}
	if got := scan.carryOut(); len(got.Found) != 1 || got.Found[0].Verdict != complete {
		t.Errorf("the scan found %+v", got)
	}
	file := hideCheckpoint()
	verify := order{Verb: verbVerify, Entries: []entered{{Path: file, Verdict: complete}}}
	if got := verify.carryOut(); got.Check == nil || got.Check.Path != file {
		t.Errorf("the verification found %+v (%s)", got.Check, got.Error)
	}
}
