package recipients

import (
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A handler does not always mean that a process saves. These programs are known to have theirs for another purpose.
var (
	shells = strings.Fields("sh bash dash ash busybox zsh ksh ksh93 mksh csh tcsh fish")
	// launchers pass a signal on to processes that have had it already, or to whole process groups.
	launchers = strings.Fields("timeout uv tini dumb-init mpirun mpiexec orterun orted prterun prte prted")
	// tools abandon their work, which a script or the save may depend on.
	tools = strings.Fields("rsync rclone s5cmd scp ssh git make dd sort gzip pigz bzip2 xz wandb-core nvidia-smi")
	// commands are Muster's own. Like all Go programs they catch every signal.
	commands = strings.Fields("muster muster-slurm muster-srun muster-container muster-pmix srun")
)

// maxWorkerThreads is how many threads a plain worker has: its own, and those that feed its queues. A rank has more for
// its communication library.
const maxWorkerThreads = 3

func (p *Process) isShell() bool   { return slices.Contains(shells, p.executable) }
func (p *Process) isCommand() bool { return slices.Contains(commands, p.executable) }
func (p *Process) isSrun() bool    { return p.Name == "srun" || p.executable == "muster-srun" }

// isUtility reports whether the process saves nothing, whatever signals it handles.
func (p *Process) isUtility() bool {
	isLauncher := p.IsTorchrun() || p.isDeepSpeedLauncher || slices.Contains(launchers, p.executable)
	return isLauncher || p.isCommand() || slices.Contains(tools, p.executable)
}

// IsTorchrun reports whether the process has started ranks by PyTorch's elastic agent, as `accelerate launch` does too.
func (p *Process) IsTorchrun() bool {
	isRank := func(child *Process) bool { return child.elasticRun != "" && child.elasticRun != p.elasticRun }
	return !p.isShell() && slices.ContainsFunc(p.children, isRank)
}

// handles reports whether the process has a handler for a signal, or sleeps in sigwait, which shows none.
func (p *Process) handles(sig unix.Signal) bool {
	return p.caught.has(sig) || strings.Contains(p.waitsIn, "sigtimedwait")
}

// isDataLoader recognises a worker of PyTorch's DataLoader, which catches SIGTERM only to die of it. Old releases do not
// name their workers; these catch three kinds of crash, where a general crash handler catches SIGABRT as well.
func (p *Process) isDataLoader() bool {
	hasLoadersHandlers := p.caught.has(unix.SIGTERM, unix.SIGBUS, unix.SIGSEGV, unix.SIGFPE) && !p.caught.has(unix.SIGABRT)
	return p.Name == "pt_data_worker" || p.isCopy && hasLoadersHandlers
}

// isWorkerOf reports whether the process has merely inherited the handlers of a program above it, which may be nil.
// If the program does nothing but wait for its children, then they do the work.
func (p *Process) isWorkerOf(program *Process) bool {
	if program == nil || !p.isCopy || program.waitsIn == "do_wait" {
		return false
	}
	return p.ThreadCount <= maxWorkerThreads && !p.contains((*Process).isDataLoader)
}

// hasExitTrap recognises a shell that catches all fatal signals, only to run its trap on EXIT before it dies.
func (p *Process) hasExitTrap() bool { return p.isShell() && p.caught.has(unix.SIGVTALRM, unix.SIGSYS) }

// isInBackgroundOf reports whether a shell has started the process with "&", which makes it ignore SIGINT.
func (p *Process) isInBackgroundOf(shell *Process) bool {
	return p.ignored.has(unix.SIGINT) && !shell.ignored.has(unix.SIGINT)
}

// isFilterOf reports whether a shell has connected the process to a pipe. It then ends with its input, like tee.
func (p *Process) isFilterOf(shell *Process) bool {
	return strings.HasPrefix(p.input, "pipe:") && p.input != shell.input
}

// traps reports whether the process is a shell with a trap for a signal.
func (p *Process) traps(sig unix.Signal) bool {
	return p.isShell() && p.handles(sig) && !p.hasExitTrap()
}
