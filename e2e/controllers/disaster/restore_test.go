package disaster

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/ops/backup/s3test"
)

func TestEveryControllerIsDestroyedAndTheClusterIsRestoredFromS3(t *testing.T) {
	t.Parallel()
	s3 := s3test.Start(t)
	s := newSite(t, 3, 3)
	s.Env = s3.Environment()
	s.startPageJobs()
	records := s.records("c1")
	s.Host("c1").Must("muster backup create " + s3.URL("muster"))
	unknown := s.continuePageJobs("c1")
	s.Host("n3").Kill()
	for _, name := range []string{"c1", "c2", "c3"} {
		s.Host(name).Wipe()
	}

	s.Follow(hosts.Page{Path: page, Sections: []string{"Restore from a backup"}, Replace: []string{"s3://backups/muster", s3.URL("muster")}})
	fresh := s.submit("c1", "fresh", "", "true")
	if id, _ := strconv.Atoi(fresh); id <= 1_000_000 {
		t.Errorf("the first job after the restore is %s", fresh)
	}
	s.awaitOutput("c1", "squeue -h -o %r -j "+fresh, "Restore")
	s.expectRuns(0, "fresh")
	s.RunPage(page, "Wait for the nodes", "Decide on held jobs", "Add controllers")
	s.awaitState("c2", fresh, "COMPLETED")
	if got := s.records("c3"); got != records || !strings.Contains(got, "step-7") || !strings.Contains(got, "physics") {
		t.Errorf("the records are\n%s\nwant\n%s", got, records)
	}
	s.finishPageJobs(unknown)
}

// The second restore starts from the same backup, at yet another address. Every node reports, so nothing needs an operator.
func TestNodesFollowARestoreToANewAddressAndOnlyJobsThatRanAreHeld(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	array := s.submit("c1", "array", "-a 1-4%1", "echo run >> element$SLURM_ARRAY_TASK_ID.runs; [ $SLURM_ARRAY_TASK_ID != 2 ] || "+
		"srun sh -c 'echo run >> step.runs; "+until("finish")+"'")
	s.awaitRun("step")
	s.Host("c1").Must("scontrol hold " + array + "_4")
	ran := s.submit("c1", "ran", "--hold", "true")
	s.Host("c1").Must("muster backup create lab.mbak; scontrol release " + ran)
	s.awaitState("c1", ran, "COMPLETED")
	s.expectRefusal("blank", "muster backup restore lab.mbak --key-file recovery.key", "the cluster is running")
	s.expectRefusal("c1", "muster backup restore lab.mbak --key-file recovery.key --yes", "the cluster is running")
	s.Host("c1").Wipe()

	s.Host("new1").Must("muster backup restore lab.mbak --key-file recovery.key")
	first := s.submit("new1", "first", "", "srun sh -c 'echo run >> first-step.runs; "+until("finish")+"'")
	s.awaitRun("first-step")
	s.expectRefusal("blank", "muster backup restore lab.mbak --key-file recovery.key", "the cluster is running")
	s.Host("new1").Wipe()

	s.Host("new2").Must("muster backup restore lab.mbak --key-file recovery.key")
	second := s.submit("new2", "second", "", "true")
	if second == first {
		t.Errorf("job id %s was given out twice", first)
	}
	s.write("finish", "")
	for _, job := range []string{first, second, array + "_2", array + "_3"} {
		s.awaitState("new2", job, "COMPLETED")
	}
	if held := s.Host("new2").Must("muster cluster held | tail -n +2"); strings.Contains(held, "\n") || !strings.HasPrefix(held, ran+" ") {
		t.Errorf("the held jobs are\n%s\nwant only job %s", held, ran)
	}
	s.expectRuns(1, "element1", "element2", "element3", "step", "ran", "first", "first-step", "second")
	s.expectRuns(0, "element4")
}

func TestAJobSubmittedWhileARestoreWaitedIsHeldAfterTheNextRestore(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	s.Host("c1").Must("muster backup create first.mbak")
	s.Host("n1").Must("muster host stop")
	s.Host("c1").Wipe()
	s.Host("c1").Must("muster backup restore first.mbak --key-file recovery.key")
	job := s.submit("c1", "once", "", "true")
	s.Host("c1").Must("muster backup create second.mbak")
	s.Host("n1").Must("muster host start")
	s.awaitState("c1", job, "COMPLETED")
	s.Host("c1").Wipe()

	s.Host("c1").Must("muster backup restore second.mbak --key-file recovery.key")

	s.awaitOutput("c1", "muster cluster held", "has run on node n1")
	s.expectRuns(1, "once")
}

func TestARestoreWarnsOfJobsThatItSuspendsAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	job := s.submit("c1", "paused", "", until("finish"))
	s.awaitRun("paused")
	s.Host("c1").Must("scontrol suspend " + job + " && muster backup create lab.mbak && scontrol resume " + job)
	s.Host("c1").Wipe()

	report := s.Host("c1").Must("muster backup restore lab.mbak --key-file recovery.key 2>&1")

	if !strings.Contains(report, "had suspended (1) are suspended again") {
		t.Errorf("the restore printed\n%s", report)
	}
	s.awaitOutput("c1", "squeue -h -t suspended -o %j", "paused")
	s.write("finish", "")
	s.Host("c1").Must("scontrol resume " + job)
	s.awaitState("c1", job, "COMPLETED")
	s.expectRuns(1, "paused")
}

func TestAJobThatSavedAndExitedOnANoticeIsNotCompletedByARestore(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	const exitsOnSignal = "trap 'exit 0' USR1; echo run >> trapped.runs; while :; do sleep 0.2; done"
	victim := s.submit("c1", "victim", "--requeue --signal=B:USR1@600", exitsOnSignal)
	dependent := s.submit("c1", "dependent", "--dependency=afterok:"+victim, "true")
	s.awaitRun("trapped")
	s.Host("c1").Must("muster backup create lab.mbak && muster nodes drain n1 --reason test --within 5")
	s.awaitState("c1", victim, "PENDING")
	s.Host("c1").Wipe()

	s.Host("c1").Must("muster backup restore lab.mbak --key-file recovery.key")

	s.awaitOutput("c1", "squeue -h -o %r -j "+victim, "JobHeldRestore")
	s.awaitState("c1", dependent, "PENDING")
	s.expectRuns(0, "dependent")
}

func TestAJobKeepsATimeLimitThatWasExtendedAfterTheBackup(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	const outlivesTheOldLimit = "sleep 62; echo run >> late.runs; "
	job := s.submit("c1", "extended", "--time=1", outlivesTheOldLimit+until("finish"))
	s.awaitRun("extended")
	s.Host("c1").Must("muster backup create lab.mbak && scontrol update JobId=" + job + " TimeLimit=30")
	s.Host("c1").Must(until("late.runs"))
	s.Host("c1").Wipe()

	s.Host("c1").Must("muster backup restore lab.mbak --key-file recovery.key")

	s.awaitState("c1", s.submit("c1", "settled", "", "true"), "COMPLETED")
	s.awaitOutput("c1", "squeue -h -o '%T %l' -j "+job, "RUNNING 30:00")
	s.write("finish", "")
	s.awaitState("c1", job, "COMPLETED")
}

func TestARestoreOnAFormerControllerUsesTheNewerCA(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	s.Host("c1").Must("muster backup create old.mbak && muster certs rotate-ca && muster backup create new.mbak")
	s.Host("c1").Wipe()
	s.Host("c1").Must("muster backup restore old.mbak --key-file recovery.key")

	// First the backup has the newer CA, and then the host has.
	for _, backup := range []string{"new", "old"} {
		report := s.Host("c1").Must("muster host stop && muster backup restore " + backup + ".mbak --key-file recovery.key --yes 2>&1")
		if warned := strings.Contains(report, "keeps its own CA"); warned != (backup == "old") {
			t.Errorf("the restore of the %s backup printed\n%s", backup, report)
		}
		s.awaitState("c1", s.submit("c1", backup, "", "true"), "COMPLETED")
	}
}

func TestARotationWritesABackupAndEveryCheckNamesTheCAOfAnOlderOne(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1, scheduled := s.Host("c1"), filepath.Join(s.Shared, "scheduled")
	c1.Must("muster backup schedule --destination " + scheduled + " && muster backup create old.mbak && muster certs rotate-ca")
	s.awaitOutput("c1", "muster backup verify "+scheduled, "(current)")
	s.expectRefusal("c1", "muster backup verify old.mbak --key-file recovery.key", "has replaced this backup's CA")
	c1.Must("muster backup schedule --off && muster certs rotate-ca")
	s.awaitOutput("c1", "muster doctor cluster", "the last backup is older than the rotation of the CA")
	c1.Must("muster backup create new.mbak && muster doctor cluster")
	c1.Wipe()

	const warning = "the certificates of n1 are from another CA"
	if report := c1.Must("muster backup restore old.mbak --key-file recovery.key 2>&1"); !strings.Contains(report, warning) {
		t.Errorf("the restore of the old backup printed\n%s", report)
	}
	s.awaitOutput("c1", "muster doctor cluster", "n1: the certificate is not from the cluster's CA")
	if report := c1.Must("muster host stop && muster backup restore new.mbak --key-file recovery.key --yes 2>&1"); strings.Contains(report, warning) {
		t.Errorf("the restore of the new backup printed\n%s", report)
	}
	s.awaitState("c1", s.submit("c1", "after", "", "true"), "COMPLETED")
}

func TestARestoreThatWasInterruptedWhileItReplacedTheCACanBeRepeated(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	tlsDir := c1.Layout.ControllerDir() + "/tls"
	c1.Must("muster backup create old.mbak && muster certs rotate-ca && muster backup create new.mbak && cp -r " + tlsDir + " new-tls")
	c1.Wipe()
	c1.Must("muster backup restore old.mbak --key-file recovery.key && muster host stop")

	// A restore of the new backup writes these files before the CA's key.
	c1.Must("cp new-tls/key.pem new-tls/cert.pem new-tls/ca.pem " + tlsDir)
	c1.Must("muster backup restore new.mbak --key-file recovery.key --yes && cmp new-tls/ca-key.pem " + tlsDir + "/ca-key.pem")
	s.awaitState("c1", s.submit("c1", "after", "", "true"), "COMPLETED")
}

func TestADamagedOrForeignBackupIsRefusedAndChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 0)
	s.Host("c1").Must("muster backup create lab.mbak; muster host stop")
	s.write("other.key", s.Host("other").Init("--no-jobs").RecoveryKey)
	s.Host("other").Must("muster host stop")
	good := s.read("lab.mbak")
	flipped := []byte(good)
	flipped[len(flipped)*3/4] ^= 1
	s.write("flipped.mbak", string(flipped))
	s.write("short.mbak", good[:len(good)-10])

	for _, c := range []struct{ host, arguments, message string }{
		{"blank", "flipped.mbak --key-file recovery.key", "damaged"},
		{"blank", "short.mbak --key-file recovery.key", "truncated"},
		{"blank", "recovery.key --key-file recovery.key", "not a"},
		{"blank", "lab.mbak --key-file other.key", "key"},
		{"blank", "lab.mbak", "the recovery key is needed"},
		{"blank", "lab.mbak --key-file recovery.key --cluster-id 0123", "0123"},
		{"other", "lab.mbak --key-file recovery.key --yes", "belongs to another cluster"},
		{"c1", "lab.mbak --key-file recovery.key", "not confirmed"},
	} {
		s.expectRefusal(c.host, "muster backup restore "+c.arguments, c.message)
	}
	if left, err := os.ReadDir(s.Host("blank").Layout.Root); err != nil || len(left) > 0 {
		t.Errorf("the blank host has %v: %v", left, err)
	}
	if out := s.Host("c1").Must("echo y | muster backup restore lab.mbak --key-file recovery.key"); !strings.Contains(out, "The old files are in") {
		t.Errorf("a confirmed restore over the host's own state:\n%s", out)
	}
}
