package personal

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

const (
	clusterName = "personal"
	// controllerCount is the same for allocations of any size, so that each can continue any other.
	controllerCount = 3
	recordFile      = "run.json"
	tokenFile       = "join-token"
)

// runDir is the absolute path of a run directory.
type runDir string

func (d runDir) path(names ...string) string {
	return filepath.Join(string(d), filepath.Join(names...))
}

// runRecord is what an allocation leaves for the next one, and for `muster attach`.
type runRecord struct {
	// SlurmJob is the allocation. It is empty once its cluster has stopped.
	SlurmJob    string   `json:"slurm_job"`
	Controllers []string `json:"controllers"`
	// Output is the file of the coordinator's messages, and LocalDir its directory on its node. Members that outlive
	// it need them.
	Output   string `json:"output,omitzero"`
	LocalDir string `json:"local_dir,omitzero"`
	scriptRun
}

func (d runDir) readRecord() (runRecord, error) {
	var r runRecord
	return r, readJSON(d.path(recordFile), &r)
}

func (d runDir) writeRecord(r runRecord) error { return writeJSON(d.path(recordFile), r) }

func readJSON[T runRecord | plan](path string, into *T) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeJSON[T runRecord | plan](path string, value T) error {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.WriteDurable(path, text, 0o600)
}

// claim creates the directory if need be, and locks it. It refuses one with other files, whose mode it must not change.
func (d runDir) claim() (unlock func() error, _ error) {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, fmt.Errorf("create the run directory: %w; choose another with --dir", err)
	}
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(d.path("lock")); len(entries) > 0 && err != nil {
		return nil, fmt.Errorf("%s has other files; give --dir an empty directory, or that of an earlier run", d)
	}
	if err := os.Chmod(string(d), 0o700); err != nil {
		return nil, err
	}
	lock := flock.New(d.path("lock"), flock.SetFlag(os.O_CREATE|os.O_RDWR), flock.SetPermissions(0o600))
	switch isLocked, err := lock.TryLock(); {
	case err != nil:
		return nil, fmt.Errorf("lock %s: %w; give --dir a place on a file system with flock", d, err)
	case !isLocked:
		return nil, fmt.Errorf("another `muster start` uses %s; give each run its own --dir", d)
	}
	return lock.Close, nil
}

// isAbandoned reports whether no coordinator on this machine has the lock.
func (d runDir) isAbandoned() bool {
	lock := flock.New(d.path("lock"), flock.SetFlag(os.O_RDONLY))
	defer lock.Close()
	isFree, _ := lock.TryRLock() // After an error the coordinator may be alive.
	return isFree
}

// ensureCA creates the cluster's CA at the first start.
func (d runDir) ensureCA() error {
	if _, err := pki.LoadCA(d.path("ca")); !errors.Is(err, pki.ErrNoCA) {
		return err
	}
	ca, err := pki.NewCA(clusterName)
	if err != nil {
		return err
	}
	return ca.Save(d.path("ca"))
}

// certify gives the daemon with a data directory a new key and certificate.
func (d runDir) certify(dataDir, name string, role rpc.Role, host string) error {
	ca, err := pki.LoadCA(d.path("ca"))
	if err != nil {
		return fmt.Errorf("%w; the run directory must be on storage that all nodes share", err)
	}
	identity, err := ca.Issue(name, role, host, "localhost")
	if err != nil {
		return err
	}
	tlsDir := filepath.Join(dataDir, "tls")
	if err := identity.Save(tlsDir); err != nil || role != rpc.RoleController {
		return err
	}
	return ca.Save(tlsDir) // Controllers sign the certificates of the nodes that join.
}
