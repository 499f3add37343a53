package runlog

import (
	"errors"
	"os"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func revision(index uint64) *apiv1.Revision { return &apiv1.Revision{Incarnation: 1, Index: index} }

// filled returns a log that began at revision 1, in which job n was forgotten at revision n.
func filled(t *testing.T, maxBytes int64, jobs uint32) Log {
	t.Helper()
	log := At(t.TempDir())
	log.maxBytes = maxBytes
	err := log.Begin(revision(1), true)
	for job := uint32(2); job < 2+jobs; job++ {
		err = errors.Join(err, log.Append([]*logv1.PastAttempt{{JobId: job}}, revision(uint64(job))))
	}
	if err != nil {
		t.Fatal(err)
	}
	return log
}

func TestAFullLogClaimsOnlyWhatItStillHas(t *testing.T) {
	c := filled(t, 200, 100).Read()
	oldest, newest := c.Entries[0].Attempt.JobId, c.Entries[len(c.Entries)-1].Attempt.JobId
	if len(c.Entries) > 20 || newest != 101 || c.Since.Index != uint64(oldest-1) || c.FirstJoin {
		t.Fatalf("jobs %d to %d, complete since %v, first join %v", oldest, newest, c.Since, c.FirstJoin)
	}
}

func TestALogThatMayLackAttemptsBeginsAgainAndKeepsItsEntries(t *testing.T) {
	for name, spoil := range map[string]func(Log) error{
		"a reboot": Log.Interrupt,
		"a torn end": func(log Log) error {
			data, err := os.ReadFile(log.path)
			return errors.Join(err, os.WriteFile(log.path, append(data, 9, 1), 0o600))
		},
	} {
		log := filled(t, defaultMaxBytes, 3)
		if err := log.Begin(revision(40), false); err != nil || log.Read().Since.Index != 1 || !log.Read().FirstJoin {
			t.Fatalf("a complete log restarted: %v", err)
		}
		if err := spoil(log); err != nil || log.Read().Since != nil {
			t.Fatalf("after %s the log is complete since %v: %v", name, log.Read().Since, err)
		}
		if err := log.Begin(revision(50), false); err != nil {
			t.Fatal(err)
		}
		if c := log.Read(); c.Since.Index != 50 || len(c.Entries) != 3 {
			t.Errorf("after %s: %+v", name, c)
		}
	}
}
