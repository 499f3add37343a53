package standby

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/fspath"
)

// Program installs copies of a program as the keepers of the nodes of one process. A copy, unlike a hard link or an open descriptor,
// survives when the installed file is overwritten in place. It is safe for concurrent use.
type Program struct {
	source string

	mu sync.Mutex
	// first is the first copy; the other nodes link to it.
	first string
}

// NewProgram returns a Program that copies the file at source, which is /proc/self/exe for the running agent.
func NewProgram(source string) *Program { return &Program{source: source} }

func (p *Program) install(path string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, err := os.Stat(path); err == nil && path == p.first {
		return nil
	}
	temporary := path + ".new"
	if err := fspath.RemoveIfPresent(temporary); err != nil {
		return err
	}
	if p.first == "" || os.Link(p.first, temporary) != nil {
		if err := copyProgram(p.source, temporary); err != nil {
			return errors.Join(fmt.Errorf("copy the agent's program: %w", err), fspath.RemoveIfPresent(temporary))
		}
	}
	if err := os.Rename(temporary, path); err != nil {
		return fmt.Errorf("install the keeper's program: %w", err)
	}
	p.first = cmp.Or(p.first, path)
	return fspath.RemoveIfPresent(temporary) // rename leaves both names if they are one file already
}

func copyProgram(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}

// startFromMemory starts a command from a copy of its program in memory.
func startFromMemory(cmd *exec.Cmd) error {
	source, err := os.Open(cmd.Path)
	if err != nil {
		return err
	}
	defer source.Close()
	fd, err := unix.MemfdCreate(ProgramName, unix.MFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("%s cannot be executed, nor copied to memory: %w", cmd.Path, err)
	}
	memory := os.NewFile(uintptr(fd), ProgramName)
	defer memory.Close()
	if _, err := io.Copy(memory, source); err != nil {
		return err
	}
	const firstExtraFile = 3
	cmd.Path = fmt.Sprintf("/proc/self/fd/%d", firstExtraFile+len(cmd.ExtraFiles))
	cmd.ExtraFiles = append(cmd.ExtraFiles, memory)
	return cmd.Start()
}
