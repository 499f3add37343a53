package standby

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

const (
	searchPath = "PATH=/usr/local/bin:/usr/bin:/bin"
	// handoverTimeout bounds the wait for the watchdog to stop the keeper, beyond two of its ticks; handoverPoll is the pause between looks.
	handoverTimeout = 2 * time.Second
	handoverPoll    = 5 * time.Millisecond
	// restartPause is the pause before a watchdog that did not come up is started again. An older supervisor has no watchdog.
	restartPause = 5 * time.Second
	// slowStartLimit is how much longer a watchdog may take to come up while its process runs.
	// On an overloaded node, a second watchdog would only slow the first.
	slowStartLimit = 2 * time.Minute
	// provenAfter is how long an agent must have worked before its program replaces the keeper's on a busy node.
	provenAfter = 10 * time.Minute
)

// Link is the agent's side of the watchdog. One goroutine uses it; the Board is safe for all.
type Link struct {
	*Board
	// Inherited is set if the board comes from a running watchdog, and so knows the leases of earlier agents and keepers.
	Inherited bool

	dir, supervisor string
	program         *Program
	log             *slog.Logger
	installed       bool
	unit            *cgroup.Unit
	// watchdog is the process that has this board, or 0; notBefore is when another may be started.
	watchdog  int
	notBefore time.Time
}

// Connect takes the node over from its keeper, if one runs. The caller holds the lock of the agent's directory. supervisor is the path
// of muster-supervisor.
func Connect(agentDir, supervisor string, program *Program, log *slog.Logger) (*Link, error) {
	l := &Link{dir: Dir(agentDir), supervisor: supervisor, program: program, log: log}
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the lease keeper's directory: %w", err)
	}
	l.inheritBoard()
	if l.Inherited {
		l.yieldAfterCrash()
	} else {
		var err error
		if l.Board, err = newBoard(); err != nil {
			return nil, err
		}
		l.install()
	}
	now := run.BootNow()
	l.page.agentPID.Store(int64(os.Getpid()))
	l.page.agentSince.Store(now)
	l.page.heartbeat.Store(now)
	l.awaitKeeperExit()
	return l, nil
}

// KeepIn moves the running watchdog and every later one into a systemd unit. The keepers that they start are then in it too.
func (l *Link) KeepIn(unit *cgroup.Unit) {
	l.unit = unit
	l.moveWatchdogToUnit()
}

func (l *Link) moveWatchdogToUnit() {
	if l.watchdog == 0 {
		return
	}
	if err := l.unit.Add(l.watchdog); err != nil {
		l.log.Error("the watchdog stays in the agent's systemd unit", "pid", l.watchdog, "err", err)
	}
}

func (l *Link) inheritBoard() {
	pid := lockHolder(l.dir)
	if pid == 0 {
		return
	}
	board, err := boardOf(pid)
	if err != nil {
		l.log.Warn("the running watchdog cannot be taken over and is replaced", "err", err)
		l.killWatchdog(pid)
		return
	}
	l.Board, l.watchdog, l.Inherited = board, pid, true
}

// yieldAfterCrash leaves the node to the keeper for a while if the previous agent died too young to renew the lease. Otherwise an agent
// in a fast crash loop would stop every keeper before that has renewed it.
func (l *Link) yieldAfterCrash() {
	silence := l.Timing().Silence
	lived := time.Duration(l.page.heartbeat.Load() - l.page.agentSince.Load())
	sameProcess := l.page.agentPID.Load() == int64(os.Getpid())
	if lived >= 2*silence || sameProcess || l.page.busy.Load() == 0 || l.IsOnlyWitness() {
		return
	}
	wait := 2*silence + time.Second // the watchdog's silence, then the keeper's start and first Sync
	l.log.Warn("the previous agent ended right after its start; the lease keeper renews the lease first", "wait", wait)
	time.Sleep(wait)
}

func (l *Link) awaitKeeperExit() {
	limit := time.Now().Add(2*l.Timing().Tick() + handoverTimeout)
	for l.page.keeperFor.Load() != 0 {
		holder := lockHolder(l.dir)
		if holder == 0 {
			break // a keeper ends with its watchdog
		}
		if time.Now().After(limit) {
			l.log.Warn("the watchdog does not stop the lease keeper; both are killed")
			l.killWatchdog(holder)
			break
		}
		time.Sleep(handoverPoll)
		l.page.heartbeat.Store(run.BootNow())
	}
}

// Heartbeat tells the watchdog that the agent works, and starts a watchdog if the node is busy and has none. It returns whether the next
// heartbeat is due after timing.Tick; otherwise none is needed until the node has work.
func (l *Link) Heartbeat(busy bool, timing Timing) bool {
	l.page.silence.Store(int64(timing.Silence))
	l.page.patience.Store(int64(timing.Patience))
	l.page.heartbeat.Store(run.BootNow())
	isOnlyWitness := !busy && l.HasWitnessDuty()
	l.page.onlyWitness.Store(isOnlyWitness)
	busy = busy || isOnlyWitness
	if busy {
		l.page.busy.Store(1)
	} else {
		l.Retire()
	}
	holder := lockHolder(l.dir)
	switch {
	case holder == 0 && busy:
		l.startWatchdog()
	case holder == 0:
		return false
	case holder != l.watchdog: // An earlier agent started it just before it died. It watches another board.
		l.killWatchdog(holder)
		l.notBefore = time.Time{}
	default:
		l.notBefore = time.Time{}
		if !l.installed && time.Duration(run.BootNow()-l.page.agentSince.Load()) >= provenAfter {
			l.install()
		}
	}
	return true
}

// install makes this program the keeper's. After a failure an older copy may still be there.
func (l *Link) install() {
	l.installed = true
	if err := l.program.install(filepath.Join(l.dir, ProgramName)); err != nil {
		l.log.Error("the lease keeper cannot be installed; jobs that self-fence may not survive an outage of this agent", "err", err)
	}
}

func (l *Link) startWatchdog() {
	if time.Now().Before(l.notBefore) || l.watchdogIsStarting() {
		return
	}
	if !l.notBefore.IsZero() {
		l.log.Error("the watchdog did not come up and is started again; is muster-supervisor older than this agent?",
			"program", l.supervisor, "log", filepath.Join(l.dir, logName))
	}
	l.notBefore = time.Now().Add(restartPause)
	if _, err := os.Stat(filepath.Join(l.dir, ProgramName)); err != nil {
		l.install() // the disk may have been full
	}
	if err := l.spawnWatchdog(); err != nil {
		l.log.Error("the watchdog cannot be started; jobs that self-fence would not survive an outage of this agent", "err", err)
	}
}

// watchdogIsStarting keeps an overloaded node from piling up watchdogs, of which Heartbeat would kill each that comes up but the last.
func (l *Link) watchdogIsStarting() bool {
	return time.Since(l.notBefore) < slowStartLimit && canRun(l.watchdog)
}

func (l *Link) spawnWatchdog() error {
	cmd := exec.Command(l.supervisor, WatchVerb, l.dir)
	cmd.Dir = "/"
	cmd.Env = []string{searchPath, "GOMAXPROCS=1"}
	cmd.ExtraFiles = []*os.File{l.file}
	// A full disk costs the log only.
	if log, err := os.OpenFile(filepath.Join(l.dir, logName), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		defer log.Close()
		cmd.Stderr = log
	}
	if err := run.StartDetached(cmd); err != nil {
		return err
	}
	l.watchdog = cmd.Process.Pid
	l.moveWatchdogToUnit()
	return nil
}

func (l *Link) killWatchdog(pid int) {
	if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
		l.log.Error("a watchdog cannot be killed", "pid", pid, "err", err)
	}
}

// Close leaves the watchdog running.
func (l *Link) Close() error { return l.file.Close() }

// lockHolder returns the process id of the watchdog of a directory, or 0.
func lockHolder(dir string) int {
	file, err := os.Open(filepath.Join(dir, lockName))
	if err != nil {
		return 0
	}
	defer file.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock) != nil || lock.Type == unix.F_UNLCK {
		return 0
	}
	return max(0, int(lock.Pid))
}

// ForeignAgentListens reports whether the socket belongs to an agent that does not know this board, such as one of an older release.
// The keeper must then leave the node to that agent.
func (b *Board) ForeignAgentListens(socket string) bool {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: socket}) != nil {
		return false
	}
	owner, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return false
	}
	return int(owner.Pid) != os.Getpid() && int64(owner.Pid) != b.page.agentPID.Load()
}
