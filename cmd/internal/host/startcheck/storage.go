package startcheck

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/ops/host/filelock"
	"github.com/muster-hpc/muster/ops/host/fspath"
)

const (
	// minLocalBytes covers the agent's copy of its program, and the 32 MiB below which an agent takes no work.
	minLocalBytes = 96 << 20
	// lowSharedBytes covers the 80 MiB that each of the three controllers keeps in reserve.
	lowSharedBytes = 256 << 20
	// longestParent keeps the path of the agent's socket within the kernel's limit.
	longestParent = 107 - len("/muster-4294967295/a/agent.sock")
	// An srun waits for about 25 calls of fsync, so from slowSync on it takes seconds.
	slowSync = 100 * time.Millisecond
	// The fastest of syncSamples counts, because a busy disk delays single calls.
	syncSamples = 3
)

// networkFileSystems has the names of the types that statfs reports.
var networkFileSystems = map[uint32]string{
	unix.NFS_SUPER_MAGIC: "NFS", unix.CEPH_SUPER_MAGIC: "CephFS", 0x0bd00bd0: "Lustre", 0x47504653: "GPFS", 0x19830326: "BeeGFS",
}

// LocalPlaces are the directories in which a node keeps its own files. Both are empty if it has none.
type LocalPlaces struct {
	// Agent has a path that is short enough for a socket.
	Agent string
	// Data is for local checkpoints and container images.
	Data string
}

// LocalCandidates returns the usual places for temporary files, the best first.
func LocalCandidates() []string {
	usual := []string{"/tmp", "/var/tmp", "/dev/shm"}
	preferred, _ := filepath.Abs(os.TempDir())
	return append([]string{preferred}, slices.DeleteFunc(usual, func(dir string) bool { return dir == preferred })...)
}

// ChooseLocalPlaces takes the first candidates that are local, have space and allow programs to run.
func ChooseLocalPlaces(candidates []string) (places LocalPlaces, _ doctor.Finding) {
	const remedy = "set TMPDIR to a local directory that has free space and is not mounted noexec"
	var obstacles []string
	for _, dir := range candidates {
		if err := unlessHung(func() error { return tryLocalPlace(dir) }); err != nil {
			obstacles = append(obstacles, fmt.Sprintf("%s: %v", dir, fspath.Cause(err)))
			continue
		}
		places.Data = cmp.Or(places.Data, dir)
		if len(dir) > longestParent {
			continue
		}
		places.Agent = dir
		message := "local files are in " + places.Data
		if places.Data != candidates[0] {
			return places, warn(localStorage, fmt.Sprintf("%s (%s)", message, strings.Join(obstacles, "; ")), remedy)
		}
		return places, pass(localStorage, message)
	}
	return LocalPlaces{}, fail(localStorage, "no place for local files ("+strings.Join(obstacles, "; ")+")", remedy)
}

func tryLocalPlace(dir string) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return err
	}
	switch name, isRemote := networkFileSystems[uint32(stat.Type)]; {
	case isRemote:
		return fmt.Errorf("on %s, not on the node", name)
	case stat.Flags&unix.ST_NOEXEC != 0:
		return errors.New("mounted noexec")
	case hasLessThan(stat, minLocalBytes):
		return fmt.Errorf("less than %d MiB free", minLocalBytes>>20)
	}
	return withTrialFile(dir, writeBlock) // Only a write shows a quota.
}

// hasLessThan is false for a file system that reports no size, such as ramfs.
func hasLessThan(stat unix.Statfs_t, bytes uint64) bool {
	return stat.Blocks > 0 && stat.Bavail*uint64(stat.Bsize) < bytes
}

// NotShared is the finding for a node that cannot read what the first node has written to the run directory.
func NotShared(err error) doctor.Finding {
	return fail(sharedStorage, fmt.Sprintf("the run directory cannot be read: %v", fspath.Cause(err)),
		"give --dir a place on storage that all nodes share")
}

// CheckStateStorage tries in dir what a controller does with its state: flock, write and fsync.
func CheckStateStorage(dir string) doctor.Finding {
	var delay time.Duration
	var stat unix.Statfs_t
	try := func(file *os.File) (err error) {
		if err := filelock.Lock(file, unix.LOCK_EX|unix.LOCK_NB); err != nil {
			return fmt.Errorf("flock: %w", err)
		}
		delay, err = measureSync(func() error { return cmp.Or(writeBlock(file), file.Sync()) })
		return cmp.Or(err, unix.Statfs(dir, &stat))
	}
	switch err := unlessHung(func() error { return withTrialFile(dir, try) }); {
	case err != nil:
		return fail(sharedStorage, fmt.Sprintf("the run directory cannot be written: %v", fspath.Cause(err)),
			"give --dir a place on shared storage with flock and free quota")
	case hasLessThan(stat, lowSharedBytes):
		return warn(sharedStorage, fmt.Sprintf("the run directory has less than %d MiB free", lowSharedBytes>>20),
			"free some space, or give --dir another place")
	case delay >= slowSync:
		return warn(sharedStorage,
			fmt.Sprintf("fsync takes %v in the run directory, which delays every srun and can stop the controllers", delay.Round(slowSync)),
			"give --dir a place on faster shared storage")
	}
	return pass(sharedStorage, fmt.Sprintf("the run directory has flock, and fsync takes less than %v", slowSync))
}

func measureSync(writeDurably func() error) (fastest time.Duration, _ error) {
	fastest = hangTimeout
	first := time.Now()
	for range syncSamples {
		began := time.Now()
		if err := writeDurably(); err != nil {
			return 0, err
		}
		fastest = min(fastest, time.Since(began))
		wouldSeemHung := time.Since(first) > hangTimeout/syncSamples
		if fastest < slowSync || wouldSeemHung {
			break
		}
	}
	return fastest, nil
}

func withTrialFile(dir string, try func(*os.File) error) error {
	file, err := os.CreateTemp(dir, "muster-check-")
	if err != nil {
		return err
	}
	return cmp.Or(try(file), file.Close(), os.Remove(file.Name()))
}

func writeBlock(file *os.File) error {
	_, err := file.Write(make([]byte, 4096))
	return err
}

// unlessHung abandons a call that does not return, because nothing interrupts a hung file system.
func unlessHung(call func() error) error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	select {
	case err := <-result:
		return err
	case <-time.After(hangTimeout):
		return fmt.Errorf("no answer within %v", hangTimeout)
	}
}
