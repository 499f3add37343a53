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
	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// Bounds of what is read and remembered.
const (
	maxProcesses = 256
	maxPaths     = 256
	maxHints     = 64
	maxSpans     = 3600 // at least half an hour, which outlasts the pause between two searches
	// searchDepth reaches outputs/DATE/TIME/lightning_logs/version_0/checkpoints.
	searchDepth = 6
	// saveDepth is how far below its directory a file of a checkpoint may be, as in 10/default/ocdbt.process_0/d/FILE.
	saveDepth = 5
)

// leastUnseen is longer than the pauses between the first samples of an attempt.
const leastUnseen = 300 * time.Millisecond

// span is the time between two samples, with the bytes that were written in it.
type span struct {
	from, to            time.Time
	byPrograms, byTools uint64
	// recounted is what its exited processes had written before. Their parents may have been credited with that again.
	recounted uint64
	// byExited is what programs wrote between their last sample and their exit. It is known from their parents or their step's end.
	byExited uint64
	// isBlind is set if the job may have written more.
	isBlind bool
}

func (s span) overlaps(from, to time.Time) bool { return s.to.After(from) && s.from.Before(to) }

// bytes is the least that the job has written.
func (s span) bytes() uint64 {
	return s.byPrograms + s.byTools - min(s.recounted, s.byPrograms+s.byTools)
}

// writing is a file that a program had open for writing, and when that was last seen.
type writing struct {
	path string
	seen time.Time
}

// stepCount is what the samples have shown of a step.
type stepCount struct {
	// written is the highest sum of its processes' counts, which include those of the children that they have waited for.
	written uint64
	// seen is the time of the last sample with one of its processes, and hadProgram says that they were not all tools.
	seen       time.Time
	hadProgram bool
}

// Watch is what the processes of one attempt have shown. It is safe for concurrent use, with one caller of Sample.
type Watch struct {
	began     time.Time
	nodes     uint64
	processes map[int]process
	// inherited are the variables with which the job's first process has started.
	inherited []string

	mu    sync.Mutex
	spans []span
	// ends has a span for each step that has ended, from its last sample on.
	ends  []span
	steps map[uint32]stepCount
	names map[string]role
	// hints are the paths in variables that the job has set itself, whatever their names.
	hints []string
	// written has the files that programs had open for writing, the latest last.
	written []writing
	// processSeen is the time of the last sample with a process, and programSeen of the last with one that is no tool.
	processSeen, programSeen time.Time
}

// NewWatch begins to watch one of an attempt's nodes.
func NewWatch(nodes int) *Watch {
	now := clustertime.Now()
	return &Watch{
		began: now, processSeen: now, nodes: uint64(max(nodes, 1)),
		spans: []span{{from: now, to: now}}, steps: map[uint32]stepCount{}, names: map[string]role{},
	}
}

// Sample reads the processes of each step. It may block while one of them waits for a file system.
func (w *Watch) Sample(uid uint32, byStep map[uint32][]int) {
	now, host := clustertime.Now(), parseMounts(readText("/proc/self/mountinfo"))
	processes, stepOf := map[int]process{}, map[int]uint32{}
	for step, pids := range byStep {
		for _, pid := range pids {
			stepOf[pid] = step
		}
	}
	pids := slices.Sorted(maps.Keys(stepOf)) // The ranks are older than their data loaders.
	for _, pid := range pids[:min(len(pids), maxProcesses)] {
		procowner.Do(pid, func() {
			if w.inherited == nil {
				w.inherited = readVariables(pid)
			}
			if p, isAlive := readProcess(pid, w.processes[pid], host, w.inherited); isAlive && belongsTo(uid, pid) {
				p.step = stepOf[pid]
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
	hasProgramExited := false
	for pid, p := range w.processes {
		if _, isAlive := processes[pid]; !isAlive {
			hasProgramExited = hasProgramExited || !p.isTool
			s.recounted += p.written
			s.isBlind = s.isBlind || !p.isTool || p.written > 0 // A process takes its last count with it.
		}
	}
	var byParents uint64
	for pid, p := range processes {
		s.isBlind = s.isBlind || p.isUncounted
		w.notePaths(p)
		bytes := p.written - min(p.written, w.processes[pid].written)
		if p.isTool {
			s.byTools += bytes
			if _, wasThere := w.processes[pid]; wasThere {
				byParents += bytes
			}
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
	if hasProgramExited {
		s.byExited = byParents - min(byParents, s.recounted)
	}
	w.spans = append(w.spans[max(0, len(w.spans)+1-maxSpans):], s)
	w.processes = processes
	w.countSteps(now)
}

// notePaths remembers the paths that a process names. w.mu is held.
func (w *Watch) notePaths(p process) {
	for path, r := range p.names {
		if len(w.names) < maxPaths || r > label && len(w.names) < 2*maxPaths {
			w.names[path] = max(w.names[path], r)
		}
	}
	for _, path := range p.hints {
		if len(w.hints) < maxHints && !slices.Contains(w.hints, path) {
			w.hints = append(w.hints, path)
		}
	}
}

// countSteps takes in the processes of a sample by step. w.mu is held.
func (w *Watch) countSteps(now time.Time) {
	counts := map[uint32]stepCount{}
	for _, p := range w.processes {
		sum := counts[p.step]
		counts[p.step] = stepCount{written: sum.written + p.written, seen: now, hadProgram: sum.hadProgram || !p.isTool}
	}
	for step, count := range counts {
		count.written = max(count.written, w.steps[step].written)
		w.steps[step], w.processSeen = count, now
	}
}

// EndStep takes in the total bytes that a step has written. What no sample has shown was written since its last one.
func (w *Watch) EndStep(now time.Time, step uint32, written uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count := w.steps[step]
	delete(w.steps, step)
	from := count.seen
	if !count.hadProgram {
		// A busy agent may miss the whole of a short program. Otherwise the bytes are those of a tool.
		from = w.processSeen
		if isMostlyUnseen := now.Sub(from) > max(from.Sub(w.began), leastUnseen); !isMostlyUnseen {
			return
		}
	}
	if written > count.written {
		w.ends = append(w.ends[max(0, len(w.ends)+1-maxSpans):], span{from: from, to: now, byExited: written - count.written})
	}
}

// sumPrograms returns the bytes that programs have written in the spans that overlap a time. w.mu is held.
func (w *Watch) sumPrograms(from, to time.Time) (bytes uint64) {
	for _, spans := range [][]span{w.spans, w.ends} {
		for _, s := range spans {
			if s.overlaps(from, to) {
				bytes += s.byPrograms + s.byExited
			}
		}
	}
	return bytes
}

// sum returns the spans that overlap a time as one. w.mu is held.
func (w *Watch) sum(from, to time.Time) (all span) {
	for _, s := range w.spans {
		if !s.overlaps(from, to) {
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

// Places returns where the job's saves may be, the likeliest first. startDir is where its script has started.
func (w *Watch) Places(startDir string) (places []store.Place) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if hasWrittenUnseen := len(w.names) == 0 && len(w.ends) > 0; hasWrittenUnseen && !systemPath.MatchString(startDir) {
		places = append(places, store.Place{Path: startDir, Depth: searchDepth})
	}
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
	for _, path := range w.hints { // Most are the directories of software, which must not use up the search.
		places = append(places, store.Place{Path: path})
	}
	return places
}
