package history

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestLeaderIsKilledWhileItArchivesAndNoRecordIsLostOrDuplicated(t *testing.T) {
	s := newSite(t)
	s.configure(&apiv1.Settings{ArchiveAfterS: 3600})
	ids := s.cancelMany("sweep", 12_000)
	s.configure(&apiv1.Settings{ArchiveAfterS: 1})
	left, interrupted := len(ids), 0
	for range 2 {
		leader, before := s.Process(s.Leader()), left
		if before == 0 {
			break
		}
		s.Eventually(patience, "a batch has left the state", func() bool {
			left = s.finishedInState()
			return left < before
		})
		s.Dev("kill", leader.Name)
		if left = s.finishedInState(); left > 0 {
			interrupted++
		}
		s.expectListed(s.api, "sweep", ids)
		s.Dev("start", leader.Name)
		left = s.finishedInState()
	}
	if interrupted == 0 {
		t.Fatal("archiving was over before the leader was killed")
	}
	s.awaitArchived()
	s.expectEverywhere("sweep", ids, controllers...)
}

func TestStoresAreRepairedFromEachOther(t *testing.T) {
	s := newSite(t)
	ids := s.cancelMany("old", 300)
	s.awaitArchived()
	s.expectEverywhere("old", ids, controllers...)

	s.part("a controller that was down fetches what it missed", func(s *site) {
		s.Dev("kill", "c3")
		missed := s.cancelMany("missed", 300)
		s.awaitArchived()
		s.Dev("start", "c3")
		s.expectEverywhere("missed", missed, "c3")
	})
	s.part("a deleted or damaged file is fetched again", func(s *site) {
		s.check(os.Rename(s.historyDir("c1"), filepath.Join(s.Dir, "lost")))
		s.Dev("stop", "c2")
		path := filepath.Join(s.historyDir("c2"), "history.db")
		content, err := os.ReadFile(path)
		s.check(err)
		s.check(os.WriteFile(path, []byte(strings.ReplaceAll(string(content), "old", "odd")), 0o600))
		s.Dev("start", "c2")
		_, err = s.Direct(s.Process("c2").Address).Jobs().GetJob(s.t.Context(), &apiv1.GetJobRequest{JobId: ids[0]})
		s.check(err)
		for _, name := range []string{filepath.Join(s.historyDir("c1"), "history.db"), path + ".damaged"} {
			s.Eventually(patience, name+" exists", func() bool { _, err := os.Stat(name); return err == nil })
		}
		s.expectEverywhere("old", ids, "c1", "c2")
	})
	s.part("nothing leaves the state while only one controller can store it", func(s *site) {
		holder := s.Leader()
		blocked := slices.DeleteFunc(slices.Clone(controllers), func(name string) bool { return name == holder })
		for _, name := range blocked {
			s.Dev("kill", name)
			s.check(os.RemoveAll(s.historyDir(name)))
			s.check(os.WriteFile(s.historyDir(name), nil, 0o600))
			s.Dev("start", name)
		}
		waiting := s.cancelMany("waiting", 10)
		s.Eventually(patience, "the leader has tried in vain", func() bool {
			return strings.Contains(s.Dev("logs", s.Leader()), "fewer than a quorum") || s.finishedInState() == 0
		})
		if inState := s.finishedInState(); inState != len(waiting) {
			s.t.Fatalf("the state has %d of %d jobs", inState, len(waiting))
		}
		if refusal := s.Run(s.Dir, "muster", "cluster", "members", "remove", holder); !strings.Contains(refusal.Stderr, "job history") {
			s.t.Fatalf("removing the only controller with the history: exit %d\n%s", refusal.Code, refusal.Stderr)
		}
		for _, name := range blocked {
			s.check(os.Remove(s.historyDir(name)))
		}
		s.awaitArchived()
		s.expectEverywhere("waiting", waiting, controllers...)
	})
	s.part("replacing every controller loses nothing", func(s *site) {
		for _, name := range controllers {
			s.Dev("kill", name)
			s.check(os.RemoveAll(s.historyDir(name)))
			s.Dev("rejoin", name)
			s.Eventually(patience, "the new member has replaced the former one", func() bool {
				members := s.describe().Members
				return len(members) == len(controllers) && !slices.ContainsFunc(members, func(m *apiv1.Member) bool { return !m.Voter })
			})
		}
		s.expectEverywhere("old", ids, controllers...)
	})
	s.part("lost history is an error until an operator accepts the loss", func(s *site) {
		for _, name := range controllers {
			s.Dev("kill", name)
		}
		for _, name := range controllers {
			s.check(os.RemoveAll(s.historyDir(name)))
		}
		s.Dev("up")
		var remedy []string
		s.Eventually(patience, "the error names the remedy", func() bool {
			ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
			defer cancel()
			_, err := s.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: ids[0]})
			if err == nil || errdetail.Reason(err) == "JOB_UNKNOWN" {
				s.t.Fatalf("an incomplete store answers: %v", err)
			}
			remedy = regexp.MustCompile(`history_lost_until to (\d+)`).FindStringSubmatch(errdetail.Sentence(err))
			return remedy != nil
		})
		pending := s.sbatch("--hold", "--wrap", "true")
		s.expect(s.Must(s.Dir, "squeue", "-h", "-o", "%i"), pending)
		lostUntil, err := strconv.ParseUint(remedy[1], 10, 64)
		s.check(err)
		s.configure(&apiv1.Settings{HistoryLostUntil: lostUntil})
		later := s.cancelMany("later", 10)
		s.awaitArchived()
		s.expectEverywhere("later", later, controllers...)
	})
}

func TestSurvivorKeepsTheHistory(t *testing.T) {
	s := newSite(t)
	ids := s.cancelMany("old", 10)
	s.awaitArchived()
	s.expectEverywhere("old", ids, controllers...)
	for _, name := range controllers {
		s.Dev("kill", name)
	}
	s.Must(s.Dir, "muster", "cluster", "recover", "--yes", "--dir", filepath.Join(s.Dir, "c1"))
	s.Dev("start", "c1")
	later := s.cancelMany("later", 10)
	s.awaitArchived()
	s.Dev("rejoin", "c2")
	s.expectEverywhere("old", ids, "c1", "c2")
	s.expectEverywhere("later", later, "c1", "c2")
}

func TestRestoreOfABackupBringsBackTheHistory(t *testing.T) {
	s := hosts.OnLoopback(t)
	c1, replacement := s.Host("c1"), s.Host("new")
	key := c1.Init("--no-jobs").RecoveryKey
	if err := os.WriteFile(filepath.Join(s.Shared, "recovery.key"), []byte(key+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Host("n1").Must("muster join --agent-option cpus=4 " + s.Token("node"))
	c1.Must(`muster export | grep -v '^settings: {}' > cluster.yaml
		grep -q '^settings:' cluster.yaml || echo settings: >> cluster.yaml
		sed -i 's/^settings:.*/&\n  archive_after_s: 1/' cluster.yaml; muster apply -f cluster.yaml`)
	job := c1.Must("sbatch --parsable --mem=10M --wait -J before --wrap 'echo kept'")
	s.Eventually("the job is archived", func() bool { return !strings.Contains(c1.Must("muster cluster status --json"), "COMPLETED") })
	if wrote := c1.Must("muster backup create lab.mbak"); !strings.Contains(wrote, "history") {
		t.Errorf("the backup does not mention the history: %s", wrote)
	}
	c1.Wipe()

	replacement.Must("muster backup restore lab.mbak --key-file recovery.key")
	if got := replacement.Must("sacct -nXP -o JobName,State -j " + job); got != "before|COMPLETED" {
		t.Errorf("sacct shows %q", got)
	}
	if got := replacement.Must("scontrol write batch_script " + job + " -"); !strings.Contains(got, "echo kept") {
		t.Errorf("the script is %q", got)
	}
}
