package recipients

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Choice divides the processes of a task for one signal. It is empty if no program handles the signal.
type Choice struct {
	// Programs handle the signal, and may save.
	Programs []*Process
	// Others get the signal too, unless it is meant for programs only.
	Others []*Process
	// Spared are needed by the programs.
	Spared []*Process
}

// ForTask chooses among the trees of a task: that of its first process, and those of its orphans.
func ForTask(trees []*Process, sig unix.Signal) Choice {
	var c Choice
	for _, root := range trees {
		c.findPrograms(root, nil, sig)
	}
	if len(c.Programs) == 0 {
		for _, root := range trees {
			c.findTraps(root, sig)
		}
	}
	if len(c.Programs) == 0 {
		return c
	}
	for _, root := range trees {
		c.divideRest(root, sig, position{isBelowShellsOnly: true})
	}
	return c
}

// ForScript chooses the programs that a batch script runs without srun. While an srun runs, they are probably servers for
// its tasks, so they count only if they evidently train.
func ForScript(trees []*Process, sig unix.Signal) Choice {
	c := ForTask(trees, sig)
	runsStep := slices.ContainsFunc(trees, func(root *Process) bool { return root.contains((*Process).isSrun) })
	c.Programs = slices.DeleteFunc(c.Programs, func(p *Process) bool {
		trains := p.elasticRun != "" || p.contains((*Process).isDataLoader)
		return p.isShell() || runsStep && !trains
	})
	if len(c.Programs) == 0 {
		return Choice{}
	}
	return c
}

// HasOnlyShells reports whether all programs are shell scripts. That holds for an empty choice too.
func (c *Choice) HasOnlyShells() bool {
	return !slices.ContainsFunc(c.Programs, func(p *Process) bool { return !p.isShell() })
}

// findPrograms adds the programs in a tree that are no shells. above is the nearest program above the tree, or nil.
func (c *Choice) findPrograms(p, above *Process, sig unix.Signal) {
	if p.isDataLoader() || p.isWorkerOf(above) && p.handles(sig) && !p.isShell() {
		return
	}
	if p.handles(sig) && !p.isShell() && !p.isUtility() {
		c.Programs, above = append(c.Programs, p), p
	}
	for _, child := range p.children {
		c.findPrograms(child, above, sig)
	}
}

// findTraps adds the shells in a tree that have a trap for the signal.
func (c *Choice) findTraps(p *Process, sig unix.Signal) {
	if p.traps(sig) {
		c.Programs = append(c.Programs, p)
	}
	for _, child := range p.children {
		c.findTraps(child, sig)
	}
}

// position says what is above a process.
type position struct {
	isBelowShellsOnly bool
	// delaysTrap: it runs in the foreground of a shell with a trap, which runs only when the process has ended.
	delaysTrap bool
}

// divideRest puts each process of a tree that is no program into Others or Spared.
func (c *Choice) divideRest(p *Process, sig unix.Signal, at position) {
	isProgram := func(other *Process) bool { return slices.Contains(c.Programs, other) }
	isWrapper := p.contains(isProgram)
	// A script that outlived SIGTERM would start its next command as if the program had finished its work.
	mustStop := sig == unix.SIGTERM && p.isShell() && at.isBelowShellsOnly && isWrapper
	switch {
	case isProgram(p):
	case mustStop, p.isShell() && p.handles(sig), p.isSrun(), at.delaysTrap && !isWrapper:
		c.Others = append(c.Others, p)
	default:
		c.Spared = append(c.Spared, p)
	}
	wrapsProgram := slices.ContainsFunc(p.children, func(child *Process) bool {
		return child.contains(isProgram) && !child.isInBackgroundOf(p)
	})
	isTrapWaiting := (at.delaysTrap || p.traps(sig)) && !wrapsProgram
	for _, child := range p.children {
		c.divideRest(child, sig, position{
			isBelowShellsOnly: at.isBelowShellsOnly && p.isShell(),
			delaysTrap:        isTrapWaiting && !child.isInBackgroundOf(p) && !child.isFilterOf(p),
		})
	}
}

// Recipients returns the ids of the programs, with or without the others. Parents come first, so that a shell has the
// signal before it sees its child end.
func (c *Choice) Recipients(withOthers bool) (pids []int) {
	chosen := slices.Clone(c.Programs)
	if withOthers {
		chosen = append(chosen, c.Others...)
	}
	slices.SortFunc(chosen, func(a, b *Process) int { return a.depth - b.depth })
	for _, p := range chosen {
		pids = append(pids, p.PID)
	}
	return pids
}
