package mail

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/replica/replicatest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// testCluster is a real state machine without Raft, whose mail program is a script that works in dir.
type testCluster struct {
	*replicatest.Log
	t             *testing.T
	dir           string
	hasLostQuorum atomic.Bool
}

// recordCall appends a call's arguments to the file "calls".
const recordCall = `printf '%s\n' "$#|$1|$2|$3" >> calls`

func newTestCluster(t *testing.T, script string) *testCluster {
	c := &testCluster{t: t, dir: t.TempDir(), Log: replicatest.NewLog()}
	program := filepath.Join(c.dir, "mail")
	if err := os.WriteFile(program, []byte("#!/bin/sh\ncd "+c.dir+"\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	c.mustApply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 1, ClusterId: "c", Configuration: &apiv1.Configuration{
		ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}},
		Settings: &apiv1.Settings{MailProgram: program, MailDomain: "lab.example"},
	}}}})
	return c
}

func (c *testCluster) mustApply(command *logv1.Command) *logv1.Result {
	c.t.Helper()
	result, err := c.Apply(command)
	if err != nil {
		c.t.Fatal(err)
	}
	return result
}

func (c *testCluster) Report(_ context.Context, report *logv1.ReportMail) error {
	if c.hasLostQuorum.Load() {
		return errors.New("no quorum")
	}
	_, err := c.Apply(&logv1.Command{Op: &logv1.Command_ReportMail{ReportMail: report}})
	return err
}

var (
	ann = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "ann", Uid: 1001}
	bob = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "bob", Uid: 1002}
)

// endJob queues one message, about a job that is cancelled.
func (c *testCluster) endJob(owner *apiv1.Principal, name string) {
	c.t.Helper()
	script := []byte("#!/bin/sh\n")
	sum := sha256.Sum256(script)
	blob := &logv1.BlobContent{Sha256: hex.EncodeToString(sum[:]), Data: script}
	spec := &apiv1.JobSpec{
		Name: name, Kind: apiv1.JobKind_JOB_KIND_BATCH, ScriptBlob: blob.Sha256, WorkDir: "/work", MailTypes: []apiv1.MailType{apiv1.MailType_MAIL_TYPE_END},
	}
	submit := &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blob}}
	id := c.mustApply(&logv1.Command{Principal: owner, Op: &logv1.Command_SubmitJobs{SubmitJobs: submit}}).Submitted[0].JobId
	c.mustApply(&logv1.Command{Principal: owner, Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{id}}}})
}

// lead delivers until the returned function is called or the test ends.
func (c *testCluster) lead(programTimeout time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var leader sync.WaitGroup
	quick := timing{poll: 5 * time.Millisecond, programTimeout: programTimeout, retryAfter: []time.Duration{time.Millisecond, time.Millisecond}}
	leader.Go(func() { deliver(ctx, c, slog.New(slog.DiscardHandler), quick) })
	stop = func() {
		cancel()
		leader.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}

func (c *testCluster) lines(file string) []string {
	data, _ := os.ReadFile(filepath.Join(c.dir, file))
	return strings.FieldsFunc(string(data), func(c rune) bool { return c == '\n' })
}

func (c *testCluster) await(what string, condition func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting until %s; the calls are %q", what, c.lines("calls"))
		}
	}
}

func (c *testCluster) awaitEmptyQueue() {
	c.t.Helper()
	c.await("the queue is empty", func() bool { return len(c.View().MailQueue().GetBacklogs()) == 0 })
}

func TestUsersTextReachesTheProgramAsOneLineOfText(t *testing.T) {
	c := newTestCluster(t, recordCall+"; env > env; cat > body")
	c.endJob(ann, "a $(id) -x\r\nBcc: eve")
	c.lead(time.Minute)
	c.awaitEmptyQueue()
	want := "3|-s|Slurm Job_id=1 Name=a $(id) -x  Bcc: eve Ended, Run time 00:00:00, CANCELLED, ExitCode 0|ann@lab.example"
	if got := c.lines("calls"); !slices.Equal(got, []string{want}) {
		t.Errorf("the calls are %q, want %q", got, want)
	}
	for _, variable := range []string{
		"SLURM_JOB_NAME=a $(id) -x  Bcc: eve", "SLURM_JOB_MAIL_TYPE=Ended", "SLURM_JOB_STATE=CANCELLED", "SLURM_CLUSTER_NAME=test",
		"SLURM_JOB_USER=ann", "SLURM_JOB_STDOUT=/work/slurm-1.out", "SLURM_JOB_EXIT_CODE_MAX=0",
	} {
		if !slices.Contains(c.lines("env"), variable) {
			t.Errorf("the environment lacks %s: %q", variable, c.lines("env"))
		}
	}
}

func TestTheNextLeaderSendsWhatWasNotRecordedAsSent(t *testing.T) {
	c := newTestCluster(t, `echo "$SLURM_JOB_ID" >> calls`)
	for range 3 {
		c.endJob(ann, "train")
	}
	c.hasLostQuorum.Store(true)
	stop := c.lead(time.Minute)
	c.await("a message is sent", func() bool { return len(c.lines("calls")) > 0 })
	stop()
	c.hasLostQuorum.Store(false)
	c.lead(time.Minute)
	c.awaitEmptyQueue()
	if got, want := c.lines("calls"), []string{"1", "1", "2", "3"}; !slices.Equal(got, want) {
		t.Errorf("mail went out for the jobs %q, want %q", got, want)
	}
}

func TestAHangingProgramHoldsUpNeitherOtherUsersNorTheEndOfATerm(t *testing.T) {
	c := newTestCluster(t, recordCall+`; [ "$SLURM_JOB_USER" = bob ] || sleep 3600`)
	c.endJob(ann, "train")
	stop := c.lead(time.Hour)
	c.await("the program hangs", func() bool { return len(c.lines("calls")) == 1 })
	c.endJob(bob, "train")
	c.await("the other user's mail is sent", func() bool { return c.View().OldestMail(bob.Uid) == nil })
	stop()
	if c.View().OldestMail(ann.Uid) == nil {
		t.Error("the interrupted message is lost")
	}
}

func TestAMessageIsGivenUpWithAnAlarmAfterItsLastTry(t *testing.T) {
	for script, timeout := range map[string]time.Duration{"exit 1": time.Minute, "sleep 3600": 20 * time.Millisecond} {
		c := newTestCluster(t, script)
		c.endJob(ann, "train")
		c.lead(timeout)
		c.awaitEmptyQueue()
		if alarms := Alarms(c.View(), time.Now()); len(alarms) != 1 || !strings.Contains(alarms[0], "given up") {
			t.Errorf("%s: the alarms are %q", script, alarms)
		}
	}
}

func TestAFailedCallIsRepeated(t *testing.T) {
	c := newTestCluster(t, "[ -e calls ]; failed=$?; "+recordCall+"; exit $failed")
	c.endJob(ann, "train")
	c.lead(time.Minute)
	c.awaitEmptyQueue()
	if calls, alarms := c.lines("calls"), Alarms(c.View(), time.Now()); len(calls) != 2 || len(alarms) != 0 {
		t.Errorf("the calls are %q, the alarms %q", calls, alarms)
	}
}

func TestSubjectsHaveTheFormThatSitesParse(t *testing.T) {
	job := func(array uint32) *apiv1.Job {
		return &apiv1.Job{Id: 9, Spec: &apiv1.JobSpec{Name: "x"}, Status: &apiv1.JobStatus{
			State: apiv1.JobState_JOB_STATE_FAILED, ExitCode: 2, ArrayJobId: array, ArrayIndexes: "4", SubmitTime: &timestamppb.Timestamp{Seconds: 5},
		}}
	}
	mixed := &logv1.ArrayMail{States: []apiv1.JobState{apiv1.JobState_JOB_STATE_COMPLETED, apiv1.JobState_JOB_STATE_FAILED}, MaxExitCode: 2, Requeued: true}
	const begin, fail = apiv1.MailType_MAIL_TYPE_BEGIN, apiv1.MailType_MAIL_TYPE_FAIL
	for want, message := range map[string]*logv1.Mail{
		"Slurm Job_id=9 Name=x Began, Queued time 00:01:00":                                            {Type: begin, Job: job(0), Time: &timestamppb.Timestamp{Seconds: 65}},
		"Slurm Job_id=9 Name=x Reached 80% of time limit, Run time 1-01:00:01":                         {Type: apiv1.MailType_MAIL_TYPE_TIME_LIMIT_80, Job: job(0), RunTimeS: 90001},
		"Slurm Array Task Job_id=7_4 (9) Name=x Failed, Run time 00:00:00, FAILED, ExitCode 2":         {Type: fail, Job: job(7)},
		"Slurm Array Summary Job_id=7_* (7) Name=x Began":                                              {Type: begin, Job: job(7), Array: mixed},
		"Slurm Array Summary Job_id=7_* (7) Name=x Failed, Mixed, ExitCode [0-2], with requeued tasks": {Type: fail, Job: job(7), Array: mixed},
	} {
		if got := subject(message); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
