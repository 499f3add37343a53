package content

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"testing"
)

// The files in testdata were written by PyTorch 2.13 and safetensors 0.6: torch.save in its present and its older format, a distributed checkpoint
// of two shards, and a model.

func read(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func archive(data []byte) error {
	_, err := OpenArchive(bytes.NewReader(data), int64(len(data)))
	return err
}

func shards(data []byte) (map[string]uint64, error) {
	sizes := map[string]uint64{}
	_, err := ReadItems(bytes.NewReader(data), func(name string, size uint64) { sizes[name] = max(sizes[name], size) }, ignoreItem)
	return sizes, err
}

func ignoreItem([]byte, string, uint64, uint64) {}

func TestRealFilesAreWholeAndEveryPieceOfThemIsTorn(t *testing.T) {
	checks := map[string]func([]byte) error{
		"saved.pt":            archive,
		"__0_0.distcp":        archive,
		"tensors.safetensors": func(b []byte) error { return CheckSafetensors(bytes.NewReader(b), int64(len(b))) },
		"metadata":            func(b []byte) error { _, err := shards(b); return err },
	}
	for name, check := range checks {
		data := read(t, name)
		if err := check(data); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		missed := 0
		for n := 1; n < len(data); n++ {
			var why Torn
			if err := check(data[:n]); !errors.As(err, &why) && n > 3 {
				missed++
			}
		}
		// A shard is one archive after another: one that ends exactly between two looks whole, and is told by the length in .metadata.
		if missed > 0 && name != "__0_0.distcp" || missed > 3 {
			t.Errorf("%s: %d of its beginnings pass for the whole", name, missed)
		}
	}
	if err := archive(read(t, "legacy.pt")); !errors.Is(err, ErrUnknown) {
		t.Errorf("the older format: %v, want unknown", err)
	}
}

func TestTheMetadataOfADistributedCheckpointTellsTheLengthOfItsShards(t *testing.T) {
	want := map[string]uint64{}
	for _, name := range []string{"__0_0.distcp", "__0_1.distcp"} {
		want[name] = uint64(len(read(t, name)))
	}
	if got, err := shards(read(t, "metadata")); err != nil || !maps.Equal(got, want) {
		t.Errorf("%v, %v; want %v", got, err, want)
	}
}

func TestAWordOfARecordIsNoShard(t *testing.T) {
	record := "(\x8c\x0drelative_path\x8c\x06offset\x8c\x06offsetK\x00\x8c\x06lengthK\x05u."
	if got, err := shards([]byte(record)); err != nil || len(got) > 0 {
		t.Errorf("%v, %v", got, err)
	}
}

func TestNumbersAreFoundInWhatTorchSaved(t *testing.T) {
	data := read(t, "saved.pt")
	a, err := OpenArchive(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	head, end := a.Structure(4096)
	if n, ok := NumberAfter(head, "global_step"); !ok || n != 123456 {
		t.Errorf("global_step is %d, %v", n, ok)
	}
	if n, ok := NumberAfter(end, "dp_world_size"); !ok || n != 300 {
		t.Errorf("dp_world_size is %d, %v", n, ok)
	}
}

func FuzzParsers(f *testing.F) {
	files, err := os.ReadDir("testdata")
	if err != nil {
		f.Fatal(err)
	}
	for _, e := range files {
		if !e.IsDir() {
			data, err := os.ReadFile("testdata/" + e.Name())
			if err != nil {
				f.Fatal(err)
			}
			f.Add(data)
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r := bytes.NewReader(data)
		if a, err := OpenArchive(r, r.Size()); err == nil {
			a.Structure(64)
		}
		NumberAfter(data, "global_step")
		_ = CheckSafetensors(r, r.Size())
		_, _ = ReadItems(r, func(name string, _ uint64) {
			if !Shard.MatchString(name) {
				t.Fatalf("%q is no shard", name)
			}
		}, ignoreItem)
	})
}
