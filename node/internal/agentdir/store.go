package agentdir

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/internal/writequeue"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Files in a step's directory beside the supervisor's.
const (
	RecordFile   = "step"
	reportedFile = "reported"
)

// HighestFile in the agent's directory has the highest job id of attempts that were forgotten.
const HighestFile = "highest"

// Store names, writes and removes the files of attempts and steps in the agent's directory. It is safe for concurrent use.
type Store struct {
	dir, node string
	isKeeper  bool
	log       *slog.Logger
	writes    *writequeue.Queue
}

// NewStore returns the store of a node's agent or lease keeper.
func NewStore(dir, node string, isKeeper bool, log *slog.Logger) Store {
	return Store{dir: dir, node: node, isKeeper: isKeeper, log: log, writes: new(writequeue.Queue)}
}

// Wait returns when all calls of Write have taken effect.
func (store Store) Wait() { store.writes.Wait() }

// StepsDir has a directory for each step.
func StepsDir(agentDir string) string { return filepath.Join(agentDir, "steps") }

// AttemptsDir has the record of each attempt.
func AttemptsDir(agentDir string) string { return filepath.Join(agentDir, "attempts") }

// AttemptFile is the name of an attempt's record.
func AttemptFile(r *nodev1.AttemptRecord) string {
	return hook.Name(r.GetJobId(), r.GetFence())
}

// page is how much one write puts into the page cache at once: a kill comes before or after it.
const page = 4096

// overwrite writes a small record that only grew over the old one: a file system takes long to find a new inode where others
// were just given back, and a record changes four times in a short life. false if the file must be replaced.
func overwrite(path string, data []byte) (done bool, _ error) {
	if len(data) > page {
		return false, nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return false, nil // it is new, or whatever is wrong shows when it is replaced
	}
	info, err := f.Stat()
	if err != nil || info.Size() > int64(len(data)) {
		return false, f.Close()
	}
	n, err := f.WriteAt(data, 0)
	if err = errors.Join(err, f.Close()); err != nil {
		if n > 0 {
			return false, fmt.Errorf("write an attempt's record: %w", err)
		}
		return false, nil
	}
	return true, nil
}

// WriteStep writes a step's record.
func WriteStep(dir string, record *nodev1.StepRecord) error {
	if err := protofile.Write(filepath.Join(dir, RecordFile), record); err != nil {
		return fmt.Errorf("write a step's record: %w", err)
	}
	return nil
}

// StepDir is the directory of an order's one step.
func (store Store) StepDir(order *nodev1.DesiredAttempt) string {
	return filepath.Join(StepsDir(store.dir), workorder.KeyOf(order).Label(workorder.StepID(order)))
}

// Cookie marks every process of a step. It depends on nothing that could be lost, so that an agent whose directory was
// emptied still finds leftovers, and on the directory's path, so that clusters on one machine leave each other alone.
func (store Store) Cookie(order *nodev1.DesiredAttempt) string {
	f := order.GetFence()
	h := sha256.Sum256(fmt.Appendf(nil, "%s\x00%s\x00%d.%d.%d.%d.%d", store.dir, store.node, order.GetJob().GetId(),
		f.GetIncarnation(), f.GetAttempt(), f.GetPlacement(), order.GetSteps()[0].GetStep().GetId()))
	return hex.EncodeToString(h[:16])
}

func (store Store) writeAttempt(r *nodev1.AttemptRecord) error {
	if store.isKeeper && r.GetReaped() && !r.GetAcknowledged() {
		return nil // the report is in a journal that no agent reads
	}
	data, err := proto.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode an attempt's record: %w", err)
	}
	path := filepath.Join(AttemptsDir(store.dir), AttemptFile(r))
	if done, err := overwrite(path, data); done || err != nil {
		return err
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		return fmt.Errorf("write an attempt's record: %w", err)
	}
	return nil
}

// MarkReported notes in a step's directory that its end is in the journal. A lost note costs a second report.
func (store Store) MarkReported(dir string) {
	path := filepath.Join(dir, reportedFile)
	if os.Link(filepath.Join(dir, run.LockFile), path) == nil { // Only the name counts, and a link needs no inode.
		return
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = f.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		store.log.Warn("a step's directory could not be marked as reported", "dir", dir, "err", err)
	}
}

// Write changes a job's file without waiting for a file system that hangs. It logs an error with the failure text.
func (store Store) Write(failure string, job uint32, change func() error) {
	store.writes.Do(func() {
		if err := change(); err != nil {
			store.log.Error(failure, "job", job, "err", err)
		}
	})
}

// NoticeFile is where an attempt finds its termination notice.
func (store Store) NoticeFile(job, attempt uint32) string {
	return notice.Path(filepath.Join(store.dir, "notices"), job, attempt)
}

// ReadHighestJob returns the highest job id of the attempts that were removed.
func (store Store) ReadHighestJob() (uint32, error) {
	data, err := os.ReadFile(filepath.Join(store.dir, HighestFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the highest job id: %w", err)
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(data)), 10, 32)
	if err != nil {
		store.log.Warn("cannot parse the highest job id", "content", string(data), "err", err)
	}
	return uint32(n), nil
}

// leavePoll is the pause between looks whether the supervisor of an earlier placement has left.
const leavePoll = 5 * time.Millisecond

// MakeStepDir makes a step's directory. What an earlier placement left there is removed: it is over.
func MakeStepDir(ctx context.Context, dir string) error {
	for {
		if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
			break
		}
		if alive, err := run.Alive(dir); err != nil {
			return err
		} else if !alive {
			break
		}
		// The supervisor of an earlier placement, which has ended, is about to leave.
		if !wake.Sleep(ctx, leavePoll) {
			return fmt.Errorf("an earlier placement's supervisor is still in %s: %w", dir, ctx.Err())
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove what an earlier placement left: %w", err)
	}
	// The user passes through to the script, whatever umask the agent was started with; everything else is closed.
	err := os.Mkdir(dir, 0o711)
	if err == nil {
		err = os.Chmod(dir, 0o711)
	}
	if err != nil {
		return fmt.Errorf("make the step's directory: %w", err)
	}
	return nil
}

// SaveAttempt writes a copy of an attempt's record. If the disk is full the attempt goes on: its steps say so when they are prepared,
// and without the record the node only forgets sooner that it has ended.
func (store Store) SaveAttempt(record *nodev1.AttemptRecord) {
	record = proto.CloneOf(record)
	store.Write("an attempt's record could not be written", record.GetJobId(), func() error { return store.writeAttempt(record) })
}

// Remove deletes the directories of forgotten steps and the records of forgotten attempts. The highest job id is saved first, because
// those records prove it.
func (store Store) Remove(stepDirs []string, attempts []workorder.Key, highestJob uint32) {
	if len(attempts) > 0 {
		if err := atomicfile.WriteDurable(filepath.Join(store.dir, HighestFile), fmt.Appendln(nil, highestJob), 0o600); err != nil {
			store.log.Error("cannot save the highest job id", "err", err)
		}
	}
	for _, dir := range stepDirs {
		if err := os.RemoveAll(dir); err != nil {
			store.log.Error("cannot remove the directory of a finished step", "dir", dir, "err", err)
		}
	}
	for _, key := range attempts {
		err := os.Remove(filepath.Join(AttemptsDir(store.dir), hook.Name(key.Job, key.Fence())))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			store.log.Error("cannot remove the record of a finished attempt", "job", key.Job, "err", err)
		}
	}
}
