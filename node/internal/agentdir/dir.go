package agentdir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofrs/flock"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ErrInUse is the error of Lock for a directory that another agent has.
var ErrInUse = errors.New("another agent uses the directory")

// Lock excludes other agents from a directory until the lock is closed.
func Lock(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, "lock"), flock.SetFlag(os.O_RDWR|os.O_CREATE), flock.SetPermissions(0o600))
	isLocked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock the agent's directory %s: %w", dir, err)
	}
	if !isLocked {
		return nil, fmt.Errorf("%w %s; stop the other one, or choose another --dir", ErrInUse, dir)
	}
	return lock, nil
}

// Users pass through these directories to the agent's socket and their scripts. They must also be able to open the agent's
// directory, as crun does when it mounts that read-only.
const agentDirMode, stepsDirMode os.FileMode = 0o755, 0o711

// openDir makes a directory with at least the permissions of mode.
func openDir(dir string, mode os.FileMode) error {
	if err := os.MkdirAll(dir, mode); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm()&mode != mode {
		err = os.Chmod(dir, info.Mode().Perm()|mode)
	}
	if err != nil {
		return fmt.Errorf("let users through the agent's directory: %w", err)
	}
	return nil
}

// Make makes an agent's directory, or opens an existing one to its users.
func Make(dir string) error { return openDir(dir, agentDirMode) }

// MakeRecordDirs makes the directories for the files of attempts and steps.
func MakeRecordDirs(dir string) error {
	if err := openDir(StepsDir(dir), stepsDirMode); err != nil {
		return err
	}
	if err := os.MkdirAll(AttemptsDir(dir), 0o700); err != nil {
		return fmt.Errorf("make the agent's directory: %w", err)
	}
	return nil
}

// LoadInstance reads who the agent is, or makes a new nonce if the machine was booted since. reborn says that there was
// an instance of an earlier boot.
func LoadInstance(path, boot string) (_ *apiv1.Instance, reborn bool, _ error) {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, fmt.Errorf("read the agent's instance: %w", err)
	}
	fields := strings.Fields(string(data))
	if len(fields) == 2 && fields[0] == boot {
		return &apiv1.Instance{BootId: boot, Nonce: fields[1]}, false, nil
	}
	if boot == "" || strings.ContainsAny(boot, " \t\n") {
		return nil, false, fmt.Errorf("the boot id %q is empty or contains blanks", boot)
	}
	instance := &apiv1.Instance{BootId: boot, Nonce: rand.Text()}
	if err := atomicfile.WriteDurable(path, []byte(boot+" "+instance.Nonce+"\n"), 0o600); err != nil {
		return nil, false, fmt.Errorf("write the agent's instance: %w", err)
	}
	return instance, len(fields) == 2, nil
}
