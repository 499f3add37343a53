package schedule

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/internal/teststate"
	"github.com/muster-hpc/muster/ops/backup/s3test"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// site is a cluster whose controllers share a real state machine. Tests choose the time of each round.
type site struct {
	*teststate.State
	t         *testing.T
	key       *backup.RecoveryKey
	leader    string
	store     store.Store
	mountFile string
}

func newSite(t *testing.T, clusterID string, schedule *apiv1.BackupSchedule) *site {
	s := &site{State: teststate.New(t, clusterID, fsm.MaxLevel), t: t, leader: "c1", mountFile: filepath.Join(t.TempDir(), "mount")}
	s.store = must(store.Open(schedule.Destination.Location, store.OptionsOf(schedule.Destination)))
	s.replaceKey()
	s.changeSchedule(schedule)
	return s
}

func inDirectory(dir string, keep, keepDays uint32) *apiv1.BackupSchedule {
	return &apiv1.BackupSchedule{Destination: &apiv1.BackupDestination{Location: dir}, Keep: &keep, KeepDays: &keepDays}
}

func (s *site) change(request *apiv1.ChangeBackupsRequest) {
	change := &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Request{Request: request}}
	s.MustApply(&logv1.Command{Op: &logv1.Command_ChangeBackups{ChangeBackups: change}})
}

func (s *site) changeSchedule(schedule *apiv1.BackupSchedule) {
	s.change(&apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Schedule{Schedule: schedule}})
}

func (s *site) replaceKey() {
	s.key = must(backup.NewRecoveryKey())
	old := s.View().Backups().GetKey().GetRecipient()
	s.change(&apiv1.ChangeBackupsRequest{Change: &apiv1.ChangeBackupsRequest_Key{Key: s.key.BackupKey()}, Replaces: old})
}

// controller is one controller's Cluster.
type controller struct {
	*site
	name string
}

func (c controller) IsLeader() bool                                { return c.leader == c.name }
func (c controller) BackupView(context.Context) (*fsm.View, error) { return c.View(), nil }

func (c controller) ReportBackup(_ context.Context, destination *apiv1.BackupDestination, outcome *apiv1.BackupOutcome) error {
	report := &logv1.ChangeBackups{Change: &logv1.ChangeBackups_Outcome{Outcome: outcome}, Destination: destination}
	return c.Apply(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: c.name},
		Op:        &logv1.Command_ChangeBackups{ChangeBackups: report},
	})
}

// tryRound runs a round of a freshly started controller, some time after the epoch.
func (s *site) tryRound(name string, after time.Duration) (time.Duration, error) {
	scheduler := &Scheduler{
		Cluster:    controller{site: s, name: name},
		Controller: backup.Controller{Name: name, TLSDir: s.t.TempDir()},
		Log:        slog.New(slog.DiscardHandler),
		MountFile:  s.mountFile,
	}
	return scheduler.runRound(s.t.Context(), teststate.Epoch.Add(after))
}

func (s *site) round(name string, after time.Duration) time.Duration {
	s.t.Helper()
	wait, err := s.tryRound(name, after)
	if err != nil {
		s.t.Fatal(err)
	}
	return wait
}

func (s *site) archives() []store.Archive { return must(store.ListArchives(s.t.Context(), s.store)) }

// expect compares the stored backups, oldest first, each as "CONTROLLER+TIME".
func (s *site) expect(want ...string) {
	s.t.Helper()
	var got []string
	for _, archive := range s.archives() {
		got = append(got, archive.Header.Controller+"+"+archive.Header.Time.Sub(teststate.Epoch).String())
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("the store has %v, want %v", got, want)
	}
}

func (s *site) failure() string { return s.View().Backups().Outcomes[0].FailureMessage }

func truncate(t *testing.T, archive store.Archive) {
	if err := os.Truncate(archive.Location, archive.Size-1); err != nil {
		t.Fatal(err)
	}
}

func TestEachControllerWritesOncePerIntervalAcrossRestarts(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 24, 7))
	s.round("c1", 0)
	s.round("c2", time.Minute)
	if wait := s.round("c1", 20*time.Minute); wait > 40*time.Minute || wait < 30*time.Minute {
		t.Errorf("the next backup is due in %v, want 40m", wait)
	}
	s.round("c1", time.Hour)
	s.expect("c1+0s", "c2+1m0s", "c1+1h0m0s")
	newest := s.archives()[2]
	if recorded := s.View().Backups().Last; recorded.Location != newest.Location || recorded.Host != "c1" {
		t.Errorf("the last backup on record is %v, want %s", recorded, newest.Location)
	}
	content := must(os.Open(newest.Location))
	defer content.Close()
	must(backup.Load(content, s.key, backup.LoadOptions{ClusterID: "cluster-1"}))
}

func TestS3GetsOneBackupPerIntervalAcrossLeaders(t *testing.T) {
	server := s3test.Start(t)
	schedule := &apiv1.BackupSchedule{Destination: server.Options().Destination(server.URL("lab")), Keep: proto.Uint32(2)}
	s := newSite(t, "cluster-1", schedule)
	s.round("c2", 0)
	s.expect()
	s.round("c1", 0)
	s.leader = "c2"
	s.round("c2", 10*time.Minute)
	s.expect("c1+0s")
	s.round("c2", time.Hour)
	s.round("c2", 2*time.Hour)
	s.expect("c2+1h0m0s", "c2+2h0m0s")
}

func TestNewKeyDamageOrAWrongClockBringsANewBackupAtOnce(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 24, 7))
	s.round("c1", 100*time.Hour)
	s.round("c1", 0)
	s.replaceKey()
	s.round("c1", time.Minute)
	truncate(t, s.archives()[1])
	s.round("c1", 2*time.Minute)
	s.expect("c1+0s", "c1+1m0s", "c1+2m0s", "c1+100h0m0s")
}

func TestANewCABringsANewBackupAtOnce(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 24, 7))
	scheduler := &Scheduler{
		Cluster:    controller{site: s, name: "c1"},
		Controller: backup.Controller{Name: "c1", TLSDir: t.TempDir()},
		Log:        slog.New(slog.DiscardHandler),
	}
	for minute := range 2 {
		before, ca := scheduler.currentPolicy(), must(pki.NewCA("lab"))
		if err := ca.Save(scheduler.Controller.TLSDir); err != nil {
			t.Fatal(err)
		}
		if scheduler.currentPolicy().equal(before) {
			t.Error("the scheduler sleeps through the change of the CA")
		}
		for _, after := range []time.Duration{0, time.Second} {
			must(scheduler.runRound(t.Context(), teststate.Epoch.Add(time.Duration(minute)*time.Minute+after)))
		}
		if archives := s.archives(); len(archives) != minute+1 || archives[minute].Header.CAPin != ca.Pin().String() {
			t.Fatalf("with CA %s the store has %+v", ca.Pin(), archives)
		}
	}
}

func TestRetentionKeepsTheNewestAndOneForEachDay(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 2, 3))
	for hours := time.Duration(0); hours <= 78; hours += 6 { // the epoch is at noon
		s.round("c1", hours*time.Hour)
	}
	s.expect("c1+30h0m0s", "c1+54h0m0s", "c1+72h0m0s", "c1+78h0m0s")
}

func TestRetentionDeletesOnlyItsOwnScheduledBackups(t *testing.T) {
	dir := t.TempDir()
	s := newSite(t, "cluster-1", inDirectory(dir, 1, 0))
	s.round("c1", 0)
	first := s.archives()[0]
	if err := os.Link(first.Location, filepath.Join(dir, "keep-"+first.Name)); err != nil {
		t.Fatal(err)
	}
	newSite(t, "cluster-2", inDirectory(dir, 1, 0)).round("c1", time.Minute)
	s.round("c2", 2*time.Minute)
	manual := backup.Source{View: s.View(), Controller: "c1", Time: teststate.Epoch.Add(3 * time.Minute)}
	must(s.store.Put(t.Context(), store.FileName(manual.Header(s.key.BackupKey())), func(w io.Writer) error {
		_, err := backup.Write(w, manual, s.key.BackupKey())
		return err
	}))
	s.round("c1", time.Hour)
	s.round("c1", 2*time.Hour)
	s.expect("c1+0s", "c1+1m0s", "c2+2m0s", "c1+3m0s", "c1+2h0m0s")
}

func TestTheBackupsOfARemovedControllerExpire(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 2, 0))
	s.round("c2", 0)
	s.round("c2", time.Hour)
	removal := &logv1.AnnounceMember{Member: &apiv1.Member{Id: "id-c2", Name: "c2"}, Remove: true}
	s.MustApply(&logv1.Command{Op: &logv1.Command_AnnounceMember{AnnounceMember: removal}})
	s.round("c1", 61*time.Minute)
	s.expect("c2+1h0m0s", "c1+1h1m0s")
	s.round("c1", 3*time.Hour)
	s.expect("c1+1h1m0s", "c1+3h0m0s")
}

func TestARestoredClusterDeletesNoBackupFromBeforeTheRestore(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 3, 0))
	for hours := range time.Duration(3) {
		s.round("c1", hours*time.Hour)
	}

	s.MustApply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: s.View().Incarnation() + 1}}})
	s.changeSchedule(&apiv1.BackupSchedule{Keep: proto.Uint32(1)})
	s.round("c1", 3*time.Hour)
	s.round("c1", 4*time.Hour)

	s.expect("c1+0s", "c1+1h0m0s", "c1+2h0m0s", "c1+4h0m0s")
}

// inSmallFileSystem runs the test again in namespaces of its own, and there returns a tmpfs of 160 MiB.
func inSmallFileSystem(t *testing.T) (dir string, isInside bool) {
	const variable = "MUSTER_TEST_SMALL_FILE_SYSTEM"
	if dir := os.Getenv(variable); dir != "" {
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=160m"); err != nil {
			t.Skipf("needs a tmpfs: %v", err)
		}
		return dir, true
	}
	command := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	command.Env = append(os.Environ(), variable+"="+t.TempDir())
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	output, err := command.CombinedOutput()
	switch {
	case errors.As(err, new(*exec.ExitError)):
		t.Fatalf("%s", output)
	case err != nil || strings.Contains(string(output), "--- SKIP"):
		t.Skipf("needs user namespaces: %v\n%s", err, output)
	}
	return "", false
}

func TestFullDiskIsReportedAndTheLastGoodBackupStays(t *testing.T) {
	dir, isInside := inSmallFileSystem(t)
	if !isInside {
		return
	}
	s := newSite(t, "cluster-1", inDirectory(dir, 3, 0))
	for hours := range time.Duration(3) {
		s.round("c1", hours*time.Hour)
	}
	truncate(t, s.archives()[2])
	s.changeSchedule(&apiv1.BackupSchedule{Keep: proto.Uint32(1)})
	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, 40<<20), 0o600); err != nil { // a backup would fit, but only into the reserve
		t.Fatal(err)
	}
	if _, err := s.tryRound("c1", 3*time.Hour); !errors.Is(err, store.ErrDiskFull) || !strings.Contains(s.failure(), "the disk is full") {
		t.Errorf("the round returns %v and reports %q", err, s.failure())
	}
	s.expect("c1+1h0m0s", "c1+2h0m0s")
	if files := must(os.ReadDir(dir)); len(files) != 3 {
		t.Errorf("the failed backup left files: %v", files)
	}

	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	s.round("c1", 4*time.Hour)
	s.expect("c1+4h0m0s")
	if s.failure() != "" {
		t.Errorf("the failure is still on record: %s", s.failure())
	}
}

func TestALostBackupIsReplacedOrReportedWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "backups")
		s := newSite(t, "cluster-1", inDirectory(dir, 24, 7))
		scheduler := &Scheduler{
			Cluster:    controller{site: s, name: "c1"},
			Controller: backup.Controller{Name: "c1", TLSDir: t.TempDir()},
			Log:        slog.New(slog.DiscardHandler),
		}
		go scheduler.repeatRounds(t.Context())
		synctest.Wait()
		waitAfter := func(err error) {
			time.Sleep(must(time.Minute, err))
			synctest.Wait()
		}
		for name, lose := range map[string]func(string) error{"deleted": os.Remove, "cut": func(path string) error { return os.Truncate(path, 9) }} {
			waitAfter(lose(s.View().Backups().Last.Location))
			if err := store.Check(t.Context(), s.store, filepath.Base(s.View().Backups().Last.Location)); err != nil {
				t.Fatalf("the backup on record was %s: %v", name, err)
			}
		}
		waitAfter(errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)))
		if s.failure() == "" {
			t.Error("the loss of the directory is not reported")
		}
	})
}

func TestADirectoryThatHasLostItsMountIsAFailureUntilTheScheduleChanges(t *testing.T) {
	s := newSite(t, "cluster-1", inDirectory(t.TempDir(), 24, 7))
	s.round("c1", 0)
	setting, _, _ := strings.Cut(string(must(os.ReadFile(s.mountFile))), "\n")
	if err := os.WriteFile(s.mountFile, []byte(setting+"\n/share"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := s.tryRound("c1", 2*time.Hour); err == nil || !strings.Contains(s.failure(), "/share is no longer mounted") {
		t.Fatalf("%v, %q", err, s.failure())
	}
	s.expect("c1+0s")
	s.changeSchedule(inDirectory(t.TempDir(), 24, 7))
	s.round("c1", 2*time.Hour)
}
