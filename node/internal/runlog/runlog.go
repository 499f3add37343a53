package runlog

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// File is the log's name in the agent's directory.
const File = "runlog"

// defaultMaxBytes is room for about 80,000 attempts. When it is used up, the older half is dropped.
const defaultMaxBytes = 4 << 20

// Log is the file of one agent directory.
type Log struct {
	path     string
	maxBytes int64
}

// At returns the log of an agent directory. It touches no file.
func At(dir string) Log { return Log{path: filepath.Join(dir, File), maxBytes: defaultMaxBytes} }

// Contents is what a log holds.
type Contents struct {
	// Since is the revision after which the log is complete; nil if it cannot tell.
	Since *apiv1.Revision
	// FirstJoin says that the node had not joined before Since.
	FirstJoin bool
	// Entries are the attempts, oldest first.
	Entries []*nodev1.RunLogEntry
}

// Read returns what can be read. Damage costs the entries after it, and Since.
func (l Log) Read() Contents {
	data, err := os.ReadFile(l.path)
	if err != nil {
		return Contents{}
	}
	var c Contents
	for reader := bytes.NewReader(data); ; {
		entry := new(nodev1.RunLogEntry)
		isFirst := reader.Len() == len(data)
		err := protodelim.UnmarshalFrom(reader, entry)
		switch {
		case errors.Is(err, io.EOF):
			return c
		case err != nil, entry.Attempt == nil && !isFirst:
			return Contents{Entries: c.Entries}
		case entry.Attempt == nil:
			c.Since, c.FirstJoin = entry.Revision, entry.FirstJoin
		default:
			c.Entries = append(c.Entries, entry)
		}
	}
}

// Begin makes a log that is not complete since any revision complete from this one on.
func (l Log) Begin(revision *apiv1.Revision, firstJoin bool) error {
	c := l.Read()
	if c.Since != nil {
		return nil
	}
	c.Since, c.FirstJoin = revision, firstJoin
	return l.write(c)
}

// Interrupt records that attempts may be missing. The entries stay.
func (l Log) Interrupt() error {
	return l.write(Contents{Entries: l.Read().Entries})
}

// Append adds attempts that the agent is about to forget. seen is the newest revision that it has seen.
func (l Log) Append(attempts []*logv1.PastAttempt, seen *apiv1.Revision) error {
	var entries []*nodev1.RunLogEntry
	for _, attempt := range attempts {
		entries = append(entries, &nodev1.RunLogEntry{Revision: seen, Attempt: attempt})
	}
	size, err := l.appendEntries(entries)
	if err != nil {
		return errors.Join(err, l.remove())
	}
	if size <= l.maxBytes {
		return nil
	}
	c := l.Read()
	dropped := c.Entries[:len(c.Entries)/2]
	if c.Since != nil && len(dropped) > 0 {
		c.Since = laterOf(c.Since, dropped[len(dropped)-1].Revision)
	}
	return l.write(Contents{Since: c.Since, Entries: c.Entries[len(dropped):]})
}

func laterOf(a, b *apiv1.Revision) *apiv1.Revision {
	if b.GetIncarnation() > a.Incarnation || (b.GetIncarnation() == a.Incarnation && b.GetIndex() >= a.Index) {
		return b
	}
	return a
}

func (l Log) appendEntries(entries []*nodev1.RunLogEntry) (size int64, _ error) {
	data, err := encode(entries)
	if err != nil {
		return 0, err
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	if _, err = f.Write(data); err == nil {
		size, err = f.Seek(0, io.SeekCurrent)
	}
	return size, errors.Join(err, f.Close())
}

// write replaces the file. If that fails it removes the file, which may claim too much.
func (l Log) write(c Contents) error {
	header := &nodev1.RunLogEntry{Revision: c.Since, FirstJoin: c.FirstJoin}
	data, err := encode(append([]*nodev1.RunLogEntry{header}, c.Entries...))
	if err == nil {
		err = atomicfile.Write(l.path, data, 0o600)
	}
	if err != nil {
		return errors.Join(err, l.remove())
	}
	return nil
}

func (l Log) remove() error {
	return fspath.RemoveIfPresent(l.path)
}

func encode(entries []*nodev1.RunLogEntry) ([]byte, error) {
	var buffer bytes.Buffer
	for _, entry := range entries {
		if _, err := protodelim.MarshalTo(&buffer, entry); err != nil {
			return nil, err
		}
	}
	return buffer.Bytes(), nil
}
