package worksigns

import (
	"maps"
	"slices"
	"time"
)

const (
	// A process with frameworkBytes of memory may have loaded a framework. One with modelBytes is large beside any other.
	frameworkBytes, modelBytes = 64 << 20, 1 << 30
	// leastTrainingShare of a CPU is used even by a rank that leaves everything to its accelerator.
	leastTrainingShare = 0.0005
	// maxMonitorPause allows for a monitor that prints once a minute.
	maxMonitorPause = 90 * time.Second
	// maxNewsDelay is the time between two looks, plus the time until a node hears of a step or a save.
	maxNewsDelay = 150 * time.Second
	// maxLineage ends a cycle, which reused process ids can form.
	maxLineage = 64
)

// relays pass on what other processes print.
var relays = []string{"tee", "cat", "tail", "grep", "sed", "awk", "gawk", "mawk", "ts"}

type processSet map[processID]bool

// roles is what the processes did while steps came. The zero value has seen no step.
type roles struct {
	// trainers were large and used the CPU.
	trainers processSet
	// command is that of the trainer that has computed most. Other trainers may be servers, such as TensorBoard.
	command     uint32
	commandSeen time.Time
	// writers wrote something. Without trainers, as in a shell script, one of them printed the steps.
	// Each has its ancestors.
	writers map[processID][]processID
	// seen is the last sample.
	seen sample
}

func (s sample) filter(keep func(processID, process) bool) processSet {
	kept := processSet{}
	for id, p := range s.processes {
		if keep(id, p) {
			kept[id] = true
		}
	}
	return kept
}

func (s sample) has(id processID) bool {
	_, exists := s.processes[id]
	return exists
}

func (s sample) countAlive(set processSet) int {
	return len(s.filter(func(id processID, _ process) bool { return set[id] }))
}

// listLineage returns a process and its ancestors, the nearest first.
func (s sample) listLineage(id processID) (lineage []processID) {
	for ; s.has(id) && len(lineage) < maxLineage; id = s.processes[id].parent {
		lineage = append(lineage, id)
	}
	return lineage
}

func (s sample) descendsFrom(id processID, set processSet) bool {
	return slices.ContainsFunc(s.listLineage(id), func(ancestor processID) bool { return set[ancestor] })
}

// findLargest returns the processes that are about as large as the largest.
func (s sample) findLargest() processSet {
	var most uint64
	for _, p := range s.processes {
		most = max(most, p.residentBytes)
	}
	return s.filter(func(_ processID, p process) bool { return p.residentBytes >= min(most/3, modelBytes) })
}

func (s sample) runs(command uint32, among processSet) bool {
	return len(s.filter(func(id processID, p process) bool { return among[id] && p.command == command })) > 0
}

// findBusiestCommand leaves out the trainers' children, because data loaders come and go.
func (s sample) findBusiestCommand(trainers processSet) uint32 {
	var busiest process
	for id := range trainers {
		if p := s.processes[id]; p.cpu > busiest.cpu && !s.descendsFrom(p.parent, trainers) {
			busiest = p
		}
	}
	return busiest.command
}

// learn takes in a sample of the processes that existed at a step.
func (r roles) learn(now sample) roles {
	before, largest := r.seen, now.findLargest()
	next := roles{seen: now, writers: map[processID][]processID{}}
	next.trainers = now.filter(func(id processID, p process) bool {
		isActive := !before.has(id) || interval{before, now}.share(before.processes[id].cpu, p.cpu) >= leastTrainingShare
		return isActive && largest[id] && p.residentBytes >= frameworkBytes
	})
	// Steps that go on long after the busiest trainer's exit are those of the others.
	isOutlived := len(next.trainers) > 0 && now.time.Sub(r.commandSeen) > maxNewsDelay
	hasSuccessor := isOutlived || now.runs(r.command, next.trainers)
	for id := range next.trainers {
		hasSuccessor = hasSuccessor || !r.trainers[id]
	}
	for id, p := range now.processes {
		if p.mainWritten > before.processes[id].mainWritten && !slices.Contains(relays, p.name) {
			next.writers[id] = now.listLineage(p.parent)
			hasSuccessor = hasSuccessor || !before.has(id)
		}
	}
	// A step is heard of late, so the process that made it may have exited since.
	for id := range r.trainers {
		if !hasSuccessor || now.has(id) {
			next.trainers[id] = true
		}
	}
	next.command, next.commandSeen = r.command, r.commandSeen
	if hasSuccessor {
		next.command, next.commandSeen = now.findBusiestCommand(next.trainers), now.time
	}
	isSilent := len(next.writers) == 0
	for id, ancestors := range r.writers {
		if hasJustExited := before.has(id) && !now.has(id); isSilent || hasJustExited {
			next.writers[id] = ancestors
		}
	}
	return next
}

// findTrainers returns the processes that made the steps, including those that have exited; none if that is unknown.
func (r roles) findTrainers(now sample) processSet {
	if len(r.trainers) > 0 {
		hasEnded := !now.runs(r.command, r.trainers) && now.countAlive(r.trainers) < len(r.trainers)
		trainers := maps.Clone(r.trainers)
		maps.DeleteFunc(trainers, func(id processID, _ bool) bool { return hasEnded && now.has(id) })
		return trainers
	}
	// The writer of the steps has fallen silent, while monitors go on. If none has, it may be any of them.
	all, silent := processSet{}, processSet{}
	for id := range r.writers {
		all[id] = true
		if now.time.Sub(now.processes[id].lastWrite) >= maxMonitorPause {
			silent[id] = true
		}
	}
	// A script that prints a line before or after its program has not trained.
	for id, ancestors := range r.writers {
		for _, ancestor := range ancestors {
			if !now.has(id) {
				delete(silent, ancestor)
			}
		}
	}
	if len(silent) > 0 {
		return silent
	}
	return all
}

// findProgram returns the processes that belong to the job's program, as opposed to the monitors and servers beside it.
func (r roles) findProgram(now sample) processSet {
	trainers := r.findTrainers(now)
	if len(trainers) == 0 {
		largest := now.findLargest()
		return now.filter(func(id processID, _ process) bool { return now.descendsFrom(id, largest) })
	}
	hasMovedOn := now.countAlive(trainers) == 0
	return now.filter(func(id processID, _ process) bool {
		// A new process has the role of the known one that started it.
		var origin processID
		lineage := now.listLineage(id)
		if at := slices.IndexFunc(lineage, r.seen.has); at >= 0 {
			origin = lineage[at]
		}
		_, isWriter := r.writers[origin]
		isLarge := now.processes[origin].residentBytes >= frameworkBytes
		isIdleHelper := !isWriter && isLarge && now.descendsFrom(origin, trainers)
		isNextStage := hasMovedOn && (!isWriter || id != origin)
		return trainers[origin] || isIdleHelper || isNextStage
	})
}
