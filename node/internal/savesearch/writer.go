package savesearch

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file weighs the checkpoints in a declared directory, below which other jobs may save too.

// timeResolution is by how much a file's time may differ from that of its write calls if one clock tells both.
const timeResolution = 50 * time.Millisecond

// Attest returns what ties a checkpoint to the job's processes. scan has all checkpoints that were found with it, and declared the
// job's directories.
func (w *Watch) Attest(f checkpoint.Found, scan []checkpoint.Found, declared []string) apiv1.WriteEvidence {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f.Last.Before(w.spans[0].from) {
		return apiv1.WriteEvidence_WRITE_EVIDENCE_UNSPECIFIED
	}
	from, to := w.timeOfWriting(f)
	around := w.sum(from.Add(-clockSlack), to.Add(clockSlack))
	hasWrittenEnough := covers(w.withoutChatter(around), w.share(f))
	isSampled := !from.Before(w.spans[0].from) && around.to.After(f.Last)
	hasSeenAll := w.nodes == 1 && !around.isBlind && isSampled
	named := cmp.Or(w.roleOfDirectory(filepath.Dir(f.Path), declared), w.roleOfRun(f, scan, declared))
	switch {
	case w.wasOpenSince(f.Path, from.Add(-2*clockSlack)):
		return apiv1.WriteEvidence_WRITE_EVIDENCE_SEEN
	case hasSeenAll && max(around.bytes(), w.sumPrograms(from, to)) < f.Bytes/unevenness:
		return apiv1.WriteEvidence_WRITE_EVIDENCE_NONE
	case named == output, named != 0 && (hasWrittenEnough || w.nodes == 1):
		return apiv1.WriteEvidence_WRITE_EVIDENCE_SEEN
	case !hasWrittenEnough, w.namesSibling(f, scan, declared):
		return apiv1.WriteEvidence_WRITE_EVIDENCE_UNSPECIFIED
	}
	return w.compareBytes(f, scan)
}

// namesSibling reports whether the processes name another directory with saves beside that of a checkpoint. A job that is told where to
// save is told so for each of its trainings, so matching bytes are then likely to be chance.
func (w *Watch) namesSibling(f checkpoint.Found, scan []checkpoint.Found, declared []string) bool {
	parent, isChecked := filepath.Dir(filepath.Dir(f.Path)), map[string]bool{}
	for _, other := range scan {
		dir := filepath.Dir(other.Path)
		for ; !isChecked[dir] && isWithin(dir, parent); dir = filepath.Dir(dir) {
			if isChecked[dir] = true; filepath.Dir(dir) == parent && w.roleOfDirectory(dir, declared) != 0 {
				return true
			}
		}
	}
	return false
}

// roleOfRun is for a program that makes a directory for each start below the one that it is told. Two jobs may be told the same,
// so that counts only while no other directory there gets saves.
func (w *Watch) roleOfRun(f checkpoint.Found, scan []checkpoint.Found, declared []string) role {
	own := filepath.Dir(f.Path)
	hasSave := func(dir string, isAtTime func(time.Time) bool) bool {
		return slices.ContainsFunc(scan, func(c checkpoint.Found) bool { return filepath.Dir(c.Path) == dir && isAtTime(c.Last) })
	}
	for below := own; below != filepath.Dir(below) && !checkpoint.Holds(below, declared); below = filepath.Dir(below) {
		if w.roleOfDirectory(filepath.Dir(below), declared) == 0 {
			continue
		}
		isInterleaved := func(other checkpoint.Found) bool {
			dir := filepath.Dir(other.Path)
			if dir == own || !isWithin(dir, filepath.Dir(below)) || other.Last.Before(w.began) {
				return false
			}
			return hasSave(own, other.Last.After) && hasSave(own, other.Last.Before) || hasSave(dir, f.Last.After) && hasSave(dir, f.Last.Before)
		}
		if !slices.ContainsFunc(scan, isInterleaved) {
			return label
		}
	}
	return 0
}

// compareBytes holds what the job wrote at the moment of a save against all saves of that moment.
func (w *Watch) compareBytes(f checkpoint.Found, scan []checkpoint.Found) apiv1.WriteEvidence {
	moment := w.sum(w.timeOfWriting(f))
	if !covers(w.withoutChatter(moment), w.share(f)) {
		return apiv1.WriteEvidence_WRITE_EVIDENCE_NEARBY
	}
	needed, from, to := w.share(f), moment.from, moment.to
	for _, other := range scan {
		isLinked := other.Bytes == f.Bytes && other.Last.Equal(f.Last) && filepath.Dir(other.Path) == filepath.Dir(f.Path) // f itself too
		if !isLinked && other.Last.After(moment.from) && !other.Last.After(moment.to) {
			begun, ended := w.timeOfWriting(other)
			needed += w.share(other)
			from = slices.MinFunc([]time.Time{from, begun}, time.Time.Compare)
			to = slices.MaxFunc([]time.Time{to, ended}, time.Time.Compare)
		}
	}
	if !covers(w.withoutChatter(w.sum(from, to)), needed) {
		return apiv1.WriteEvidence_WRITE_EVIDENCE_CONTESTED
	}
	return apiv1.WriteEvidence_WRITE_EVIDENCE_ENOUGH
}

// withoutChatter returns the bytes of a span that may have gone into saves. Tools such as srun and tee write to sockets and logs while they
// start or accompany a program, which would be enough for another job's small save.
func (w *Watch) withoutChatter(s span) uint64 {
	const chatter = 64 << 10
	if isScriptAlone := s.byPrograms == 0 && s.from.After(w.began.Add(clockSlack)); isScriptAlone {
		return s.bytes()
	}
	return max(s.bytes()-min(s.bytes(), chatter), min(s.bytes(), s.byPrograms))
}

// covers allows for padding that a program skips instead of writing it.
func covers(written, needed uint64) bool { return written >= needed-needed/10 }

// share is this node's part of a checkpoint, if the job has saved it. One node writes a single file.
func (w *Watch) share(f checkpoint.Found) uint64 {
	if f.First.Equal(f.Last) {
		return f.Bytes
	}
	return f.Bytes / w.nodes
}

// timeOfWriting returns when a checkpoint's write calls were made. A file's time is that of its last one.
func (w *Watch) timeOfWriting(f checkpoint.Found) (from, to time.Time) {
	from = f.First.Add(-timeResolution - time.Duration(w.share(f)/(slowestBytesPerSecond/1000))*time.Millisecond)
	if keepsOnlySeconds := f.Last.Nanosecond() == 0; keepsOnlySeconds {
		return from, f.Last.Add(time.Second)
	}
	return from, f.Last.Add(timeResolution)
}

// roleOfDirectory returns what a directory with checkpoints is to the job's processes; 0 if they do not name it, or only read it. A
// declared directory tells no jobs apart.
func (w *Watch) roleOfDirectory(dir string, declared []string) (named role) {
	for _, own := range []string{dir, strings.TrimSuffix(dir, "/checkpoints")} {
		if checkpoint.Holds(own, declared) {
			continue
		}
		for name, r := range w.names {
			if r != input && name == own || r == label && filepath.Base(name) == filepath.Base(own) {
				named = max(named, r)
			}
		}
	}
	return named
}
