package imageholds

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// maxAsked bounds the jobs that one Sync asks about, as the controllers do.
const maxAsked = 1000

// Image is one user's copy of an image.
type Image struct {
	UID    uint32 `json:"uid"`
	Digest string `json:"digest"`
}

// Holds is safe for concurrent use. Only Add waits for the disk.
type Holds struct {
	path string
	// saving orders the writes of the file. It is taken before mu.
	saving sync.Mutex
	mu     sync.Mutex
	// byJob has lists that are replaced, never changed.
	byJob map[uint32][]Image
}

// Load reads the holds in a file, which need not exist. If it is damaged, Load returns an error together with usable, empty Holds.
func Load(path string) (*Holds, error) {
	h := &Holds{path: path, byJob: map[uint32][]Image{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return h, nil
	}
	var stored map[uint32][]Image
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil {
		return h, fmt.Errorf("read %s: %w", path, err)
	}
	maps.Copy(h.byJob, stored)
	return h, nil
}

// Add holds an image for a job. After an error the hold lasts only as long as this process.
func (h *Holds) Add(job uint32, image Image) error {
	h.saving.Lock()
	defer h.saving.Unlock()
	h.mu.Lock()
	if slices.Contains(h.byJob[job], image) {
		h.mu.Unlock()
		return nil
	}
	h.byJob[job] = append(slices.Clip(h.byJob[job]), image)
	snapshot := maps.Clone(h.byJob)
	h.mu.Unlock()
	data, err := json.Marshal(snapshot)
	if err != nil {
		return err
	}
	return atomicfile.Write(h.path, data, 0o600)
}

// Release drops the holds of jobs that have ended. The file keeps them until the next Add; a later agent asks about them again.
func (h *Holds) Release(jobs []uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, job := range jobs {
		delete(h.byJob, job)
	}
}

// Jobs returns jobs that hold images. Of very many it returns a different selection each time.
func (h *Holds) Jobs() []uint32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	var jobs []uint32
	for job := range h.byJob {
		if len(jobs) == maxAsked {
			break
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// Images returns the held images, once for each job.
func (h *Holds) Images() []Image {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(h.byJob))...)
}
