package replica

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// stopError is about an entry at which the state machine stops.
type stopError struct {
	entry *raft.Log
	cause error
	// stack is set if the cause is a panic.
	stack []byte
}

func (e *stopError) Error() string {
	return fmt.Sprintf("log entry %d of term %d can't be applied: %v", e.entry.Index, e.entry.Term, e.cause)
}

func (e *stopError) Unwrap() error { return e.cause }

func (e *stopError) withRemedy(dir string) error {
	return fmt.Errorf("%w. If a majority of the controllers keeps working, upgrade this one or let it rejoin. Otherwise stop all of them, run "+
		"`muster-controller skip --dir %s --index %d` on each, and start them again; see docs/operator/recovery.md", e, dir, e.entry.Index)
}

// SkipEntry replaces the log entry at which a stopped member's state machine fails by an empty one of the same index and term, and says
// so to report. Every member that has the entry must skip it; the others receive the empty one. It refuses any other entry, because
// members that have applied that one would then differ. It may be interrupted and repeated.
func SkipEntry(dir string, index uint64, report io.Writer) error {
	survivor, err := readSurvivorBefore(dir, math.MaxUint64)
	stop, stops := errors.AsType[*stopError](err)
	_, notSkipped := os.Stat(skippedPath(dir, index))
	switch {
	case stops && stop.entry.Index != index:
		return fmt.Errorf("the log stops at another entry: %w", err)
	case stops:
	case err != nil:
		return err
	case notSkipped == nil:
		_, err = fmt.Fprintf(report, "entry %d was skipped already\n", index)
		return err
	case survivor.Last.Index < index:
		_, err = fmt.Fprintf(report, "nothing was skipped: this controller's log ends at entry %d. If %d is the right index, copy %s from another controller "+
			"before you start this one\n", survivor.Last.Index, index, skippedPath(dir, index))
		return err
	default:
		return fmt.Errorf("entry %d is not skipped, because this program can apply it: start the controller, or let it rejoin if the others have skipped the entry", index)
	}
	command, err := findFailingCommand(dir, stop.entry)
	if err != nil {
		return err
	}
	encoded, err := proto.Marshal(command)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteDurable(skippedPath(dir, index), encoded, 0o600); err != nil {
		return err
	}
	if err := guard(func() error { return emptyEntry(dbPath(dir), index) }); err != nil {
		return fmt.Errorf("rewrite %s: %w", dbPath(dir), err)
	}
	if _, err := fmt.Fprintf(report, "skipped entry %d, which failed at %s\nsuch commands are refused until you delete %s and restart the controller\n",
		index, describeCommand(command), skippedPath(dir, index)); err != nil {
		return err
	}
	if _, err = readSurvivorBefore(dir, math.MaxUint64); err != nil {
		return fmt.Errorf("the log stops at a later entry too: %w", err)
	}
	return nil
}

// findFailingCommand applies the commands of an entry one by one to the state before it. It returns an empty command if none fails by itself.
func findFailingCommand(dir string, entry *raft.Log) (*logv1.Command, error) {
	batch := &logv1.Batch{}
	before, err := readSurvivorBefore(dir, entry.Index)
	if err != nil || proto.Unmarshal(entry.Data, batch) != nil {
		return &logv1.Command{}, err
	}
	for i, command := range batch.Commands {
		data, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
		if err != nil || before.apply(&raft.Log{Index: entry.Index + uint64(i), Term: entry.Term, Data: data}) != nil {
			return command, err
		}
	}
	return &logv1.Command{}, nil
}

// emptyEntry makes an entry a no-op. The checksums form a chain, so the later entries are sealed again, in the same transaction.
func emptyEntry(path string, index uint64) (err error) {
	db, err := openDB(path, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	log, err := readMeta(db)
	if err != nil {
		return err
	}
	var records []*raft.Log
	var last seam
	for i := index; i <= log.last; i++ {
		entry := &raft.Log{}
		at, err := readEntry(db, i, entry)
		if err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		if i == index {
			last = seam{sum: at.before, bytes: at.bytes - uint64(len(entry.Data)+len(entry.Extensions))}
			entry.Type, entry.Data = raft.LogNoop, nil
		}
		entry, last = sealLog(entry, last)
		records = append(records, entry)
	}
	log.sum = last.sum
	return db.StoreLogs(append(records, sealEnds(log.logEnds)))
}

const skippedPrefix = "skipped-"

func skippedPath(dir string, index uint64) string {
	return filepath.Join(dir, fmt.Sprint(skippedPrefix, index))
}
