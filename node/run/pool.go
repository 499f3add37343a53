package run

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/sysmon"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"golang.org/x/sys/unix"
)

const (
	// IdlePrefix begins the only argument of a supervisor that waits for its step's directory. The argument is idleArgument
	// bytes long: the supervisor writes the directory over it, so that it is known by its command line like any other.
	IdlePrefix   = "idle-"
	idleArgument = 1024
	// IdleFD is the socket at which an idle supervisor waits.
	IdleFD = 3
	// refillAfter is how long after the last launch missing supervisors are started: not while a step is being launched.
	refillAfter = 100 * time.Millisecond
	// longestTurn is after how long a supervisor is taken to wait for something other than a CPU. A hung launch must not block others.
	longestTurn = 250 * time.Millisecond
	// minTurns lets small machines overlap the waits of a few launches for the disk.
	// More launches at once are no faster, and put the agent's lease at risk.
	minTurns = 4
)

// Pool has supervisors that were started ahead: what a process needs to begin is behind them, and a step gets one at once.
// An idle supervisor waits at a socket for the directory of its step. Until it has one it belongs to the pool and ends with it,
// also when the agent is killed; from then on it is like any other. Reclaim takes a supervisor back after its step.
//
// A pool whose program was replaced gives out no supervisor of the old one. It is safe for concurrent use.
type Pool struct {
	program string
	size    int
	log     *slog.Logger
	turns   chan struct{}
	unit    *cgroup.Unit

	mu     sync.Mutex
	idle   []*spare
	refill *time.Timer
	closed bool
}

// spare is an idle supervisor.
type spare struct {
	cmd    *exec.Cmd
	socket *os.File // this side's end
	origin os.FileInfo
	// expiry ends a reclaimed supervisor that the pool does not need; nil before its first step.
	expiry *time.Timer
}

// NewPool returns a pool that holds up to size supervisors of the program, an absolute path. It is empty until Fill; with
// size 0 every launch starts a process. Close ends what is idle.
func NewPool(program string, size int, log *slog.Logger) *Pool {
	return &Pool{program: program, size: size, log: log, turns: make(chan struct{}, max(minTurns, runtime.NumCPU()/2))}
}

// KeepIn makes the pool move its supervisors into a systemd unit, before they start any task. Call it before Fill and Launch.
func (p *Pool) KeepIn(unit *cgroup.Unit) { p.unit = unit }

// moveToUnit only logs a failure: the supervisor works in the agent's unit too.
func (p *Pool) moveToUnit(pid int) {
	if err := p.unit.Add(pid); err != nil {
		p.log.Error("a supervisor stays in the agent's systemd unit", "pid", pid, "err", err)
	}
}

// Turn waits until one more supervisor may be given work, and returns what to call, once or more often, when that is done. Hundreds at a time would be no
// faster, and leave the agent no processor to keep its lease. A turn ends by itself after a moment; nothing is waited for after the end of ctx.
func (p *Pool) Turn(ctx context.Context) (done func()) {
	select {
	case p.turns <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	end := sync.OnceFunc(func() { <-p.turns })
	timer := time.AfterFunc(longestTurn, end)
	return func() { timer.Stop(); end() }
}

// Fill starts the supervisors that are missing. One that cannot be started is told in the log and not tried again before the
// next launch, which starts a process of its own.
func (p *Pool) Fill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.closed && len(p.idle) < p.size {
		s, err := p.start(nil)
		if err != nil {
			p.log.Warn("could not pre-start a supervisor; the next step will start its own", "program", p.program, "err", err)
			return
		}
		p.idle = append(p.idle, s)
	}
}

// Close ends the idle supervisors. Launch works afterwards, without them.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.refill != nil {
		p.refill.Stop()
	}
	for _, s := range p.idle {
		s.release()
	}
	p.idle = nil
}

// release lets an idle supervisor end: nobody will send it a directory.
func (s *spare) release() { _ = s.socket.Close() }

// start starts one idle supervisor. log, if not nil, gets what the process writes before it has a step.
func (p *Pool) start(log *os.File) (*spare, error) {
	origin, err := os.Stat(p.program)
	if err != nil {
		return nil, fmt.Errorf("checking the supervisor binary: %w", err)
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("making the socket of an idle supervisor: %w", err)
	}
	_ = unix.SetNonblock(ends[0], true) // Reclaim waits in the poller. The call fails only for an invalid descriptor.
	ours, theirs := os.NewFile(uintptr(ends[0]), "supervisor"), os.NewFile(uintptr(ends[1]), "agent")
	defer theirs.Close()
	cmd := command(p.program, IdlePrefix+strings.Repeat("-", idleArgument-len(IdlePrefix)))
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{theirs}
	if log != nil {
		cmd.Stdout, cmd.Stderr = log, log
	}
	if err := launch(cmd); err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	p.moveToUnit(cmd.Process.Pid)
	return &spare{cmd: cmd, socket: ours, origin: origin}, nil
}

// take returns an idle supervisor of the program as it is now, nil if there is none, and arranges that its place is filled.
func (p *Pool) take() *spare {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.size == 0 {
		return nil
	}
	if p.refill == nil {
		p.refill = time.AfterFunc(refillAfter, p.Fill)
	} else {
		p.refill.Reset(refillAfter)
	}
	now, err := os.Stat(p.program)
	for len(p.idle) > 0 {
		last := len(p.idle) - 1 // The most recently used one has warm caches, and the surplus can expire.
		s := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		if s.expiry != nil {
			s.expiry.Stop()
		}
		if err == nil && os.SameFile(now, s.origin) && now.ModTime().Equal(s.origin.ModTime()) && now.Size() == s.origin.Size() {
			return s
		}
		s.release()
	}
	return nil
}

// Launch is as the function Launch, with a supervisor that was started ahead if there is one. It takes a turn until that has prepared.
func (p *Pool) Launch(ctx context.Context, dir string, plan *supervisorv1.StepPlan) (*Handle, error) {
	done := p.Turn(ctx)
	var assigned *spare
	h, err := launchIn(ctx, dir, plan, func(fds *inheritance) (err error) {
		assigned, err = p.assign(dir, fds)
		return err
	})
	if err != nil {
		done()
		return nil, err
	}
	h.pooled.Store(assigned)
	context.AfterFunc(h.silent, done)
	return h, nil
}

// assign finds or starts a supervisor for a step's directory. It returns nil for a supervisor that cannot be reclaimed.
func (p *Pool) assign(dir string, fds *inheritance) (*spare, error) {
	if p.size == 0 || len(dir) > idleArgument {
		pid, err := spawn(dir, p.program, fds)
		if err == nil {
			p.moveToUnit(pid)
		}
		return nil, err
	}
	if s := p.take(); s != nil {
		if s.give(dir, fds) == nil {
			return s, nil
		}
		p.log.Warn("an idle supervisor exited; starting another", "pid", s.cmd.Process.Pid)
	}
	s, err := p.start(fds.log)
	if err != nil {
		return nil, err
	}
	if err := s.give(dir, fds); err != nil {
		return nil, fmt.Errorf("the supervisor exited at its start; see its log in %s: %w", dir, err)
	}
	return s, nil
}

// give hands a step's directory over. After an error the supervisor has been released.
func (s *spare) give(dir string, fds *inheritance) error {
	rights := unix.UnixRights(int(fds.listener.Fd()), int(fds.lock.Fd()), int(fds.log.Fd()))
	err := unix.Sendmsg(int(s.socket.Fd()), []byte(dir), rights, nil, unix.MSG_NOSIGNAL)
	if err != nil {
		s.release()
	}
	return err
}

// Handed is what an idle supervisor was given.
type Handed struct {
	// Dir is the step's directory.
	Dir string
	// Listener and Lock are as those that Launch hands down; Log is to take the place of the standard error.
	Listener, Lock, Log *os.File
}

// AwaitHanded waits at IdleFD for a step's directory; nil without error if the agent went away first.
func AwaitHanded() (*Handed, error) {
	dir, rights := make([]byte, idleArgument+1), make([]byte, unix.CmsgSpace(3*4))
	for {
		n, rn, flags, _, err := unix.Recvmsg(IdleFD, dir, rights, unix.MSG_CMSG_CLOEXEC)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.ECONNRESET): // The agent closed the socket without reading OfferReuse's message.
			return nil, nil
		case err != nil:
			return nil, fmt.Errorf("waiting for a step: %w", err)
		case n == 0:
			return nil, nil
		case n > idleArgument || flags&(unix.MSG_CTRUNC|unix.MSG_TRUNC) != 0:
			return nil, errors.New("waiting for a step: the message is too long")
		}
		fds, err := handedFDs(rights[:rn])
		if err != nil {
			return nil, fmt.Errorf("taking a step over: %w", err)
		}
		return &Handed{
			Dir: string(dir[:n]), Listener: os.NewFile(uintptr(fds[0]), SocketFile), Lock: os.NewFile(uintptr(fds[1]), LockFile),
			Log: os.NewFile(uintptr(fds[2]), LogFile),
		}, nil
	}
}

func handedFDs(rights []byte) ([]int, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil {
		return nil, err
	}
	if len(messages) != 1 {
		return nil, fmt.Errorf("received %d control messages instead of one", len(messages))
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err == nil && len(fds) != 3 {
		err = fmt.Errorf("received %d descriptors instead of three", len(fds))
	}
	return fds, err
}

// command is a supervisor's, with the environment that it has of its own.
func command(program, argument string, more ...string) *exec.Cmd {
	cmd := exec.Command(program, argument)
	// One thread of Go code and no collector below the memory limit: a supervisor starts fast and stays small.
	cmd.Env = append([]string{"PATH=/usr/local/bin:/usr/bin:/bin", "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=16MiB", "GOTRACEBACK=all"}, more...)
	return cmd
}

// launch starts a supervisor in a session of its own, and collects it whenever it ends.
func launch(cmd *exec.Cmd) error {
	pidfd := -1
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, PidFD: &pidfd}
	if err := sysmon.StartUnaffected(cmd.Start); err != nil {
		return fmt.Errorf("starting the supervisor: %w", err)
	}
	// Ends with the supervisor, which may be long after the handle; it holds nothing but the process's number.
	go collect(cmd, pidfd)
	return nil
}
