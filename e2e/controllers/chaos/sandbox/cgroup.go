package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// settleTimeout is far above the time that processes take to freeze or to exit.
const settleTimeout = time.Minute

// Cgroup is a cgroup in the unified hierarchy, with its twin in the blkio hierarchy of cgroup v1 if the machine has that.
type Cgroup struct {
	unified, blkio string
}

// locateCgroup returns a child of this process's cgroup.
func locateCgroup(name string) (Cgroup, error) {
	if !strings.HasPrefix(name, "muster-chaos-") {
		return Cgroup{}, fmt.Errorf("%q is not the cgroup of a sandbox", name)
	}
	memberships, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return Cgroup{}, err
	}
	unifiedRoot := "/sys/fs/cgroup"
	if _, err := os.Stat("/sys/fs/cgroup/unified"); err == nil {
		unifiedRoot = "/sys/fs/cgroup/unified"
	}
	var c Cgroup
	for line := range strings.Lines(string(memberships)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch fields[1] {
		case "":
			c.unified = filepath.Join(unifiedRoot, fields[2], name)
		case "blkio":
			c.blkio = filepath.Join("/sys/fs/cgroup/blkio", fields[2], name)
		}
	}
	if c.unified == "" {
		return Cgroup{}, errors.New("this machine has no cgroup v2 hierarchy")
	}
	return c, nil
}

func (c Cgroup) dirs() []string {
	if c.blkio == "" {
		return []string{c.unified}
	}
	return []string{c.unified, c.blkio}
}

func (c Cgroup) create() error {
	for _, dir := range c.dirs() {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// remove deletes an empty cgroup with its children.
func (c Cgroup) remove() error {
	var failures []error
	for _, dir := range c.dirs() {
		entries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		for _, entry := range entries {
			if entry.IsDir() {
				failures = append(failures, os.Remove(filepath.Join(dir, entry.Name())))
			}
		}
		failures = append(failures, os.Remove(dir))
	}
	return errors.Join(failures...)
}

// CreateChild creates a cgroup below the sandbox's. The sandbox removes it.
func (c Cgroup) CreateChild(name string) (Cgroup, error) {
	child := Cgroup{unified: filepath.Join(c.unified, name)}
	if c.blkio != "" {
		child.blkio = filepath.Join(c.blkio, name)
	}
	return child, child.create()
}

// Wrap returns a command line that runs args in the cgroup.
func (c Cgroup) Wrap(args []string) []string {
	script := ""
	for _, dir := range c.dirs() {
		script += fmt.Sprintf("echo 0 > '%s/cgroup.procs' && ", dir)
	}
	return append([]string{"/bin/sh", "-c", script + `exec "$@"`, "sh"}, args...)
}

// PIDs returns the cgroup's processes.
func (c Cgroup) PIDs() ([]int, error) {
	text, err := os.ReadFile(filepath.Join(c.unified, "cgroup.procs"))
	if err != nil {
		return nil, err
	}
	var pids []int
	for field := range strings.FieldsSeq(string(text)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

// Freeze returns when all processes have stopped. Unlike SIGSTOP, no process can observe or undo it.
func (c Cgroup) Freeze() error {
	if err := c.write("cgroup.freeze", "1"); err != nil {
		return err
	}
	return c.awaitEvent("frozen 1")
}

// Thaw undoes Freeze.
func (c Cgroup) Thaw() error { return c.write("cgroup.freeze", "0") }

// Kill kills all processes at once, also frozen ones.
func (c Cgroup) Kill() error { return c.write("cgroup.kill", "1") }

// CanThrottle reports whether ThrottleWrites works on this machine.
func (c Cgroup) CanThrottle() bool { return c.blkio != "" }

// ThrottleWrites limits the cgroup's writes to a device ("MAJOR:MINOR"). A rate of 0 lifts the limit.
func (c Cgroup) ThrottleWrites(device string, perSecond int) error {
	return os.WriteFile(filepath.Join(c.blkio, "blkio.throttle.write_iops_device"), fmt.Appendf(nil, "%s %d", device, perSecond), 0)
}

func (c Cgroup) write(file, value string) error {
	return os.WriteFile(filepath.Join(c.unified, file), []byte(value), 0)
}

func (c Cgroup) awaitEvent(event string) error {
	for deadline := time.Now().Add(settleTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		events, err := os.ReadFile(filepath.Join(c.unified, "cgroup.events"))
		if err != nil || strings.Contains(string(events), event) {
			return err
		}
	}
	return fmt.Errorf("%s does not report %q after %v", c.unified, event, settleTimeout)
}
