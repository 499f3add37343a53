package extension

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FileName is that of the File in the agent's directory.
const FileName = "extensions"

// The file has four numbers of 8 bytes. The agent, the lease keeper and the supervisors each write only their own, so they need no
// lock. It is written in place, which works on a full disk, and never synced, because a crash of the machine ends the instance.
const (
	instanceSlot = iota
	agentSlot
	keeperSlot
	supervisorSlot
	slots
	slotBytes = 8
)

// File is a witness.Memory. A witness.Register serializes the calls.
type File struct {
	file *os.File
	// failure is why the file could not be opened. The node then is no witness, but works otherwise.
	failure error
	own     int
	// inherited is what the own slot held at first, and stored what it holds now.
	inherited, stored time.Duration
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
	if owner != hash.Sum64() {
		empty := make([]byte, slots*slotBytes)
		binary.LittleEndian.PutUint64(empty, hash.Sum64())
		_, err := f.file.WriteAt(empty, 0)
		return err
	}
	own, err := f.read(f.own)
	f.inherited, f.stored = time.Duration(own), time.Duration(own)
	return err
}

func (f *File) read(slot int) (uint64, error) {
	var value [slotBytes]byte
	_, err := f.file.ReadAt(value[:], int64(slot)*slotBytes)
	return binary.LittleEndian.Uint64(value[:]), err
}

// Err returns why the file could not be opened, or nil.
func (f *File) Err() error { return f.failure }

// Raise implements witness.Memory.
func (f *File) Raise(end time.Duration) error {
	if f.failure != nil || end <= f.stored {
		return f.failure
	}
	if _, err := f.file.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(end)), int64(f.own)*slotBytes); err != nil {
		return err
	}
	f.stored = end
	return nil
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
