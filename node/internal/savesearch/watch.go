package savesearch

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/ops/clustertime"
)

// Bounds of what is read and remembered.
const (
	maxProcesses = 256
	maxPaths     = 256
	maxSpans     = 3600 // at least half an hour, which outlasts the pause between two searches
	// searchDepth reaches outputs/DATE/TIME/lightning_logs/version_0/checkpoints.
	searchDepth = 6
	// saveDepth is how far below its directory a file of a checkpoint may be, as in 10/default/ocdbt.process_0/d/FILE.
	saveDepth = 5
)

// span is the time between two samples, with the bytes that were written in it.
type span struct {
	from, to            time.Time
	byPrograms, byTools uint64
	// recounted is what its exited processes had written before. Their parents may have been credited with that again.
	recounted uint64
	// isBlind is set if the job may have written more.
	isBlind bool
}

// bytes is the least that the job has written.
func (s span) bytes() uint64 {
	return s.byPrograms + s.byTools - min(s.recounted, s.byPrograms+s.byTools)
}

// writing is a file that a program had open for writing, and when that was last seen.
type writing struct {
	path string
	seen time.Time
}

// Watch is what the processes of one attempt have shown. It is safe for concurrent use, with one caller of Sample.
type Watch struct {
	began     time.Time
	nodes     uint64
	processes map[int]process

	mu    sync.Mutex
	spans []span
	names map[string]role
	// written has the files that programs had open for writing, the latest last.
	written []writing
	// programSeen is the time of the last sample with a process that is no tool.
	programSeen time.Time
}

// NewWatch begins to watch one of an attempt's nodes.
func NewWatch(nodes int) *Watch {
	now := clustertime.Now()
	return &Watch{began: now, nodes: uint64(max(nodes, 1)), names: map[string]role{}, spans: []span{{from: now, to: now}}}
}

// Sample reads the processes. It may block while one of them waits for a file system.
func (w *Watch) Sample(uid uint32, pids []int) {
	now, host := clustertime.Now(), parseMounts(readText("/proc/self/mountinfo"))
	processes := map[int]process{}
	slices.Sort(pids) // The ranks are older than their data loaders.
	for _, pid := range pids[:min(len(pids), maxProcesses)] {
		procowner.Do(pid, func() {
			if p, isAlive := readProcess(pid, w.processes[pid], host); isAlive && belongsTo(uid, pid) {
				processes[pid] = p
			}
		})
	}
	w.record(now, processes, len(processes) < len(pids))
}

// record takes in a sample. isPartial says that some processes were not read.
func (w *Watch) record(now time.Time, processes map[int]process, isPartial bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := span{from: w.spans[len(w.spans)-1].to, to: now, isBlind: isPartial}
	for pid, p := range w.processes {
		if _, isAlive := processes[pid]; !isAlive {
			s.recounted += p.written
			s.isBlind = s.isBlind || !p.isTool || p.written > 0 // A process takes its last count with it.
		}
	}
	for pid, p := range processes {
		s.isBlind = s.isBlind || p.isUncounted
		for path, r := range p.names {
			if len(w.names) < maxPaths || r > label && len(w.names) < 2*maxPaths {
				w.names[path] = max(w.names[path], r)
			}
		}
		bytes := p.written - min(p.written, w.processes[pid].written)
		if p.isTool {
			s.byTools += bytes
			continue
		}
		s.byPrograms += bytes
		w.programSeen = now
		for _, path := range p.writing {
			if at := slices.IndexFunc(w.written, func(old writing) bool { return old.path == path }); at >= 0 {
				w.written[at].seen = now
			} else {
				w.written = append(w.written[max(0, len(w.written)+1-maxPaths):], writing{path, now})
			}
		}
	}
	w.spans = append(w.spans[max(0, len(w.spans)+1-maxSpans):], s)
	w.processes = processes
}

// sum returns the spans that overlap a time as one. w.mu is held.
func (w *Watch) sum(from, to time.Time) (all span) {
	for _, s := range w.spans {
		if !s.to.After(from) || !s.from.Before(to) {
			continue
		}
		if all.from.IsZero() {
			all.from = s.from
		}
		all.to, all.isBlind = s.to, all.isBlind || s.isBlind
		all.byPrograms, all.byTools = all.byPrograms+s.byPrograms, all.byTools+s.byTools
		all.recounted += min(s.recounted, s.byPrograms+s.byTools)
	}
	return all
}

// wasOpenSince reports whether a program has had a file of a checkpoint open for writing since a time. w.mu is held.
func (w *Watch) wasOpenSince(path string, since time.Time) bool {
	return slices.ContainsFunc(w.written, func(file writing) bool {
		return file.seen.After(since) && isWithin(temporary.ReplaceAllString(file.path, ""), path)
	})
}

// Places returns where the job's saves may be, the likeliest first.
func (w *Watch) Places() (places []store.Place) {
	w.mu.Lock()
	defer w.mu.Unlock()
	byRole := func(a, b string) int { return cmp.Or(cmp.Compare(w.names[b], w.names[a]), cmp.Compare(a, b)) }
	for _, path := range slices.SortedFunc(maps.Keys(w.names), byRole) {
		if w.names[path] != input && w.names[path] != label {
			places = append(places, store.Place{Path: path, Depth: searchDepth})
		}
		if w.names[path] == output { // It may be the checkpoint itself.
			places = append(places, store.Place{Path: filepath.Dir(path)})
		}
	}
	for _, file := range slices.Backward(w.written) {
		path, depth := file.path, 1 // Saves are often in a directory beside a log.
		for range saveDepth {
			// A directory such as /home has the mount points of other users.
			if path = filepath.Dir(path); filepath.Dir(path) == "/" && depth == 0 {
				break
			}
			places, depth = append(places, store.Place{Path: path, Depth: depth}), 0
		}
	}
	return places
}
