package notice

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// content is what a task reads.
type content struct {
	// Cause is "preemption", "drain", "maintenance", "resize", "replacement", "restart" or "time_limit".
	Cause string `json:"cause"`
	// Sentence is for people.
	Sentence string `json:"sentence"`
	// Time is when it was given, End when the job will be ended; RFC 3339.
	Time time.Time `json:"time"`
	End  time.Time `json:"end"`
}

// End is when the job will be ended, by the controllers' clock.
func End(n *apiv1.Notice) time.Time {
	return n.GetTime().AsTime().Add(time.Duration(n.GetLeadS()) * time.Second)
}

// InForce returns the notice that an attempt has now, or nil. If it has none yet, wait is the time until that of its time limit.
func InForce(order *nodev1.DesiredAttempt, now time.Time) (n *apiv1.Notice, wait time.Duration) {
	if order.GetNotice() != nil || order.GetLimitNotice() == nil {
		return order.GetNotice(), 0
	}
	if wait = order.LimitNotice.Time.AsTime().Sub(now); wait > 0 {
		return nil, wait
	}
	return order.LimitNotice, 0
}

// Path is the file for an attempt's notice in a directory of this package's own.
func Path(dir string, job, attempt uint32) string {
	return filepath.Join(dir, fmt.Sprintf("%d.%d.json", job, attempt))
}

// Write puts a notice into its file, in place of an older one, and gives it to the user. The directory is made if need be; users pass through it.
func Write(path string, uid, gid uint32, n *apiv1.Notice) error {
	data, err := json.Marshal(content{
		Cause:    notation.EnumWord(n.GetCause()),
		Sentence: n.GetSentence(), Time: n.GetTime().AsTime(), End: End(n),
	})
	if err != nil {
		return fmt.Errorf("encode a notice: %w", err)
	}
	return WriteFile(path, uid, gid, append(data, '\n'))
}

// WriteFile replaces a file in the directory of notices. Only the job's user can read it.
func WriteFile(path string, uid, gid uint32, data []byte) (err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return fmt.Errorf("make the directory of notices: %w", err)
	}
	if err := os.Chmod(filepath.Dir(path), 0o711); err != nil { // whatever umask the agent was started with
		return fmt.Errorf("let users through the directory of notices: %w", err)
	}
	if os.Geteuid() == 0 {
		err = atomicfile.WriteOwned(path, data, 0o400, int(uid), int(gid))
	} else {
		err = atomicfile.Write(path, data, 0o400)
	}
	if err != nil {
		return fmt.Errorf("write a notice: %w", err)
	}
	return nil
}

// Withdraw removes a notice; it is no error if there is none.
func Withdraw(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("withdraw a notice: %w", err)
	}
	return nil
}
