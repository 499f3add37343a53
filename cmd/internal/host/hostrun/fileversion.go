package hostrun

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// fileVersion is this controller's copy of the cluster file.
//
// Versions are ordered by their arrival. A number in the file could not order them: `helm rollback` brings an earlier file back
// unchanged, and must be applied.
type fileVersion struct {
	text   string
	Digest string `json:"digest"`
	// ArrivalTime is zero for the version that a new volume finds, whose age is unknown. That version replaces no other, so a
	// replaced controller or a restore undoes nothing.
	ArrivalTime time.Time `json:"arrival_time"`
}

// readFileVersion reads the cluster file, and keeps its arrival at notePath. The same text therefore stays as old as it was when
// a new pod or a boot script writes it again.
func readFileVersion(path, notePath string) (fileVersion, error) {
	text, writeTime, err := readWithWriteTime(path)
	if err != nil {
		return fileVersion{}, err
	}
	version := fileVersion{text: text, Digest: fmt.Sprintf("%x", sha256.Sum256([]byte(text)))}
	noted, err := readNote(notePath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fileVersion{}, err
	case noted.Digest == version.Digest:
		version.ArrivalTime = noted.ArrivalTime
		return version, nil
	case writeTime.After(noted.ArrivalTime):
		version.ArrivalTime = writeTime
	default: // The clock was set back, or a link now leads to an earlier file.
		version.ArrivalTime = noted.ArrivalTime.Add(time.Nanosecond)
	}
	note, err := json.Marshal(version)
	if err != nil {
		return fileVersion{}, err
	}
	return version, atomicfile.WriteDurable(notePath, note, 0o600)
}

// readWithWriteTime returns the time of the inode's last change. Unlike the modification time, `mv` and `cp -p` set it too.
func readWithWriteTime(path string) (string, time.Time, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", time.Time{}, err
	}
	defer file.Close()
	text, err := textfile.Read(path, file)
	if err != nil {
		return "", time.Time{}, err
	}
	info, err := file.Stat()
	if err != nil {
		return "", time.Time{}, err
	}
	return text, time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix()), nil
}

func readNote(path string) (fileVersion, error) {
	var noted fileVersion
	note, err := os.ReadFile(path)
	if err != nil {
		return noted, err
	}
	if err := json.Unmarshal(note, &noted); err != nil {
		return noted, fmt.Errorf("%s is damaged; delete it: %w", path, err)
	}
	return noted, nil
}
