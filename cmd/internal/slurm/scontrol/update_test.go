package scontrol

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func parseText[M proto.Message](t *testing.T, message M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), message); err != nil {
		t.Fatal(err)
	}
	return message
}

// variedJobs has a pending job 1, a running job 2 with steps, a heterogeneous job 3, and an array 5 of which element 0 runs.
func variedJobs(t *testing.T) *slurmtest.Cluster {
	listing := parseText(t, &apiv1.ListJobsResponse{}, `
		jobs{id:1 owner{uid:1000} spec{name:"Train" resources{ntasks:4}} status{state:JOB_STATE_PENDING}}
		jobs{id:2 owner{uid:1001} spec{name:"Train"} status{state:JOB_STATE_RUNNING attempt:1 partition:"main"}}
		jobs{id:3 spec{resources{components{ntasks:1} components{ntasks:2}}} status{state:JOB_STATE_PENDING}}
		jobs{id:5 spec{resources{ntasks:1}} status{state:JOB_STATE_PENDING array_job_id:5 array_indexes:"1-9" time_limit_s:60}}
		jobs{id:6 status{state:JOB_STATE_RUNNING attempt:1 array_job_id:5 array_indexes:"0" time_limit_s:120}}
		steps{job_id:2 id:4294967291 state:STEP_STATE_RUNNING}
		steps{job_id:2 id:0 state:STEP_STATE_RUNNING spec{name:"a" time_limit_s:600} num_tasks:2 node_list:"n1"}
		steps{job_id:2 id:1 state:STEP_STATE_COMPLETED}`)
	return &slurmtest.Cluster{Now: time.Unix(1_800_000_000, 0), JobList: listing.Jobs, StepList: listing.Steps}
}

func TestEachCommandSendsItsRequests(t *testing.T) {
	for words, requests := range map[string][]string{
		"update job=1 StdOut=o StdErr=/e StdIn= WorkDir=sub Requeue=1": {`job_ids:1 edit{
			fields:["stdout_path","stderr_path","stdin_path","work_dir","requeue"]
			values{stdout_path:"o" stderr_path:"/e" work_dir:"/home/user/work/sub" requeue:true}}`},
		"update job=1 TimeMin=5 TimeLimit=9": {"job_ids:1 time_limit_s:540", `job_ids:1 edit{fields:"time_min_s" values{time_min_s:300}}`},
		"update job=2 MailType=end MailUser=a MailUser=b": {
			`job_ids:2 edit{fields:["mail_types","mail_user"] values{mail_types:MAIL_TYPE_END mail_user:"b"}}`},
		"update job=1 AdminComment=c SiteFactor=-3": {`job_ids:1 edit{fields:["admin_comment","site_factor"] values{admin_comment:"c" site_factor:-3}}`},
		"update job=1 NumCPUs=9 NumTasks=2":         {"job_ids:1 resources{ntasks:2 cpus_per_task:5}"},
		"update job=1 MinCPUsNode=8 MinTmpDiskNode=1G Prefer=ib": {
			`job_ids:1 resources{ntasks:4 min_cpus_per_node:8 tmp_disk_mb:1024 prefer:"ib"}`},
		"update job=1 TresPerJob=gres/gpu:h100:8":   {`job_ids:1 resources{ntasks:4 gpus_total:8 gpu_type:"h100"}`},
		"update job=1 ResetAccrueTime":              {"job_ids:1 begin_time{seconds:1800000000}"},
		"update JobName=Train UserID=1000 Part=gpu": {`job_ids:1 partition:"gpu"`},
		"update job=1 JobName=new":                  {`job_ids:1 name:"new"`},
		"update job=3+1 NumTasks=6":                 {"job_ids:3 resources{components{ntasks:1} components{ntasks:6}}"},
		"update job=3+0 Comment=c":                  {`job_ids:3 comment:"c"`},
		"update job=5_[0-2] TimeLimit+=1":           {`elements{job_id:5 indexes:"1-2"} time_limit_s:120`, `elements{job_id:5 indexes:"0"} time_limit_s:180`},
		"update StepId=2.0 TimeLimit=+5":            {"job_ids:2 step_time_limit{step_id:0 time_limit_s:900}"},
		"update StepId=2 TimeLimit=5":               {"job_ids:2 step_time_limit{time_limit_s:300}"},
		"hold 3+0":                                  {"job_ids:3 hold:true"},
		"release jobname=Train":                     {"job_ids:[1,2] hold:false"},
		"requeue Incomplete 1,2":                    {"job_ids:2 requeue:true"},
		"requeue Incomplete 1":                      nil,
		"wait_job 2":                                nil,
	} {
		cluster := variedJobs(t)
		got := cluster.Run(t, Run, strings.Fields("scontrol "+words)...)
		if got.Code != 0 || len(cluster.Updated) != len(requests) {
			t.Errorf("%s: %+v, sent %v", words, got, cluster.Updated)
			continue
		}
		for i, sent := range cluster.Updated {
			sent.RequestId = ""
			if !proto.Equal(sent, parseText(t, &apiv1.UpdateJobRequest{}, requests[i])) {
				t.Errorf("%s: sent %v", words, sent)
			}
		}
	}
}

func TestARefusedCommandNamesTheRemedyAndSendsNothing(t *testing.T) {
	for words, want := range map[string]string{
		"update job=2 NumNodes=1 NumTasks=1":  "NumNodes or NodeList alone",
		"update job=1 NumCPUs=2":              "lower NumTasks",
		"update job=1 Comment=c MailType=odd": "Invalid mailtype value",
		"update job=1 Reboot=yes":             "scontrol reboot",
		"update job=1 Timelimt=3":             "timelimt=3: unknown or ambiguous key",
		"update job=1":                        "No changes",
		"update JobName= Comment=c":           "not found",
		"update StepId=2.1 TimeLimit=5":       "no running step",
		"update StepId=2.0 TimeLimit=-20":     "cannot be lowered",
		"hold 1+0":                            "Invalid job id specified for job 1+0",
		"hold 3+2":                            "Invalid job id specified for job 3+2",
		"hold name=train":                     "not found",
		"requeue Incomplete":                  "needs a job",
		"wait_job 1":                          "not running",
	} {
		cluster := variedJobs(t)
		cluster.JobList = cluster.JobList[:3]
		cluster.JobList[2].Spec.Name = "het"
		got := cluster.Run(t, Run, strings.Fields("scontrol "+words)...)
		if got.Code != 1 || !strings.Contains(got.Stderr, want) || len(cluster.Updated) != 0 {
			t.Errorf("%s: %+v, sent %v", words, got, cluster.Updated)
		}
	}
}

func TestARefusalNamesTheJobAndTheKeysOfTheCommand(t *testing.T) {
	for _, c := range []struct{ key, subject, message, want string }{
		{"Partition=no", "partition no", "no such partition", "no such partition for job 1\n"},
		{"TimeMin=30", "time_min", "lower --time-min or raise --time", "lower TimeMin or raise TimeLimit for job 1\n"},
		{"NumCPUs=999", "resources", "lower --cpus-per-task to 4", "lower NumCPUs to 4 per task for job 1\n"},
		{"CPUsPerTask=999", "job 1", "lower --cpus-per-task to 4", "lower CPUsPerTask to 4 for job 1\n"},
	} {
		cluster := variedJobs(t)
		cluster.RefuseJob = func(uint32) *apiv1.ErrorDetail { return &apiv1.ErrorDetail{Subject: c.subject, Sentence: c.message} }
		if got := cluster.Run(t, Run, "scontrol", "update", "job", "1", c.key); got.Code != 1 || got.Stderr != c.want {
			t.Errorf("%s: %+v", c.key, got)
		}
	}
}

func TestAReasonAloneDrainsNoNode(t *testing.T) {
	cluster := slurmtest.Recorded(t)
	cluster.NodeList[0].Drain, cluster.NodeList[1].Drain = true, false
	if got := cluster.Run(t, Run, "scontrol", "update", "node=n[1-2]", "reason=x"); got.Code != 1 || len(cluster.NodeCalls) != 0 {
		t.Errorf("%+v, sent %v", got, cluster.NodeCalls)
	}
	got := cluster.Run(t, Run, "scontrol", "update", "node=n1", "reason=x", "comment=rack 7")
	if calls := cluster.NodeCalls; got.Code != 0 || len(calls) != 2 || calls[0].GetComment() != "rack 7" || calls[1].Reason != "x" {
		t.Errorf("%+v, sent %v", got, calls)
	}
}

func TestAStepIsShownAsJSON(t *testing.T) {
	got := variedJobs(t).Run(t, Run, "scontrol", "--json", "show", "step", "2.0")
	var document struct {
		Steps []struct {
			ID, Nodes string
			Tasks     int                  `json:"number_tasks"`
			Limit     struct{ Number int } `json:"time_limit"`
		}
	}
	if err := json.Unmarshal([]byte(got.Stdout), &document); err != nil || len(document.Steps) != 1 {
		t.Fatalf("%v: %+v", err, got)
	}
	if step := document.Steps[0]; step.ID != "2.0" || step.Nodes != "n1" || step.Tasks != 2 || step.Limit.Number != 10 {
		t.Errorf("%+v", step)
	}
}

func TestACompletingJobIsListedWithItsNodes(t *testing.T) {
	cluster := variedJobs(t)
	cluster.JobList[1].Status.Completing = true
	cluster.NodeList = []*apiv1.Node{{Number: 1, Spec: &apiv1.NodeSpec{Name: "n1"}, Owners: []uint64{2<<32 | 1, 6<<32 | 1}}}
	got := cluster.Run(t, Run, "scontrol", "completing")
	if got.Stdout != "JobId=2 EndTime=Unknown CompletingTime=00:00:00 Nodes(COMPLETING)=n1 \n" {
		t.Errorf("%+v", got)
	}
}

// The order and the echo are those of Slurm 22.05.
func TestCommandsAreReadFromStandardInput(t *testing.T) {
	s, stdout, stderr := slurmtest.Recorded(t).Session(t, "scontrol")
	s.Stdin = strings.NewReader("show hostnames a[1,3]b[1-2]c[5,7]\nbogus\n\noneliner\nshow hostnames 'x1'\n!!\nquit\nshow hostnames never\n")
	const want = "scontrol: show hostnames a[1,3]b[1-2]c[5,7]\na1b1c5\na1b1c7\na3b1c5\na3b1c7\na1b2c5\na1b2c7\na3b2c5\na3b2c7\n" +
		"scontrol: bogus\nscontrol: \nscontrol: oneliner\nscontrol: show hostnames 'x1'\nx1\nscontrol: !!\nx1\nscontrol: quit\n"
	if code := Run(t.Context(), s); code != 1 || stdout.String() != want || stderr.String() != "invalid keyword: bogus\n" {
		t.Errorf("code %d\n%s%s", code, stdout, stderr)
	}
}

func TestTheTailOfAnOverlongLineIsNotRun(t *testing.T) {
	cluster := variedJobs(t)
	s, _, stderr := cluster.Session(t, "scontrol")
	s.Stdin = strings.NewReader("#" + strings.Repeat(" ", 1<<20) + "hold 1\n")
	if code := Run(t.Context(), s); code != 1 || len(cluster.Updated) != 0 {
		t.Errorf("code %d, %s, sent %v", code, stderr, cluster.Updated)
	}
}

func TestANodeShowsItsSample(t *testing.T) {
	cluster := slurmtest.Recorded(t)
	cluster.Loads = []*apiv1.NodeLoad{{Node: cluster.NodeList[0].Number, LoadHundredths: 305, FreeMemoryMb: 777}}
	for words, parts := range map[string][]string{
		"show node n1":        {"CPULoad=3.05\n", " FreeMem=777 "},
		"show node n2":        {"CPULoad=N/A\n", " FreeMem=N/A "},
		"--json show node n1": {`"cpu_load": 305`, `"number": 777`},
		"show config":         {"SlurmdUser              = root(0)\n"},
	} {
		got := cluster.Run(t, Run, strings.Fields("scontrol "+words)...)
		for _, part := range parts {
			if !strings.Contains(got.Stdout, part) {
				t.Errorf("%s lacks %q: %+v", words, part, got)
			}
		}
	}
}
