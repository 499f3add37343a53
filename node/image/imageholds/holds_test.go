package imageholds

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAHoldLastsAcrossRestartsUntilItsJobHasEnded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "holds")
	image := Image{UID: 1000, Digest: "sha256:1"}
	before, _ := Load(path)
	for _, job := range []uint32{7, 8, 7} {
		if err := before.Add(job, image); err != nil {
			t.Fatal(err)
		}
	}
	after, err := Load(path)
	if err != nil {
		t.Fatal(err)
	}
	after.Release([]uint32{8})
	if !slices.Equal(after.Jobs(), []uint32{7}) || !slices.Equal(after.Images(), []Image{image}) {
		t.Errorf("jobs %v hold %v; want job 7 with %v", after.Jobs(), after.Images(), image)
	}
}

func TestADamagedFileDoesNotPreventNewHolds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "holds")
	if err := os.WriteFile(path, []byte(`{"7":[`), 0o600); err != nil {
		t.Fatal(err)
	}
	holds, err := Load(path)
	if err == nil {
		t.Error("the damage was not reported")
	}
	if err := holds.Add(9, Image{}); err != nil || len(holds.Images()) != 1 {
		t.Errorf("after Add: %v, %v", holds.Images(), err)
	}
}
