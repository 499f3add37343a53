package joblog

import (
	"cmp"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/watch/trainlog"
)

// memory keeps how far the files were read, for the next agent. If it is lost, that agent begins at their ends.
type memory struct {
	path string
	// began is when this agent began to follow the attempt.
	began time.Time
	// hadProgress stands in for HasNamedFormat in the marks of release 0.10.
	hadProgress bool
	// unclaimed are the marks of an earlier agent whose files have not been added yet.
	unclaimed []mark
	saved     []mark
}

// mark is the stored state of a file. Release 0.10 knows only Path and Offset, and ignores a mark without a Path.
type mark struct {
	Path string `json:",omitempty"`
	// Offset is where the attempt's output begins.
	Offset         int64
	Key            string
	Read           int64
	ReadAt         time.Time
	Good           trainlog.Good
	HasNamedFormat bool
	// HasReported says that the lines before Read may show a failure that was reported, and IsMuted that it goes on.
	HasReported, IsMuted bool `json:",omitempty"`
}

func (m *memory) load() {
	if data, err := os.ReadFile(m.path); err != nil || json.Unmarshal(data, &m.unclaimed) != nil {
		m.unclaimed = nil
	}
}

// restore goes back a little from where an earlier agent stopped, so that the scanner learns the format again.
func (m *memory) restore(f *file) {
	i := slices.IndexFunc(m.unclaimed, func(k mark) bool { return cmp.Or(k.Key, k.Path) == f.key() })
	if i < 0 {
		return
	}
	k := m.unclaimed[i]
	m.unclaimed = slices.Delete(m.unclaimed, i, i+1)
	f.start, f.offset, f.isPlaced, f.replayUntil = k.Offset, k.Offset, true, math.MaxInt64
	f.hasNamedFormat = m.hadProgress
	if k.Key != "" {
		f.replayUntil, f.readAt, f.hasNamedFormat = k.Read, k.ReadAt, k.HasNamedFormat
	}
	if f.found != nil && f.found.keepsContent { // Some of what was passed may be another job's.
		f.offset = k.Read
	}
	if f.hasReported = k.HasReported; f.hasReported {
		f.offset = k.Read
	}
	if k.IsMuted {
		f.scanner.Mute(trainlog.Failure{})
	}
	if f.replayUntil > f.start {
		f.scanner.Resume(k.Good)
	}
}

func (m *memory) save(files []*file) {
	marks := slices.Clone(m.unclaimed)
	for _, f := range files {
		k := mark{Offset: f.start, Key: f.key(), Read: max(f.offset, f.replayUntil), ReadAt: f.readAt, Good: f.scanner.Good()}
		k.HasReported, k.IsMuted = f.hasReported, f.scanner.IsMuted()
		if f.found == nil && !f.IsSpool {
			k.Path, k.HasNamedFormat = f.Path, f.hasNamedFormat
		}
		if f.isPlaced {
			marks = append(marks, k)
		}
	}
	isSame := func(a, b mark) bool { return a.Key == b.Key && a.Read == b.Read && a.IsMuted == b.IsMuted }
	if slices.EqualFunc(marks, m.saved, isSame) {
		return
	}
	m.saved = marks
	data, err := json.Marshal(marks)
	if err != nil || os.MkdirAll(filepath.Dir(m.path), 0o711) != nil {
		return
	}
	// The file is overwritten in one call and padded, because ext4 flushes a file that is truncated or replaced.
	out, err := os.OpenFile(m.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer out.Close()
	if info, err := out.Stat(); err == nil {
		padding := slices.Repeat([]byte{' '}, max(0, int(info.Size())-len(data)))
		_, _ = out.Write(append(data, padding...))
	}
}
