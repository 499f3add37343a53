package extension

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/filelock"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FileName is that of the File in the agent's directory.
const FileName = "extensions"

// The file has four numbers of 8 bytes. The agent, the lease keeper and the supervisors each write only their own, so none
// waits for another. It is written in place, which works on a full disk, and never synced, because a crash of the machine ends the instance.
const (
	instanceSlot = iota
	agentSlot
	keeperSlot
	supervisorSlot
	slots
	slotBytes = 8
)

// errNotJoined keeps a machine that the leader knows as powered off from agreeing to an extension after it has booted again.
var errNotJoined = errors.New("it has not joined the cluster since it booted")

// File is a witness.Memory. A witness.Register serializes its calls.
type File struct {
	file *os.File
	// instance identifies the node's instance. The file has it from that instance's first join on, and hasJoined says so.
	instance  uint64
	hasJoined atomic.Bool
	// failure is why the file could not be opened. The node then is no witness, but works otherwise.
	failure error
	own     int
	// inherited is what the own slot held at first.
	inherited time.Duration
}

// OpenFile opens the file in an agent's directory, and empties it if it is of another instance.
func OpenFile(dir string, instance *apiv1.Instance, isKeeper bool) *File {
	f := &File{own: agentSlot}
	if isKeeper {
		f.own = keeperSlot
	}
	f.failure = f.open(filepath.Join(dir, FileName), instance)
	return f
}

// openForSupervisor opens a file that an agent has made.
func openForSupervisor(dir string) *File {
	f := &File{own: supervisorSlot}
	f.file, f.failure = os.OpenFile(filepath.Join(dir, FileName), os.O_RDWR, 0)
	f.hasJoined.Store(true) // or it would run no step
	return f
}

func (f *File) open(path string, instance *apiv1.Instance) (err error) {
	if f.file, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return err
	}
	hash := fnv.New64a()
	fmt.Fprint(hash, instance.GetBootId(), " ", instance.GetNonce())
	info, err := f.file.Stat()
	if err != nil {
		return err
	}
	var owner uint64
	if info.Size() >= slots*slotBytes {
		if owner, err = f.read(instanceSlot); err != nil {
			return err
		}
	}
	if f.instance = hash.Sum64(); owner != f.instance {
		_, err := f.file.WriteAt(make([]byte, slots*slotBytes), 0)
		return err
	}
	f.hasJoined.Store(true)
	own, err := f.read(f.own)
	f.inherited = time.Duration(own)
	return err
}

func (f *File) read(slot int) (uint64, error) {
	var value [slotBytes]byte
	_, err := f.file.ReadAt(value[:], int64(slot)*slotBytes)
	return binary.LittleEndian.Uint64(value[:]), err
}

// MarkJoined records that the controllers know the instance.
func (f *File) MarkJoined() error {
	if f.failure != nil || f.hasJoined.Load() {
		return f.failure
	}
	err := f.write(instanceSlot, f.instance)
	f.hasJoined.Store(err == nil)
	return err
}

func (f *File) write(slot int, value uint64) error {
	_, err := f.file.WriteAt(binary.LittleEndian.AppendUint64(nil, value), int64(slot)*slotBytes)
	return err
}

// Raise implements witness.Memory.
func (f *File) Raise(end time.Duration) error {
	if f.failure != nil {
		return f.failure
	}
	if !f.hasJoined.Load() {
		return errNotJoined
	}
	if f.own == supervisorSlot { // The supervisors share it.
		if err := filelock.Lock(f.file, unix.LOCK_EX); err != nil {
			return err
		}
		defer func() { _ = filelock.Lock(f.file, unix.LOCK_UN) }() // Close unlocks too
	}
	stored, err := f.read(f.own)
	if err != nil || end <= time.Duration(stored) {
		return err
	}
	return f.write(f.own, uint64(end))
}

// OfOthers implements witness.Memory.
func (f *File) OfOthers() (time.Duration, error) {
	if f.failure != nil {
		return 0, f.failure
	}
	latest := f.inherited
	for slot := agentSlot; slot < slots; slot++ {
		end, err := f.read(slot)
		if err != nil {
			return 0, err
		}
		if slot != f.own {
			latest = max(latest, time.Duration(end))
		}
	}
	return latest, nil
}

// Close closes the file. A nil File has none.
func (f *File) Close() error {
	if f == nil || f.file == nil {
		return nil
	}
	if err := f.file.Close(); !errors.Is(err, os.ErrClosed) {
		return err
	}
	return nil
}
