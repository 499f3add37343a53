package container

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// nobody is the uid and gid with which root tries what jobs do.
	nobody = 65534
	// trialDir exists wherever this program can execute itself. A tmpfs covers it, in the trial's own mount namespace.
	trialDir = "/proc"
)

// Check mounts an overlay in a new user namespace as an ordinary user, as every container does first. It leaves no file. Its error
// has the form "cause; remedy".
func Check([]string) error {
	if err := leaveRoot(); err != nil {
		return fmt.Errorf("becoming an ordinary user: %w; the agent needs CAP_SETUID and CAP_SETGID", err)
	}
	var output bytes.Buffer
	trial := commandInUserNamespace(TrialCommand, trialDir)
	trial.Stderr = &output
	if err := trial.Start(); err != nil {
		return explainNamespaceError(err)
	}
	err := trial.Wait()
	if cause := strings.TrimSpace(output.String()); err != nil && cause != "" {
		return errors.New(strings.TrimPrefix(cause, "muster-container: "))
	}
	return err
}

// leaveRoot drops root's rights, which exempt a process from every restriction of user namespaces.
func leaveRoot() error {
	if os.Geteuid() != 0 {
		return nil
	}
	err := syscall.Setresgid(nobody, nobody, nobody)
	if err == nil {
		err = syscall.Setresuid(nobody, nobody, nobody)
	}
	if errors.Is(err, unix.EINVAL) { // The agent is in a user namespace without that id, so it is not the machine's root.
		return nil
	}
	if err != nil {
		return err
	}
	// The change has made root the owner of this process's files in /proc, and of a child's uid_map.
	return unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0)
}

// Trial is the part of Check that runs in the new namespaces.
func Trial(args []string) error {
	if len(args) != 1 || args[0] != trialDir { // Typed by root, it would cover the node's directory.
		return errInternalCommand
	}
	if err := unix.Mount("tmpfs", trialDir, "tmpfs", 0, ""); err != nil {
		return explainDenial(fmt.Errorf("mounting in a user namespace: %w", err), "the node's security policy must allow that for ordinary users")
	}
	image := filepath.Join(trialDir, "image")
	top := layer{dir: trialDir, lower: []string{image}}
	if err := errors.Join(makeDir(image, 0o755), top.prepare(nil, account{})); err != nil {
		return err
	}
	if err := top.mount(); err != nil {
		return fmt.Errorf("mounting an overlay in a user namespace: %w; that needs Linux 5.12 or later with the module overlay", err)
	}
	return nil
}
