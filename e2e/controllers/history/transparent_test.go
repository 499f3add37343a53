package history

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestArchivedJobsBehaveLikeFinishedOnes(t *testing.T) {
	s := newSite(t)
	s.part("commands print the same", commandsPrintTheSame)
	s.part("dependencies follow the real outcome", dependenciesFollowTheOutcome)
	s.part("a watch misses no end", watchMissesNoEnd)
	s.part("pages interleave state and archive", pagesInterleave)
	s.part("a stored script can be submitted by its hash", scriptIsSubmittedByHash)
	s.part("other users have no more access", strangersHaveNoAccess)
	s.part("expired jobs are unknown", expiredJobsAreUnknown)
	s.part("checkpoints and requeues work", checkpointsAndRequeuesWork) // last: recalled jobs stay in the state for a minute
}

func commandsPrintTheSame(s *site) {
	s.configure(&apiv1.Settings{ArchiveAfterS: 3600})
	job := s.run("-J", "plain", "--wrap", "srun true; muster output set loss=0.5")
	array := s.run("--array=1-3", "--wrap", "exit $((SLURM_ARRAY_TASK_ID == 2))")
	commands := [][]string{
		{"sacct", "-l", "-P", "-j", job}, {"sacct", "-P", "-j", array}, {"sacct", "-P", "-j", array + "_2"}, {"sacct", "-P", "-N", "n1"},
		{"sacct", "-P", "--state=FAILED", "-S", "now-1hour", "-E", "now"}, {"scontrol", "show", "job", job}, {"squeue", "-j", job},
		{"scontrol", "write", "batch_script", job, "-"}, {"scontrol", "hold", job}, {"scancel", "-v", job},
		{"muster", "output", "get", job}, {"muster", "show", "step", job + ".0", "--json"}, {"muster", "checkpoint", "list", job},
		{"muster", "goodput", job}, {"muster", "why", job},
	}
	printed := func(command []string) string {
		outcome := s.Run(s.Dir, command[0], command[1:]...)
		stdout, _, _ := strings.Cut(outcome.Stdout, `"info"`) // says how fresh the answer is
		return fmt.Sprintf("exit %d\n%s%s", outcome.Code, stdout, outcome.Stderr)
	}
	var before []string
	for _, command := range commands {
		before = append(before, printed(command))
	}
	s.configure(&apiv1.Settings{ArchiveAfterS: 1})
	s.awaitArchived()
	for i, command := range commands {
		if after := printed(command); after != before[i] || strings.Contains(after, "unknown command") {
			s.t.Errorf("%v printed\n%s\nand now prints\n%s", command, before[i], after)
		}
	}
}

func dependenciesFollowTheOutcome(s *site) {
	good, bad := s.run("--wrap", "muster output set model=m7"), s.run("--wrap", "exit 1")
	mixed := s.run("--array=1-4", "--wrap", "exit $((SLURM_ARRAY_TASK_ID == 2))")
	s.awaitArchived()
	for dependency, starts := range map[string]bool{
		"afterok:" + good: true, "afterok:" + bad: false, "afternotok:" + bad: true, "afternotok:" + good: false, "afterany:" + bad: true,
		"afterok:" + mixed: false, "afternotok:" + mixed: true, "afterok:" + mixed + "_3": true, "afterok:" + mixed + "_2": false,
	} {
		id := s.sbatch("--hold", "-d", dependency, "--wrap", "true")
		if left := s.Must(s.Dir, "squeue", "-h", "-o", "%E", "-j", id); strings.Contains(left, "failed") == starts {
			s.t.Errorf("%s leaves %q", dependency, left)
		}
		s.Must(s.Dir, "scancel", id)
	}
	s.run("-d", "afterok:"+good, "-o", "model.out", "--wrap", "echo $MUSTER_OUTPUT_MODEL")
	s.expect(s.read("model.out"), "m7")

	second := s.sbatch("--array=1-4", "-d", "aftercorr:"+mixed, "--wrap", "true")
	s.Eventually(patience, "only element 2 is left", func() bool {
		return s.Must(s.Dir, "squeue", "-h", "-r", "-o", "%K %r", "-j", second) == "2 DependencyNeverSatisfied"
	})
	s.Must(s.Dir, "scancel", second)
}

func watchMissesNoEnd(s *site) {
	id := s.sbatch("--hold", "--wrap", "true")
	before := s.describe().Info.Revision
	s.Must(s.Dir, "scancel", id)
	s.awaitArchived()
	named := &apiv1.JobFilter{JobIds: []uint32{s.number(id)}}
	for _, request := range []*apiv1.WatchJobsRequest{{Filter: named}, {Filter: named, After: before}, {Filter: &apiv1.JobFilter{Active: true}, After: before}} {
		stream, err := s.api.Jobs().WatchJobs(s.t.Context(), request)
		s.check(err)
		first, err := stream.Receive()
		s.check(err)
		if len(first.Jobs) != 1 || first.Jobs[0].Status.State != apiv1.JobState_JOB_STATE_CANCELLED {
			s.t.Errorf("the watch %v begins with %v", request, first)
		}
		stream.Close()
	}
}

func pagesInterleave(s *site) {
	var ids []uint32
	for i := range 7 {
		id := s.sbatch("--hold", "-J", "paged", "--wrap", "true")
		ids = append(ids, s.number(id))
		if i%3 != 1 {
			s.Must(s.Dir, "scancel", id)
		}
	}
	s.awaitArchived()
	for size := range uint32(8) {
		if got := s.list(s.api, "paged", size+1); !slices.Equal(got, ids) {
			s.t.Errorf("pages of %d list %v, want %v", size+1, got, ids)
		}
	}
	s.Must(s.Dir, "scancel", "--name", "paged")
}

// Outputs leave the state with their job at once, while an uploaded script stays for a while. They serve as the stored script here.
func scriptIsSubmittedByHash(s *site) {
	id := s.run("--wrap", "muster output set only=here")
	s.awaitArchived()
	old, err := s.api.Jobs().GetJob(s.t.Context(), &apiv1.GetJobRequest{JobId: s.number(id)})
	s.check(err)
	spec := old.Job.Spec
	spec.ScriptBlob, spec.Hold = old.Job.Status.OutputsBlob, true
	answer, err := s.api.Jobs().SubmitJobs(s.t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{{Spec: spec}}})
	s.check(err)
	if refusal := answer.Results[0].Refusal; refusal != nil {
		s.t.Fatal(refusal)
	}
	s.Must(s.Dir, "scancel", fmt.Sprint(answer.Results[0].JobId))
}

func strangersHaveNoAccess(s *site) {
	if os.Getuid() != 0 {
		s.t.Skip("only root may create a token for another user")
	}
	id := s.run("--requeue", "--wrap", "muster output set secret=1")
	failed := s.sbatch(s.Script("fail.sh", "#!/bin/sh\necho hunter2 >&2\nexit 3\n"))
	s.WaitState(cluster.Slack(30*time.Second), failed, "FAILED")
	s.awaitArchived()
	token := s.Must(s.Dir, "muster", "token", "create", "stranger", "--user", "nobody")
	asStranger := func(name string, args ...string) cluster.Outcome {
		return s.RunWith(cluster.Command{Dir: s.Dir, Name: name, Args: args, Env: []string{"MUSTER_TOKEN=" + token}})
	}
	s.expect(asStranger("sacct", "-anXP", "-o", "State", "-j", id).Stdout, "COMPLETED\n")
	own, foreign := s.Must(s.Dir, "muster", "postmortem", failed), asStranger("muster", "postmortem", failed).Stdout
	if !strings.Contains(own, "hunter2") || strings.Contains(foreign, "hunter2") || !strings.Contains(foreign, "First failed task") {
		s.t.Errorf("only the owner may see a task's last lines; the owner sees\n%s\nand a stranger\n%s", own, foreign)
	}
	for _, command := range [][]string{
		{"muster", "output", "get", id}, {"muster", "checkpoint", "list", id}, {"scontrol", "write", "batch_script", id, "-"}, {"scontrol", "requeue", id},
	} {
		if outcome := asStranger(command[0], command[1:]...); outcome.Code == 0 {
			s.t.Errorf("a stranger may run %v: %s", command, outcome.Stdout)
		}
	}
	if s.finishedInState() != 0 {
		s.t.Error("a stranger has brought the job back into the state")
	}
	s.configure(&apiv1.Settings{PrivateJobs: true})
	s.expect(asStranger("sacct", "-anXP", "-o", "State", "-j", id).Stdout, "")
	if outcome := asStranger("muster", "show", "job", id); !strings.Contains(outcome.Stderr, "there is no job") {
		s.t.Errorf("a private job is shown as %s%s", outcome.Stdout, outcome.Stderr)
	}
	dependOn := func(job string, options ...string) string {
		outcome := asStranger("sbatch", append(options, "--hold", "--parsable", "-d", "afterany:"+job, "--wrap", "true")...)
		return strings.ReplaceAll(outcome.Stdout+outcome.Stderr, "job "+job, "job N")
	}
	for _, options := range [][]string{nil, {"--test-only"}, {"-N999"}} {
		if hidden, unknown := dependOn(id, options...), dependOn("999999", options...); hidden != unknown || !strings.Contains(hidden, "private") {
			s.t.Errorf("with %v, a dependency on a hidden job gives %q, and on an unknown one %q", options, hidden, unknown)
		}
	}
	archived := strings.TrimSpace(asStranger("sbatch", "--hold", "--parsable", "--wrap", "true").Stdout)
	asStranger("scancel", archived)
	s.awaitArchived()
	if answer := dependOn(archived); strings.Contains(answer, "error") {
		s.t.Errorf("a dependency on an archived job of one's own: %s", answer)
	}
	s.Must(s.Dir, "scancel", "--user", "nobody")
}

func expiredJobsAreUnknown(s *site) {
	id := s.run("--wrap", "exit 1")
	s.awaitArchived()
	s.configure(&apiv1.Settings{HistoryRetentionS: 1})
	for _, controller := range controllers {
		api := s.Direct(s.Process(controller).Address)
		s.Eventually(patience, "the job has expired on "+controller, func() bool {
			_, err := api.Jobs().GetJob(s.t.Context(), &apiv1.GetJobRequest{JobId: s.number(id)})
			return errdetail.Reason(err) == "JOB_UNKNOWN"
		})
	}
	s.configure(&apiv1.Settings{HistoryRetentionS: 3600})
	if outcome := s.Run(s.Dir, "sbatch", "-d", "afterok:"+id, "--wrap", "true"); outcome.Code == 0 {
		s.t.Errorf("afterok of a forgotten job is accepted: %s", outcome.Stderr)
	}
}

func checkpointsAndRequeuesWork(s *site) {
	saver := s.run("--wrap", "mkdir step-7; echo weights > step-7/model; muster checkpoint commit step-7 --step 7")
	script := s.Script("large.sh", "#!/bin/sh\necho $SLURM_ARRAY_TASK_ID >> runs\n[ -e mended ] || [ $SLURM_ARRAY_TASK_ID != 2 ]\n#"+strings.Repeat("x", 300<<10))
	array := s.run("--array=1-3%1", "--requeue", script)
	failed := s.run("--wrap", "exit 1")
	blocked := s.sbatch("--requeue", "-d", "afternotok:"+array+",afterok:"+failed, "--wrap", "true")
	s.Must(s.Dir, "scancel", blocked)
	s.Eventually(patience, "only the job with a checkpoint is left", func() bool { return s.finishedInState() == 1 })
	s.configure(&apiv1.Settings{FinishedJobRetentionS: 1})
	s.awaitArchived()

	s.Must(s.Dir, "muster", "checkpoint", "pin", saver, "7")
	ledger, err := s.api.Checkpoints().ListCheckpoints(s.t.Context(), &apiv1.ListCheckpointsRequest{JobId: s.number(saver)})
	s.check(err)
	if len(ledger.Checkpoints) != 1 || !ledger.Checkpoints[0].Pinned {
		s.t.Errorf("the ledger is %v", ledger.Checkpoints)
	}

	s.Must(s.Dir, "scontrol", "requeue", blocked)
	s.expect(s.Must(s.Dir, "squeue", "-h", "-o", "%E", "-j", blocked), "afterok:"+failed+"(failed)")

	report := s.sbatch("-d", "afterok:"+array, "--wrap", "true")
	s.Script("mended", "")
	s.Must(s.Dir, "scontrol", "requeue", array+"_2")
	s.WaitState(patience, report, "COMPLETED")
	s.expect(s.read("runs"), "1\n2\n3\n2")
	s.expect(s.Must(s.Dir, "sacct", "-nXP", "-o", "State", "-j", array), "COMPLETED\nCOMPLETED\nCOMPLETED")
}
