package standby

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
)

const (
	// boardFD is the descriptor at which the watchdog and the keeper inherit the board.
	boardFD = 3
	// boardSize leaves room for later versions to append fields.
	boardSize = 4096
	// boardMagic marks a board.
	boardMagic = 0x6d75737465726b31
	// minSilence and minPatience are the lower bounds of Timing: a busy machine delays a process for that long.
	minSilence  = 100 * time.Millisecond
	minPatience = time.Second
)

// page is the shared memory. Processes of different versions use it: fields are only ever appended. Times are nanoseconds on the
// boot-time clock.
type page struct {
	magic atomic.Int64
	// heartbeat is when the agent last showed that it works; agentSince is when that agent took over.
	heartbeat, agentSince atomic.Int64
	agentPID              atomic.Int64
	// busy is set while the node has work that needs a lease.
	busy              atomic.Int64
	silence, patience atomic.Int64
	// leaseEnd and deadline are the latest that any process of the node has obtained.
	leaseEnd, deadline atomic.Int64
	// keeperFor is the heartbeat after which the running keeper was started; 0 while no keeper runs.
	keeperFor atomic.Int64
	// takeovers counts the keepers that have acted for the node.
	takeovers atomic.Int64
	// witnessUntil is the time until which other nodes count on this one as their witness. onlyWitness is set while busy has no other cause.
	witnessUntil atomic.Int64
	onlyWitness  atomic.Bool
}

// Board is the memory that the agent, the watchdog and the keeper of a node share. It is not a file on disk, so a full or hung disk does
// not affect it, and it ends with the last of these processes. It is safe for concurrent use.
type Board struct {
	file *os.File
	page *page
}

// Timing says how quickly the watchdog reacts.
type Timing struct {
	// Silence is how long an agent that has exited or is stopped may miss its heartbeats.
	Silence time.Duration
	// Patience is the same for an agent whose process still runs: it may only be slow.
	Patience time.Duration
}

// TimingFor derives the timing from the lease and the fence window. A keeper must renew the lease before the leader suspects the node
// (a lease), and without controllers it must ask its peers before the deadline (two thirds of a fence window).
func TimingFor(lease, window time.Duration) Timing {
	return Timing{Silence: max(min(lease, window)/4, minSilence), Patience: max(lease/2, minPatience)}
}

// Tick is the interval of heartbeats, and of the watchdog's checks.
func (t Timing) Tick() time.Duration { return t.Silence / 4 }

func newBoard() (*Board, error) {
	fd, err := unix.MemfdCreate("muster-standby", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create shared memory: %w", err)
	}
	file := os.NewFile(uintptr(fd), "board")
	if err := errors.Join(file.Chmod(0o600), file.Truncate(boardSize)); err != nil {
		return nil, errors.Join(fmt.Errorf("size shared memory: %w", err), file.Close())
	}
	board, err := mapBoard(file)
	if err != nil {
		return nil, err
	}
	board.page.magic.Store(boardMagic)
	return board, nil
}

// InheritedBoard returns the board that the watchdog or the keeper was started with.
func InheritedBoard() (*Board, error) {
	unix.CloseOnExec(boardFD)
	return existingBoard(os.NewFile(boardFD, "board"))
}

// boardOf returns the board of a running watchdog.
func boardOf(watchdog int) (*Board, error) {
	file, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/%d", watchdog, boardFD), os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("open the watchdog's shared memory: %w", err)
	}
	return existingBoard(file)
}

func existingBoard(file *os.File) (*Board, error) {
	info, err := file.Stat()
	if err != nil || info.Size() < boardSize {
		return nil, errors.Join(errNoBoard, file.Close())
	}
	board, err := mapBoard(file)
	if err != nil {
		return nil, err
	}
	if board.page.magic.Load() != boardMagic {
		return nil, errors.Join(errNoBoard, file.Close())
	}
	return board, nil
}

var errNoBoard = errors.New("the process was not given the agent's shared memory; only muster-agent starts it")

// mapBoard takes over the file. The mapping is never removed: a timer may read it after Close, and it is one page.
func mapBoard(file *os.File) (*Board, error) {
	memory, err := unix.Mmap(int(file.Fd()), 0, boardSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("map shared memory: %w", err), file.Close())
	}
	return &Board{file: file, page: (*page)(unsafe.Pointer(&memory[0]))}, nil
}

// Timing returns what the agent set last.
func (b *Board) Timing() Timing {
	return Timing{
		Silence:  max(time.Duration(b.page.silence.Load()), minSilence),
		Patience: max(time.Duration(b.page.patience.Load()), minPatience),
	}
}

// Publish records the end of a lease and a deadline, on the boot-time clock. Earlier values than those known change nothing.
func (b *Board) Publish(leaseEnd, deadline time.Duration) {
	raise(&b.page.leaseEnd, int64(leaseEnd))
	raise(&b.page.deadline, int64(deadline))
}

func raise(value *atomic.Int64, to int64) {
	for {
		old := value.Load()
		if old >= to || value.CompareAndSwap(old, to) {
			return
		}
	}
}

// LeaseEnd is the end of the latest lease that a process of the node has obtained.
func (b *Board) LeaseEnd() time.Duration { return time.Duration(b.page.leaseEnd.Load()) }

// Deadline is the latest self-fencing deadline that a process of the node has obtained.
func (b *Board) Deadline() time.Duration { return time.Duration(b.page.deadline.Load()) }

// Takeovers counts the keepers that have acted for the node.
func (b *Board) Takeovers() int64 { return b.page.takeovers.Load() }

// TakeOver records that the calling keeper acts for the node from now on.
func (b *Board) TakeOver() { b.page.takeovers.Add(1) }

// AgentIsBack reports to a keeper whether an agent has sent a heartbeat since the keeper was started.
func (b *Board) AgentIsBack() bool { return b.page.heartbeat.Load() != b.page.keeperFor.Load() }

// Retire tells the watchdog that no keeper is needed. The heartbeat of a busy agent revokes it.
func (b *Board) Retire() { b.page.busy.Store(0) }

// NoteWitnessDuty records that other nodes count on this one as their witness until some time on the boot-time clock.
func (b *Board) NoteWitnessDuty(until time.Duration) { raise(&b.page.witnessUntil, int64(until)) }

// HasWitnessDuty reports whether that time is still ahead. The node then needs a keeper even without work of its own.
func (b *Board) HasWitnessDuty() bool { return run.BootNow() < b.page.witnessUntil.Load() }

// IsOnlyWitness reports whether a keeper has nothing to do but to answer as a witness.
func (b *Board) IsOnlyWitness() bool { return b.page.onlyWitness.Load() }

// BecomeOnlyWitness tells the next keeper that the node's own work has ended. The heartbeat of a busy agent revokes it.
func (b *Board) BecomeOnlyWitness() { b.page.onlyWitness.Store(true) }
