package standby

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/procstat"
)

const (
	// WatchVerb is the first argument of muster-supervisor as the watchdog; KeeperVerb is that of the keeper.
	WatchVerb, KeeperVerb = "watch", "keeper"
	// ProgramName is the name of the keeper's program in Dir.
	ProgramName = "muster-keeper"
	lockName    = "lock"
	logName     = "log"
	// idleLinger is how long the watchdog stays on an idle node, so that short jobs do not each start one.
	idleLinger = 10 * time.Second
	// maxLog bounds the log of watchdog and keeper, because an outage may last weeks. A longer log is emptied.
	maxLog = 8 << 20
)

// Dir returns the directory of the watchdog and the keeper within an agent's directory.
func Dir(agentDir string) string { return filepath.Join(agentDir, "keeper") }

// watchdog is the state of Watch.
type watchdog struct {
	dir   string
	board *Board
	log   *slog.Logger
	// heartbeat is the last one seen. silent and idle count the watchdog's own ticks instead of elapsed time: when the whole machine
	// stands still, the agent is not away.
	heartbeat    int64
	silent, idle time.Duration
	// keeper is the running keeper, or nil; exited receives its end.
	keeper *exec.Cmd
	exited chan error
}

// Watch is the life of a watchdog in dir, which is a result of Dir. It returns when the node is idle or the directory was removed.
// The caller must be locked to the main thread: the keeper is killed when the calling thread ends.
func Watch(dir string, log *slog.Logger) error {
	board, err := InheritedBoard()
	if err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("open the watchdog's lock: %w", err)
	}
	defer lock.Close()
	// A record lock, because F_GETLK names its holder without taking it.
	if err := unix.FcntlFlock(lock.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return fmt.Errorf("another watchdog has %s: %w", dir, err)
	}
	w := &watchdog{dir: dir, board: board, log: log, exited: make(chan error, 1)}
	board.page.keeperFor.Store(0)
	defer w.stopKeeper()
	for !isRemoved(lock) {
		timing := board.Timing()
		select {
		case err := <-w.exited:
			w.log.Info("the lease keeper has exited", "error", err)
			w.forgetKeeper()
		case <-time.After(timing.Tick()):
			if !w.check(timing) {
				return nil
			}
		}
	}
	return nil
}

// check runs once a tick. It returns false when the watchdog is not needed any more.
func (w *watchdog) check(timing Timing) bool {
	w.silent += timing.Tick()
	if heartbeat := w.board.page.heartbeat.Load(); heartbeat != w.heartbeat {
		w.heartbeat, w.silent = heartbeat, 0
		w.stopKeeper()
	}
	if w.keeper != nil {
		limitLog()
		return true
	}
	if w.board.page.busy.Load() == 0 {
		w.idle += timing.Tick()
		return w.idle < idleLinger && w.silent < timing.Silence
	}
	w.idle = 0
	if w.agentIsAway(timing) {
		w.startKeeper()
	}
	return true
}

func (w *watchdog) agentIsAway(timing Timing) bool {
	if w.silent < timing.Silence {
		return false
	}
	seemsHung := w.silent >= timing.Patience && !w.board.IsOnlyWitness() // A slow agent still answers as a witness.
	return seemsHung || !canRun(int(w.board.page.agentPID.Load()))
}

// canRun reports whether a process exists and is neither stopped nor a zombie.
func canRun(pid int) bool {
	stat, err := procstat.Read(pid)
	return err == nil && !stat.Stopped() && !stat.Exited()
}

func (w *watchdog) startKeeper() {
	limitLog()
	w.log.Warn("the agent is down; starting a lease keeper", "silent_for", w.silent)
	w.board.page.keeperFor.Store(w.heartbeat)
	cmd := w.keeperCommand()
	err := cmd.Start()
	if errors.Is(err, unix.EACCES) { // The directory was remounted noexec under running jobs.
		cmd = w.keeperCommand()
		err = startFromMemory(cmd)
	}
	if err != nil {
		w.log.Error("could not start the lease keeper; retrying", "error", err)
		w.forgetKeeper()
		return
	}
	w.keeper = cmd
	go func() { w.exited <- cmd.Wait() }()
}

func (w *watchdog) keeperCommand() *exec.Cmd {
	cmd := exec.Command(filepath.Join(w.dir, ProgramName), KeeperVerb, "--dir", filepath.Dir(w.dir))
	cmd.Env = []string{searchPath}
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	cmd.ExtraFiles = []*os.File{w.board.file}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// stopKeeper kills the keeper. Like the agent, the keeper may be killed at any moment.
func (w *watchdog) stopKeeper() {
	if w.keeper == nil {
		return
	}
	if err := w.keeper.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		w.log.Error("the lease keeper cannot be killed", "error", err)
	}
	<-w.exited
	w.log.Info("the lease keeper was stopped")
	w.forgetKeeper()
}

// forgetKeeper also delays the next start by a full silence, which bounds the rate at which a failing keeper is restarted.
func (w *watchdog) forgetKeeper() {
	w.keeper, w.silent = nil, 0
	w.board.page.keeperFor.Store(0)
}

func isRemoved(file *os.File) bool {
	var stat unix.Stat_t
	return unix.Fstat(int(file.Fd()), &stat) == nil && stat.Nlink == 0
}

func limitLog() {
	if info, err := os.Stderr.Stat(); err == nil && info.Size() > maxLog {
		_ = os.Stderr.Truncate(0) // tried again at the next tick
	}
}
