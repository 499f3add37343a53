package testbed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// diskSize leaves room for the 128 MiB that backups keep free. The image is sparse.
	diskSize = 2 << 30
	// attachTries bounds the races with other users of loop devices.
	attachTries = 10
	// unmountTimeout is far above the time in which the kernel releases the mounts of a dead host.
	unmountTimeout = time.Minute
	// fillerName is the file that takes a disk's free space.
	fillerName = "chaos-filler"

	// ext4Shutdown is EXT4_IOC_SHUTDOWN, and ext4NoLogFlush its flag to write neither data nor the journal.
	ext4Shutdown   = 0x8004587d
	ext4NoLogFlush = 2
)

// disk is a loop device with ext4. The kernel detaches it when the test has ended and no host has it mounted.
type disk struct {
	device *os.File
	number uint64
}

func attachDisk(imagePath string) (*disk, error) {
	image, err := os.Create(imagePath)
	if err != nil {
		return nil, err
	}
	defer image.Close()
	if err := image.Truncate(diskSize); err != nil {
		return nil, err
	}
	for range attachTries {
		d, err := attachToFreeDevice(image)
		if !errors.Is(err, unix.EBUSY) {
			return d, err
		}
	}
	return nil, errors.New("other programs took every free loop device")
}

func attachToFreeDevice(image *os.File) (*disk, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	index, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, fmt.Errorf("find a free loop device: %w", err)
	}
	device, err := os.OpenFile(fmt.Sprint("/dev/loop", index), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	var status unix.Stat_t
	config := unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	if err := errors.Join(unix.Fstat(int(device.Fd()), &status), unix.IoctlLoopConfigure(int(device.Fd()), &config)); err != nil {
		device.Close()
		return nil, fmt.Errorf("attach %s: %w", device.Name(), err)
	}
	return &disk{device: device, number: status.Rdev}, nil
}

func (d *disk) format() error {
	if output, err := exec.Command("mkfs.ext4", "-q", "-F", "-m", "0", d.device.Name()).CombinedOutput(); err != nil {
		return fmt.Errorf("format %s: %w: %s", d.device.Name(), err, output)
	}
	return nil
}

// awaitUnmounted keeps the next boot from finding the old file system, with its page cache, still alive.
func (d *disk) awaitUnmounted() error {
	for deadline := time.Now().Add(unmountTimeout); ; time.Sleep(20 * time.Millisecond) {
		exclusive, err := os.OpenFile(d.device.Name(), os.O_RDONLY|os.O_EXCL, 0)
		if err == nil {
			return exclusive.Close()
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("wait for the unmount: %w", err)
		}
	}
}

// withDisk calls use with the root directory of the host's disk. It refuses any other file system, such as the machine's own.
func (h *Host) withDisk(use func(dir int) error) error {
	if !h.isOn {
		return ErrOff
	}
	dir, err := os.Open(filepath.Join(fmt.Sprintf("/proc/%d/root", h.host.InitPID()), h.stateDir()))
	if err != nil {
		return err
	}
	defer dir.Close()
	var status unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &status); err != nil {
		return err
	}
	if h.disk == nil || status.Dev != h.disk.number {
		return fmt.Errorf("%s is not on the loop device of %s", dir.Name(), h.Name)
	}
	return use(int(dir.Fd()))
}

// FillDisk takes all free space of the host's disk, until FreeDisk.
func (h *Host) FillDisk() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.withDisk(func(dir int) error {
		filler, err := unix.Openat(dir, fillerName, unix.O_CREAT|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return err
		}
		defer unix.Close(filler)
		// ext4 keeps the blocks that it could allocate.
		if err := unix.Fallocate(filler, 0, 0, diskSize); !errors.Is(err, unix.ENOSPC) {
			return errors.Join(errors.New("the disk did not fill up"), err)
		}
		return nil
	})
}

// FreeDisk undoes FillDisk. It syncs, because a crash would otherwise bring the filler back.
func (h *Host) FreeDisk() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.withDisk(func(dir int) error { return errors.Join(unix.Unlinkat(dir, fillerName, 0), unix.Fsync(dir)) })
}

// ThrottleDisk limits the writes of the host's processes to its disk. A rate of 0 lifts the limit.
func (h *Host) ThrottleDisk(writesPerSecond int) error {
	return h.cgroup.ThrottleWrites(fmt.Sprintf("%d:%d", unix.Major(h.disk.number), unix.Minor(h.disk.number)), writesPerSecond)
}

// Crash is PowerOff with the loss of all writes that have not reached the disk.
func (h *Host) Crash() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	// The freeze keeps processes from reacting to the I/O errors that follow the shutdown.
	err := h.withDisk(func(dir int) error {
		if err := h.cgroup.Freeze(); err != nil {
			return err
		}
		return unix.IoctlSetPointerInt(dir, ext4Shutdown, ext4NoLogFlush)
	})
	return errors.Join(err, h.powerOff())
}

// Reinstall powers the host off, and erases its disk and its configuration.
func (h *Host) Reinstall() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.powerOff(); err != nil {
		return err
	}
	h.byHand = nil
	return errors.Join(h.disk.format(), os.RemoveAll(h.host.Layout.ConfigDir()))
}
