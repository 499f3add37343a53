package scontrol

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// newer rewrites a recording of 22.05 as 24.11 has it, and hides what Muster does not know (loads, sessions, the time
// of the last look at a job). The resources are compared without what accounting adds to them.
func newer(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(hide(string(data)), "QOS=(null)", "QOS=normal") // The recorded Slurm had no accounting.
}

var hidden = []struct{ pattern, with string }{
	{`(?m)^   Power=\n`, ""},
	{` Power= `, " "},
	{`(?m)^   TresPerTask=cpu=\d+\n| TresPerTask=cpu=\d+`, ""},
	{`gres:gpu`, "gres/gpu"},
	{`(?m)^   (ReqTRES|TRES)=cpu=.*\n`, ""},
	{`(?m)^   AllocTRES=.*\n`, ""},
	{` (ReqTRES|AllocTRES|TRES)=[^ ]*`, ""},
	{`LastSchedEval=[^ ]*`, "LastSchedEval=?"},
	{`:Sid=localhost:\d+`, ":Sid=localhost:?"},
	{`(?m)^   CapWatts=n/a\n`, ""},
	{`(?m)^   ExtSensors.*\n`, ""},
	{`CPULoad=[^ \n]*`, "CPULoad=?"}, {`FreeMem=[^ ]*`, "FreeMem=?"},
	{` ResumeAfterTime=None`, ""},
	{`(?m)^   CfgTRES=(cpu=\d+,mem=\d+M,billing=\d+).*$`, "   CfgTRES=$1"},
	{`BootTime=[^ ]*`, "BootTime=?"},
	{`(?m)^(   TRES=cpu=\d+,mem=\d+M,node=\d+,billing=\d+).*$`, "$1"},
}

func hide(text string) string {
	for _, h := range hidden {
		text = regexp.MustCompile(h.pattern).ReplaceAllString(text, h.with)
	}
	return text
}

func cancelled(c *slurmtest.Cluster) {
	for _, job := range c.JobList {
		if job.GetId() == 6 {
			job.Status.State, job.Status.ExitSignal = apiv1.JobState_JOB_STATE_CANCELLED, 15
			job.Status.EndTime = timestamppb.New(slurmtest.Day("14:10:05"))
		}
	}
}

func drained(c *slurmtest.Cluster) {
	n := c.NodeList[3]
	n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, "bad dimm", "root", timestamppb.New(slurmtest.Day("14:10:05"))
}

func TestOutputEqualsTheRecordedOne(t *testing.T) {
	for _, test := range []struct {
		file, words string
		change      func(*slurmtest.Cluster)
	}{
		{"scontrol-show-job-COMPLETED.txt", "show job 1", nil},
		{"scontrol-show-job-FAILED.txt", "show jobs 2", nil},
		{"scontrol-show-job-running.txt", "show job=6", nil},
		{"scontrol-d-show-job-running.txt", "show jobid -dd 6", nil},
		{"scontrol-o-show-job.txt", "show job 6 --oneliner", nil},
		{"scontrol-show-job-CANCELLED.txt", "show job 6", cancelled},
		{"scontrol-show-job-pending-begin.txt", "show job 13", nil},
		{"scontrol-show-job-pending-arr.txt", "show job 14", nil},
		{"scontrol-show-job-pending-dep.txt", "show job 15", nil},
		{"scontrol-show-job-pending-big.txt", "show job 7", nil},
		{"scontrol-show-job-pending-held.txt", "show job 9", nil},
		{"scontrol-show-job-pending-prio.txt", "show job 8", nil},
		{"scontrol-show-node.txt", "show node n1", nil},
		{"scontrol-d-show-node.txt", "-d show node n1", nil},
		{"scontrol-show-node-drain.txt", "show node n4", drained},
		{"scontrol-show-partition.txt", "show partition", nil},
		{"scontrol-show-step.txt", "show step 6.batch", nil},
		{"scontrol-ping.txt", "ping", nil},
		{"scontrol-show-hostlist.txt", "show hostlist n1,n2,n3", nil},
		{"scontrol-show-hostnames.txt", "show hostnames n[1-3,7]", nil},
	} {
		t.Run(test.words, func(t *testing.T) {
			c := slurmtest.Related(t)
			if test.change != nil {
				test.change(c)
			}
			got := c.Run(t, Run, append([]string{"scontrol"}, strings.Fields(test.words)...)...)
			want := newer(t, test.file)
			if test.words == "show job 14" { // elements that are no jobs yet do not age there
				want = strings.Replace(want, "AccrueTime=Unknown", "AccrueTime=2026-11-30T14:09:54", 1)
			}
			if hide(got.Stdout) != want || got.Code != 0 {
				t.Errorf("code %d, stderr %q\ngot:\n%s\nwant:\n%s", got.Code, got.Stderr, hide(got.Stdout), want)
			}
		})
	}
}

func TestTheResourcesOfAJob(t *testing.T) {
	got := slurmtest.Recorded(t).Run(t, Run, "scontrol", "show", "job", "6").Stdout
	for _, want := range []string{"   ReqTRES=cpu=2,node=2,billing=2,gres/gpu=4\n", "   AllocTRES=cpu=2,node=2,billing=2,gres/gpu=4\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
}

func TestAJobThatDoesNotExist(t *testing.T) {
	want, err := os.ReadFile("testdata/scontrol-show-job-error.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"999", "3_1"} {
		if got := slurmtest.Recorded(t).Run(t, Run, "scontrol", "show", "job", id); got.Code != 1 || got.Stderr != string(want) {
			t.Errorf("%s: %+v", id, got)
		}
	}
}

// TestHostListsEqualTheRecordedOnes reads "LIST => rc=0 N lines: WORDS" and "hostlist NAMES => LIST   sorted => LIST".
func TestHostListsEqualTheRecordedOnes(t *testing.T) {
	data, err := os.ReadFile("testdata/hostlist.txt")
	if err != nil {
		t.Fatal(err)
	}
	unfold := regexp.MustCompile(`^(.*) => rc=0 \d+ lines: (.*)$`)
	fold := regexp.MustCompile(`^hostlist (\S+) => (\S+)   sorted => (\S+)$`)
	run := func(words ...string) string {
		got := slurmtest.Recorded(t).Run(t, Run, append([]string{"scontrol", "show"}, words...)...)
		if got.Code != 0 {
			t.Errorf("%q: %+v", words, got)
		}
		complaint, _, _ := strings.Cut(got.Stderr, "\n") // The recording has both streams.
		return strings.Join(strings.Fields(got.Stdout+complaint), " ")
	}
	n := 0
	for line := range strings.SplitSeq(strings.TrimSpace(string(data)), "\n") {
		if m := unfold.FindStringSubmatch(line); m != nil {
			n++
			list, want := m[1], strings.TrimSpace(m[2])
			switch list {
			case "n[1": // Slurm answers "n]"; a list that is not closed is an error here
				want = "Invalid hostlist: n[1"
			case "gpu-a100-[01-02].cluster.local": // 24.11 accepts text after a bracket
				want = "gpu-a100-01.cluster.local gpu-a100-02.cluster.local"
			case "n[1-2,a]": // the line on stderr has words of its own
				want = "Invalid hostlist: n[1-2,a]"
			}
			got := run("hostnames", list)
			if strings.HasPrefix(list, "c[156") { // the recording is cut
				if !strings.HasPrefix(got, want) || len(strings.Fields(got)) != 12 {
					t.Errorf("%q: got %q, want %q and more", list, got, want)
				}
				continue
			}
			if got != want {
				t.Errorf("%q: got %q, want %q", list, got, want)
			}
		}
		if m := fold.FindStringSubmatch(line); m != nil {
			n++
			if got := run("hostlist", m[1]); got != m[2] {
				t.Errorf("hostlist %s: got %q, want %q", m[1], got, m[2])
			}
			if got := run("hostlistsorted", m[1]); got != m[3] {
				t.Errorf("hostlistsorted %s: got %q, want %q", m[1], got, m[3])
			}
		}
	}
	if n < 15 {
		t.Errorf("only %d lines were understood", n)
	}
}

func TestHostNamesOfTheEnclosingJob(t *testing.T) {
	c := slurmtest.Recorded(t)
	s, stdout, stderr := c.Session(t, "scontrol", "show", "hostname")
	s.Environ = []string{"SLURM_JOB_NODELIST=n[1-2]"}
	if code := Run(t.Context(), s); code != 0 || stdout.String() != "n1\nn2\n" {
		t.Errorf("code %d, %q, %q", code, stdout.String(), stderr.String())
	}
	if got := c.Run(t, Run, "scontrol", "show", "hostnames"); got.Code != 0 || got.Stderr != "scontrol: error: host list is empty\n" {
		t.Errorf("without one: %+v", got)
	}
	if got := c.Run(t, Run, "scontrol", "show", "hostnames=n[3-4]"); got.Stdout != "n3\nn4\n" {
		t.Errorf("with =: %+v", got)
	}
}

func TestChangesOfJobs(t *testing.T) {
	for _, test := range []struct {
		words string
		check func(r *apiv1.UpdateJobRequest) bool
	}{
		{"hold 7,8", func(r *apiv1.UpdateJobRequest) bool { return r.GetHold() && len(r.GetJobIds()) == 2 }},
		{"release 9", func(r *apiv1.UpdateJobRequest) bool {
			_, ok := r.GetChange().(*apiv1.UpdateJobRequest_Hold)
			return ok && !r.GetHold()
		}},
		{"requeue 6", func(r *apiv1.UpdateJobRequest) bool { return r.GetRequeue() && !r.GetRequeueHold() }},
		{"requeuehold 6", func(r *apiv1.UpdateJobRequest) bool { return r.GetRequeue() && r.GetRequeueHold() }},
		{"update JobId=7 TimeLimit=1-00:00:00", func(r *apiv1.UpdateJobRequest) bool { return r.GetTimeLimitS() == 86400 }},
		{"update jobid=6 TimeLimit+=5", func(r *apiv1.UpdateJobRequest) bool { return r.GetTimeLimitS() == 900 }},
		{"update jobid=6 TimeLimit=-1:30", func(r *apiv1.UpdateJobRequest) bool { return r.GetTimeLimitS() == 480 }},
		{"update Job=7 Priority=5", func(r *apiv1.UpdateJobRequest) bool { return r.GetPriority() == 5 }},
		{"update Job=7 Priority=0", func(r *apiv1.UpdateJobRequest) bool { return r.GetHold() }},
		{"update JobId=7 Comment=a=b", func(r *apiv1.UpdateJobRequest) bool { return r.GetComment() == "a=b" }},
		{"update JobId=7 JobName=x", func(r *apiv1.UpdateJobRequest) bool { return r.GetName() == "x" }},
		{"update JobId=7 Partition=p", func(r *apiv1.UpdateJobRequest) bool { return r.GetPartition() == "p" }},
		{"update JobId=7 Nice=-3", func(r *apiv1.UpdateJobRequest) bool { return r.GetNice() == -3 }},
	} {
		c := slurmtest.Recorded(t)
		got := c.Run(t, Run, append([]string{"scontrol"}, strings.Fields(test.words)...)...)
		if got != (slurmtest.Outcome{}) || len(c.Updated) != 1 || !test.check(c.Updated[0]) || c.Updated[0].GetRequestId() == "" {
			t.Errorf("%s: %+v, sent %v", test.words, got, c.Updated)
		}
	}
}

func TestAJobThatQueuesItselfAgainNamesItsAttempt(t *testing.T) {
	c := slurmtest.Recorded(t)
	s, _, stderr := c.Session(t, "scontrol", "requeuehold", "6,7")
	s.Environ = []string{"SLURM_JOB_ID=6", "MUSTER_JOB_ID=6", "MUSTER_ATTEMPT=3"}
	if code := Run(t.Context(), s); code != 0 || len(c.Updated) != 2 {
		t.Fatalf("exit code %d, %s, sent %v", code, stderr, c.Updated)
	}
	for i, want := range []*apiv1.UpdateJobRequest{{JobIds: []uint32{7}}, {JobIds: []uint32{6}, Attempt: 3}} {
		if r := c.Updated[i]; r.GetJobIds()[0] != want.JobIds[0] || len(r.GetJobIds()) != 1 || r.GetAttempt() != want.Attempt || !r.GetRequeueHold() {
			t.Errorf("request %d is %v", i, r)
		}
	}
}

func TestChangesOfNodes(t *testing.T) {
	c := slurmtest.Recorded(t)
	if got := c.Run(t, Run, "scontrol", "update", "NodeName=n[1-2]", "State=DRAIN", "Reason=bad dimm"); got.Code != 0 {
		t.Fatalf("%+v", got)
	}
	if r := c.NodeCalls[0]; !r.GetDrain() || r.GetReason() != "bad dimm" || len(r.GetNames()) != 2 {
		t.Errorf("sent %v", r)
	}
	if got := c.Run(t, Run, "scontrol", "update", "nodename=n1", "state=resume"); got.Code != 0 || !c.NodeCalls[1].GetResume() {
		t.Errorf("%+v", got)
	}
	if got := c.Run(t, Run, "scontrol", "update", "NodeName=n1", "State=down"); got.Code != 1 || len(c.NodeCalls) != 2 {
		t.Errorf("down without a reason: %+v", got)
	}
}

func TestASilentNodeIsNotResponding(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.Silent = []*apiv1.SilentNode{{Node: c.NodeList[2].GetNumber(), SilentMs: 14_000}}
	for node, want := range map[string]string{"n1": "MIXED", "n3": "IDLE+NOT_RESPONDING"} {
		if got := c.Run(t, Run, "scontrol", "show", "node", node); !strings.Contains(got.Stdout, "   State="+want+" ") || got.Code != 0 {
			t.Errorf("%s is not %s: %+v", node, want, got)
		}
		var d struct{ Nodes []struct{ State []string } }
		got := c.Run(t, Run, "scontrol", "show", "node", node, "--json")
		if err := json.Unmarshal([]byte(got.Stdout), &d); err != nil || len(d.Nodes) != 1 || strings.Join(d.Nodes[0].State, "+") != want {
			t.Errorf("%s is not %s: %v, %+v", node, want, err, got)
		}
	}
}

func TestWhatIsNotSupportedIsRefusedByName(t *testing.T) {
	for _, words := range []string{"listpids 6", "update JobId=7 CoreSpec=2", "update NodeName=n1 Weight=5", "update PartitionName=main LLN=yes", "shutdown"} {
		c := slurmtest.Recorded(t)
		got := c.Run(t, Run, append([]string{"scontrol"}, strings.Fields(words)...)...)
		if got.Code != 1 || !strings.Contains(got.Stderr, "not supported yet") || len(c.Updated)+len(c.NodeCalls) != 0 {
			t.Errorf("%s: %+v", words, got)
		}
	}
	if got := slurmtest.Recorded(t).Run(t, Run, "scontrol", "bogus"); got.Code != 1 || got.Stderr != "invalid keyword: bogus\n" {
		t.Errorf("%+v", got)
	}
}

func TestEveryCommandOfSlurmIsKnown(t *testing.T) {
	data, err := os.ReadFile("testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for _, v := range verbs {
		known[v.name] = true
	}
	for line := range strings.Lines(string(data)) {
		if name := strings.Fields(line)[0]; !known[name] {
			t.Errorf("%s is neither supported nor refused", name)
		}
	}
}

func TestTheScriptOfAJob(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.JobList[2].Spec.ScriptBlob = "abc"
	c.Blobs = map[string][]byte{"abc": []byte("#!/bin/sh\n")}
	if got := c.Run(t, Run, "scontrol", "write", "batch_script", "6", "-"); got.Stdout != "#!/bin/sh\n" {
		t.Errorf("%+v", got)
	}
	path := filepath.Join(t.TempDir(), "s.sh")
	if got := c.Run(t, Run, "scontrol", "write", "batch_script", "6", path); got.Code != 0 {
		t.Errorf("%+v", got)
	}
	if data, err := os.ReadFile(path); err != nil || string(data) != "#!/bin/sh\n" {
		t.Errorf("%q, %v", data, err)
	}
}

func TestJSONOfJobsAndNodes(t *testing.T) {
	c := slurmtest.Recorded(t)
	var d struct {
		Jobs []struct {
			State     []string `json:"job_state"`
			Resources struct {
				Nodes struct {
					Allocation []struct {
						Name string
						CPUs struct{ Count int }
					}
				}
			} `json:"job_resources"`
			TimeLimit struct {
				Set    bool
				Number int
			} `json:"time_limit"`
		}
	}
	got := c.Run(t, Run, "scontrol", "show", "job", "6", "--json")
	if err := json.Unmarshal([]byte(got.Stdout), &d); err != nil {
		t.Fatal(err, got)
	}
	j := d.Jobs[0]
	if j.State[0] != "RUNNING" || len(j.Resources.Nodes.Allocation) != 2 || j.Resources.Nodes.Allocation[1].Name != "n2" ||
		j.Resources.Nodes.Allocation[0].CPUs.Count != 1 || !j.TimeLimit.Set || j.TimeLimit.Number != 10 {
		t.Errorf("%+v", j)
	}
	if got := c.Run(t, Run, "scontrol", "show", "node", "n1", "--json"); !json.Valid([]byte(got.Stdout)) || !strings.Contains(got.Stdout, `"name": "n1"`) {
		t.Errorf("%+v", got)
	}
	if got := c.Run(t, Run, "scontrol", "show", "config"); got.Code != 0 || !strings.Contains(got.Stdout, "MinJobAge               = 300 sec\n") {
		t.Errorf("%+v", got)
	}
}

func TestLicencesAreShownWithWhatJobsHold(t *testing.T) {
	c := slurmtest.Recorded(t)
	if out := c.Run(t, Run, "scontrol", "show", "lic"); out.Code != 0 || out.Stdout != "No licenses configured in Slurm.\n" {
		t.Errorf("%+v", out)
	}
	c.Licenses = []*apiv1.License{{Name: "matlab", Count: 5}, {Name: "idl", Count: 1}}
	for _, j := range c.JobList {
		if j.Status.State == apiv1.JobState_JOB_STATE_RUNNING {
			j.Spec.Resources = &apiv1.ResourceRequest{Licenses: []*apiv1.LicenseRequest{{Name: "matlab", Count: 2}}}
			break
		}
	}
	if out := c.Run(t, Run, "scontrol", "show", "licenses", "matlab"); out.Stdout != "LicenseName=matlab\n    Total=5 Used=2 Free=3 Reserved=0 Remote=no\n" {
		t.Errorf("%+v", out)
	}
	if out := c.Run(t, Run, "scontrol", "show", "licenses", "nosuch"); out.Code != 1 {
		t.Errorf("%+v", out)
	}
}

func TestReservations(t *testing.T) {
	c := slurmtest.Recorded(t)
	if out := c.Run(t, Run, "scontrol", "show", "reservation"); out.Code != 0 || out.Stdout != "No reservations in the system\n" {
		t.Errorf("%+v", out)
	}
	out := c.Run(t, Run, "scontrol", "create", "reservation", "StartTime=2030-01-01T10:00:00", "Duration=2:00:00", "Users=alice,bob", "NodeCnt=3", "Flags=DAILY,FLEX,REPLACE_DOWN")
	if out.Code != 0 || out.Stdout != "Reservation created: alice_1\n" {
		t.Fatalf("%+v", out)
	}
	r := c.Changes[0].GetCreate()
	if r.EndTime.Seconds-r.StartTime.Seconds != 7200 || r.NodeCount != 3 || !r.Flex || r.Recurrence != apiv1.Recurrence_RECURRENCE_DAILY || len(r.Users) != 2 {
		t.Errorf("asked for %v", r)
	}
	r.Nodes, r.NodeList = []uint32{1, 2, 3}, "n[1-3]"
	c.Reserved = []*apiv1.Reservation{r}
	out = c.Run(t, Run, "scontrol", "show", "res", "alice_1")
	for _, part := range []string{"ReservationName=alice_1 StartTime=2030-01-01T10:00:00 EndTime=2030-01-01T12:00:00 Duration=02:00:00\n", "   Nodes=n[1-3] NodeCnt=3 ",
		"Flags=FLEX,DAILY,REPLACE_DOWN\n", "   Users=alice,bob Groups=(null) Accounts=(null) Licenses=(null) State=INACTIVE"} {
		if !strings.Contains(out.Stdout, part) {
			t.Errorf("%q is not in\n%s", part, out.Stdout)
		}
	}
	if out := c.Run(t, Run, "scontrol", "update", "ReservationName=alice_1", "Users-=bob", "Flags+=MAGNETIC", "StartTime=2030-01-02T10:00:00"); out.Code != 0 {
		t.Errorf("%+v", out)
	}
	if r := c.Changes[1].GetUpdate(); len(r.GetUsers()) != 1 || !r.Magnetic || !r.Flex || r.EndTime.Seconds-r.StartTime.Seconds != 7200 {
		t.Errorf("changed to %v", r)
	}
	if out := c.Run(t, Run, "scontrol", "update", "ReservationName=alice_1", "Skip"); out.Code != 0 || c.Changes[2].GetSkip() != "alice_1" {
		t.Errorf("%+v", out)
	}
	if out := c.Run(t, Run, "scontrol", "delete", "ReservationName=alice_1"); out.Code != 0 || c.Changes[3].GetRemove() != "alice_1" {
		t.Errorf("%+v", out)
	}
	for _, words := range []string{"create partitionname=x", "create reservation StartTime=now Users=alice Flags=PURGE_COMP=x", "create reservation StartTime=now TRES=mem=4",
		"create reservation StartTime=now Flags=NONSENSE", "create reservation StartTime=now Users=alice Flags=DAILY,WEEKLY", "create reservation Users=alice"} {
		if out := c.Run(t, Run, append([]string{"scontrol"}, strings.Fields(words)...)...); out.Code == 0 || out.Stderr == "" || len(c.Changes) != 4 {
			t.Errorf("%s: %+v", words, out)
		}
	}
}

func TestElementsOfArraysAreNamed(t *testing.T) {
	for words, want := range map[string]string{
		"hold 3_4,14":                          `elements:{job_id:3 indexes:"4"} job_ids:14 hold:true`,
		"requeue 3_[1-2]":                      `elements:{job_id:3 indexes:"1-2"} requeue:true`,
		"top 14 15":                            `job_ids:14 job_ids:15 top:true`,
		"update JobId=3 ArrayTaskThrottle=4":   `job_ids:3 array_throttle:4`,
		"update JobId=15 Dependency=afterok:7": `job_ids:15 dependency:{dependencies:{kind:DEPENDENCY_KIND_AFTER_OK job_id:7}}`,
		"update JobId=7 NumNodes=2":            `job_ids:7 resources:{nodes_min:2 nodes_max:2 exclusive:true}`,
		"update JobId=13 StartTime=now":        `job_ids:13 begin_time:{seconds:1796047804}`,
	} {
		c := slurmtest.Related(t)
		got := c.Run(t, Run, append([]string{"scontrol"}, strings.Fields(words)...)...)
		if got.Code != 0 || len(c.Updated) != 1 {
			t.Errorf("%s: %+v", words, got)
			continue
		}
		c.Updated[0].RequestId = ""
		expected := &apiv1.UpdateJobRequest{}
		if err := prototext.Unmarshal([]byte(want), expected); err != nil {
			t.Fatal(err)
		}
		if expected.GetBeginTime() != nil {
			expected.Change = &apiv1.UpdateJobRequest_BeginTime{BeginTime: timestamppb.New(c.Now)}
		}
		if !proto.Equal(c.Updated[0], expected) {
			t.Errorf("%s: sent %v, want %v", words, c.Updated[0], expected)
		}
	}
	c := slurmtest.Related(t)
	if got := c.Run(t, Run, "scontrol", "-o", "show", "job", "3_1,3_[5-6]"); strings.Count(got.Stdout, "\n") != 2 ||
		!strings.HasPrefix(got.Stdout, "JobId=4 ArrayJobId=3 ArrayTaskId=1 ") || !strings.Contains(got.Stdout, "\nJobId=3 ArrayJobId=3 ArrayTaskId=5-6%2 ") {
		t.Errorf("%+v", got)
	}
}

// A step, or a script, of an element is found by the name of the element.
func TestAnElementHasAnIDOfItsOwn(t *testing.T) {
	c := slurmtest.Related(t)
	s, _, _ := c.Session(t, "scontrol")
	for word, want := range map[string]string{"3_2": "5", "3_2.0": "5.0", "3_2.batch": "5.batch", "7": "7", "7.0": "7.0"} {
		if got, err := fetch.OwnID(t.Context(), s, word); err != nil || got != want {
			t.Errorf("%s is %s, %v; want %s", word, got, err, want)
		}
	}
	for _, word := range []string{"3_4", "3_9"} {
		if got, err := fetch.OwnID(t.Context(), s, word); err == nil {
			t.Errorf("%s is %s", word, got)
		}
	}
}

func TestWhatTheSchedulerKnowsIsTold(t *testing.T) {
	slurmtest.Expect(t, Run, "scontrol show", map[string]string{
		"job 30":        "…ReqB:S:C:T=0:0:*:1…CpusPerTres=gres/gpu:4 MemPerTres=gres/gpu:1024…Switches=1@00:10:00…NtasksPerTRES=3",
		"job 32":        "…Reservation=pull",
		"job 33+1":      "…NumNodes=2…HetJobId=33 HetJobOffset=1",
		"job -d":        "…CPU_IDs=8",
		"node n4":       "…ReservationName=pull",
		"partition low": "…AllowAccounts=lab DenyAccounts=guest AllowQos=cheap…QoS=cheap…MinNodes=2…PriorityJobFactor=5",
		"config":        "…MaxArraySize = 50…priority/multifactor PriorityWeightAge = 7…topology/tree",
	})
}
