package hostsetup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// recordFile lies in the controller's directory, so it is lost together with the state.
const recordFile = "init.json"

// InitRecord says how far Init has come on this host. It is the first file that Init writes.
type InitRecord struct {
	ClusterName string `json:"cluster_name"`
	// Founded is set when the cluster's state exists.
	Founded bool `json:"founded"`
	// Recipients are the public halves of the recovery keys that Init may have given to the cluster.
	Recipients []string `json:"recipients,omitempty"`
	// Finished is set when the recovery key and the join commands have been printed.
	Finished bool `json:"finished"`

	path string
}

func readInitRecord(controllerDir string) (_ *InitRecord, found bool, _ error) {
	record := &InitRecord{path: filepath.Join(controllerDir, recordFile)}
	data, err := os.ReadFile(record.path)
	if errors.Is(err, fs.ErrNotExist) {
		return record, false, nil
	}
	if err == nil {
		err = json.Unmarshal(data, record)
	}
	if err != nil {
		return nil, false, fmt.Errorf("read %s: %w; to start the daemons without it, run `muster host start`", record.path, err)
	}
	return record, true, nil
}

// IsUnshownKey reports whether a recovery key is that of an interrupted run.
func (r *InitRecord) IsUnshownKey(recipient string) bool {
	return !r.Finished && slices.Contains(r.Recipients, recipient)
}

// Save writes the record durably.
func (r *InitRecord) Save() error { return saveRecord(r.path, r) }

func saveRecord[R *InitRecord | restoreRecord](path string, record R) error {
	data, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteDurable(path, append(data, '\n'), 0o600)
}
