package node

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/internal/writequeue"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// Files in a step's directory beside the supervisor's.
const (
	recordFile   = "step"
	reportedFile = "reported"
)

// highestFile in the agent's directory has the highest job id of attempts that were forgotten.
const highestFile = "highest"

// recordStore names, writes and removes the files of attempts and steps in the agent's directory. It never changes.
type recordStore struct {
	dir, node string
	isKeeper  bool
	log       *slog.Logger
	writes    *writequeue.Queue
}

func stepsDir(agentDir string) string    { return filepath.Join(agentDir, "steps") }
func attemptsDir(agentDir string) string { return filepath.Join(agentDir, "attempts") }

func label(key attemptKey, step uint32) string {
	return fmt.Sprintf("%d.%d.%d", key.job, key.attempt, step)
}

// loadInstance reads who the agent is, or makes a new nonce if the machine was booted since. reborn says that there was
// an instance of an earlier boot.
func loadInstance(path, boot string) (_ *apiv1.Instance, reborn bool, _ error) {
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

func attemptFile(r *nodev1.AttemptRecord) string {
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

// age is how long ago a wall-clock time was; times in the future count as now.
func age(t time.Time) time.Duration { return max(0, time.Since(t)) }

// writeStep writes a step's record. Records need not survive a crash of the machine, which ends everything that they describe.
func writeStep(dir string, record *nodev1.StepRecord) error {
	if err := protofile.Write(filepath.Join(dir, recordFile), record); err != nil {
		return fmt.Errorf("write a step's record: %w", err)
	}
	return nil
}

func (store recordStore) stepDir(order *nodev1.DesiredAttempt) string {
	return filepath.Join(stepsDir(store.dir), label(keyOf(order.GetJob().GetId(), order.GetFence()), order.GetSteps()[0].GetStep().GetId()))
}

// cookie marks every process of a step. It depends on nothing that could be lost, so that an agent whose directory was
// emptied still finds leftovers, and on the directory's path, so that clusters on one machine leave each other alone.
func (store recordStore) cookie(order *nodev1.DesiredAttempt) string {
	f := order.GetFence()
	h := sha256.Sum256(fmt.Appendf(nil, "%s\x00%s\x00%d.%d.%d.%d.%d", store.dir, store.node, order.GetJob().GetId(),
		f.GetIncarnation(), f.GetAttempt(), f.GetPlacement(), order.GetSteps()[0].GetStep().GetId()))
	return hex.EncodeToString(h[:16])
}

func (store recordStore) writeAttempt(r *nodev1.AttemptRecord) error {
	if store.isKeeper && r.GetReaped() && !r.GetAcknowledged() {
		return nil // the report is in a journal that no agent reads
	}
	data, err := proto.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode an attempt's record: %w", err)
	}
	path := filepath.Join(attemptsDir(store.dir), attemptFile(r))
	if done, err := overwrite(path, data); done || err != nil {
		return err
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		return fmt.Errorf("write an attempt's record: %w", err)
	}
	return nil
}

// markReported notes in a step's directory that its end is in the journal. A lost note costs a second report.
func (store recordStore) markReported(dir string) {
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

// saveAttempt writes the attempt's record. If the disk is full the attempt goes on: its steps say so when they are prepared,
// and without the record the node only forgets sooner that it has ended. Agent.mu is held.
func (store recordStore) saveAttempt(at *attempt) {
	record := proto.CloneOf(at.record)
	store.write("an attempt's record could not be written", record.GetJobId(), func() error { return store.writeAttempt(record) })
}

// write changes a job's file under Agent.mu, without waiting for a file system that hangs. It logs an error with the failure text.
func (store recordStore) write(failure string, job uint32, change func() error) {
	store.writes.Do(func() {
		if err := change(); err != nil {
			store.log.Error(failure, "job", job, "err", err)
		}
	})
}

func (store recordStore) noticeFile(job, attempt uint32) string {
	return notice.Path(filepath.Join(store.dir, "notices"), job, attempt)
}

// remove deletes the files of forgotten items. The highest job id is saved first, because their records prove it.
func (store recordStore) remove(items []finishedItem, highestJob uint32) {
	if slices.ContainsFunc(items, func(item finishedItem) bool { return item.step == nil }) {
		if err := atomicfile.WriteDurable(filepath.Join(store.dir, highestFile), fmt.Appendln(nil, highestJob), 0o600); err != nil {
			store.log.Error("cannot save the highest job id", "err", err)
		}
	}
	for _, item := range items {
		for _, s := range item.steps() {
			if s.dir == "" {
				continue
			}
			if err := os.RemoveAll(s.dir); err != nil {
				store.log.Error("cannot remove the directory of a finished step", "dir", s.dir, "err", err)
			}
		}
		if item.step != nil {
			continue
		}
		err := os.Remove(filepath.Join(attemptsDir(store.dir), attemptFile(item.attempt.record)))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			store.log.Error("cannot remove the record of a finished attempt", "job", item.key.job, "err", err)
		}
	}
}

// readHighestJob returns the highest job id of the attempts that were removed.
func (store recordStore) readHighestJob() (uint32, error) {
	data, err := os.ReadFile(filepath.Join(store.dir, highestFile))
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
