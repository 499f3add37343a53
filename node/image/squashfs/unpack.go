package squashfs

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/image/rootfs"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

const (
	// inheritedImage is the image as unsquashfs inherits it.
	inheritedImage = "/proc/self/fd/3"
	// watchInterval is how long unsquashfs can write beyond its reservation.
	watchInterval = 20 * time.Millisecond
	// largeFileBytes is the size from which counting a hard link twice matters.
	largeFileBytes = 64 << 10
	// nonFatalExit is the status of unsquashfs after it skipped files.
	nonFatalExit = 2
)

// Unpack creates the directory root with the image's files, and may write anywhere in root's parent. It calls reserve with the total
// disk space that it needs, and stops at reserve's error. The caller normalizes the result with package rootfs.
func (f *File) Unpack(ctx context.Context, root string, reserve func(total int64) error, report func(imagespec.Progress)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	program, err := findProgram("unsquashfs")
	if err != nil {
		return err
	}
	size, err := f.estimateSize(ctx, program)
	if err != nil {
		return err
	}
	if _, err := writtenBytes(os.Getpid()); err != nil {
		size.least = size.most // This kernel does not count writes.
	}
	if err := reserve(size.overhead + size.least); err != nil {
		return err
	}
	// The default queues take 512 MiB, which would count against the job's memory.
	command, messages := f.command(ctx, program, "-no-progress", "-no-xattrs", "-data-queue", "32", "-frag-queue", "32", "-dest", root)
	command.Stdout = &subprocess.Head{Limit: maxOutputBytes}
	if err := startConfined(command, filepath.Dir(root)); err != nil {
		return err
	}
	err = watchWrites(command, func(written int64) error {
		report(imagespec.Progress{Phase: imagespec.Unpacking, Done: written, Total: max(written, size.least)})
		if written <= size.least {
			return nil
		}
		return whileStopped(command.Process, func() error { return reserve(size.overhead + written) })
	})
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = explainExit(exit, messages.String())
	}
	return cmp.Or(ctx.Err(), f.checkUnchanged(), err)
}

func (f *File) command(ctx context.Context, program string, options ...string) (*exec.Cmd, *subprocess.Head) {
	messages := &subprocess.Head{Limit: maxOutputBytes}
	if f.offset > 0 {
		options = append(options, "-offset", strconv.FormatInt(f.offset, 10))
	}
	command := exec.CommandContext(ctx, program, append(options, inheritedImage)...)
	command.Env = []string{"LC_ALL=C"}
	command.ExtraFiles = []*os.File{f.file}
	command.Stderr = messages
	return command, messages
}

// sizeEstimate bounds the content of an image's files. A listing does not tell hard links from other files of equal size and time.
type sizeEstimate struct {
	least, most int64
	// overhead is the space of directories, inodes and partly used blocks.
	overhead int64
}

func (f *File) estimateSize(ctx context.Context, program string) (sizeEstimate, error) {
	command, messages := f.command(ctx, program, "-lln")
	listing, err := command.StdoutPipe()
	if err != nil {
		return sizeEstimate{}, err
	}
	if err := command.Start(); err != nil {
		return sizeEstimate{}, err
	}
	size, listErr := sumListing(bufio.NewScanner(listing))
	if listErr != nil {
		_ = command.Process.Kill()
	}
	err = command.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = explainExit(exit, messages.String())
	}
	return size, cmp.Or(ctx.Err(), listErr, err)
}

// sumListing reads lines of the form "-rw-r--r-- 0/0 SIZE DATE TIME NAME".
func sumListing(lines *bufio.Scanner) (sizeEstimate, error) {
	const maxImageBytes = 1 << 50
	var size sizeEstimate
	largeFiles := map[string]bool{}
	for count := 0; lines.Scan(); count++ {
		if count > rootfs.MaxEntries || size.most > maxImageBytes {
			return size, imagespec.Failf(imagespec.CauseInvalid, "the image has more than %d files or 1 PiB", rootfs.MaxEntries)
		}
		fields := strings.Fields(lines.Text())
		if len(fields) < 6 {
			continue
		}
		listed, _ := strconv.ParseUint(fields[2], 10, 50) // 0 for a device
		bytes := int64(listed)
		size.overhead += rootfs.DiskBytes(bytes) - bytes
		size.most += bytes
		if bytes >= largeFileBytes {
			attributes := strings.Join(fields[:5], " ")
			if largeFiles[attributes] {
				continue
			}
			largeFiles[attributes] = true
		}
		size.least += bytes
	}
	if err := lines.Err(); err != nil {
		return size, imagespec.Failf(imagespec.CauseInvalid, "cannot list the image: %v", err)
	}
	return size, nil
}

// watchWrites waits for a started command, and kills it when observe fails.
func watchWrites(command *exec.Cmd, observe func(written int64) error) error {
	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-exited:
			return err
		case <-ticker.C:
		}
		written, err := writtenBytes(command.Process.Pid)
		if err != nil {
			continue // The process is exiting.
		}
		if err := observe(written); err != nil {
			_ = command.Process.Kill()
			<-exited
			return err
		}
	}
}

// whileStopped keeps a process from writing while the agent evicts images. After an error the process stays stopped.
func whileStopped(process *os.Process, wait func() error) error {
	_ = process.Signal(syscall.SIGSTOP)
	if err := wait(); err != nil {
		return err
	}
	_ = process.Signal(syscall.SIGCONT)
	return nil
}

func writtenBytes(pid int) (int64, error) {
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	var read, written int64
	_, err = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written)
	return written, err
}

// explainExit returns nil if unsquashfs only skipped devices, which no user can create.
func explainExit(exit *exec.ExitError, messages string) error {
	problem := ""
	for line := range strings.Lines(messages) {
		isComplete := strings.HasSuffix(line, "\n")
		if problem == "" && isComplete && !strings.Contains(line, "because you're not superuser") {
			problem = strings.TrimSpace(line)
		}
	}
	switch {
	case problem == "" && exit.ExitCode() == nonFatalExit:
		return nil
	case strings.Contains(messages, "No space left on device"):
		return syscall.ENOSPC
	case strings.Contains(messages, "Disk quota exceeded"):
		return syscall.EDQUOT
	default:
		return imagespec.Failf(imagespec.CauseInvalid, "unsquashfs cannot unpack the file (%v): %q; make or copy the file again", exit, problem)
	}
}
