package bench

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// What "checkpoints" looks at: far more than a job keeps, of a file for each of 63 ranks and the one that names them all.
const (
	savedCheckpoints = 1000
	savedShards      = 63
)

// checkpoints measures looks at a directory with many checkpoints as the agent does them while a job runs: the first, one when nothing has
// changed since, and one when a checkpoint came.
func checkpoints(ctx context.Context, r *run) error {
	dir := filepath.Join(r.dir, "saved")
	r.say("writing %d checkpoints of %d files", savedCheckpoints, savedShards+1)
	shard, metadata, err := savedFiles()
	if err != nil {
		return err
	}
	old := time.Now().Add(-time.Hour)
	for step := range savedCheckpoints {
		if err := writeCheckpoint(filepath.Join(dir, fmt.Sprintf("step-%d", step+1)), shard, metadata, old.Add(time.Duration(step)*time.Second)); err != nil {
			return err
		}
	}
	looks := []struct {
		name       string
		target     float64
		took, used []float64 // milliseconds, of time and of CPU
	}{{name: "first_look", target: 5000}, {name: "nothing_new", target: 500}, {name: "one_more", target: 500}}
	for i := range r.Repeat {
		request := store.Request{Directories: []string{dir}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Writing: true, Memory: &store.Memory{}}
		for j := range looks {
			l := &looks[j]
			want := savedCheckpoints + i
			if l.name == "one_more" {
				want++
				if err := writeCheckpoint(filepath.Join(dir, fmt.Sprintf("step-%d", want)), shard, metadata, old.Add(time.Duration(want)*time.Second)); err != nil {
					return err
				}
			}
			before, err := usageOf(os.Getpid())
			if err != nil {
				return err
			}
			begun := time.Now()
			found, err := store.Scan(ctx, request)
			if err != nil {
				return err
			}
			l.took = append(l.took, milliseconds(time.Since(begun)))
			after, err := usageOf(os.Getpid())
			if err != nil {
				return err
			}
			l.used = append(l.used, 1000*(after.cpu+after.children-before.cpu-before.children))
			if n := countComplete(found); n != want {
				return fmt.Errorf("%d checkpoints are complete, want %d", n, want)
			}
		}
	}
	for _, l := range looks {
		r.add(l.name, "ms", l.target, false, l.took)
		r.tell(l.name+"_cpu", "CPU ms", l.used...)
	}
	return nil
}

func countComplete(found []checkpoint.Found) (n int) {
	for _, f := range found {
		if f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			n++
		}
	}
	return n
}

// savedFiles returns a shard as torch.save writes it, an archive, and a .metadata that names all shards: a pickled list of their names.
func savedFiles() (shard, metadata []byte, err error) {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	for _, name := range []string{"archive/data.pkl", "archive/data/0"} {
		w, openErr := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store})
		if openErr != nil {
			return nil, nil, openErr
		}
		if _, err := w.Write(make([]byte, 512)); err != nil {
			return nil, nil, err
		}
	}
	if err := archive.Close(); err != nil {
		return nil, nil, err
	}
	metadata = []byte("\x80\x04](")
	for i := range savedShards {
		name := fmt.Sprintf("__%d_0.distcp", i)
		metadata = append(append(metadata, 0x8c, byte(len(name))), name...)
	}
	return b.Bytes(), append(metadata, "e."...), nil
}

// writeCheckpoint writes one that was saved at a time.
func writeCheckpoint(dir string, shard, metadata []byte, at time.Time) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	write := func(name string, data []byte) error {
		path := filepath.Join(dir, name)
		return errors.Join(os.WriteFile(path, data, 0o644), os.Chtimes(path, at, at))
	}
	for i := range savedShards {
		if err := write(fmt.Sprintf("__%d_0.distcp", i), shard); err != nil {
			return err
		}
	}
	return errors.Join(write(".metadata", metadata), os.Chtimes(dir, at, at))
}
