package slurm

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// runListing runs a command line whose words have no blanks. Words in front of the command are variables.
func runListing(t *testing.T, c *slurmtest.Cluster, line string) slurmtest.Outcome {
	t.Helper()
	words := strings.Fields(line)
	var variables []string
	for strings.Contains(words[0], "=") {
		variables, words = append(variables, words[0]), words[1:]
	}
	s, stdout, stderr := c.Session(t, words...)
	s.Environ = append(s.Environ, variables...)
	code := listCommands()[words[0]](t.Context(), s)
	return slurmtest.Outcome{Code: code, Stdout: stdout.String(), Stderr: stderr.String()}
}

// expectListings compares the output of each command line, with one blank for all white space. A wanted text that begins with "…" is a
// list of parts, each of which must occur.
func expectListings(t *testing.T, c *slurmtest.Cluster, cases map[string]string) {
	t.Helper()
	for line, want := range cases {
		out := runListing(t, c, line)
		got := strings.Join(strings.Fields(out.Stdout+out.Stderr), " ")
		parts, isPartial := strings.CutPrefix(want, "…")
		if !isPartial && got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
		for part := range strings.SplitSeq(parts, "…") {
			if isPartial && !strings.Contains(got, part) {
				t.Errorf("%s: %q lacks %q", line, got, part)
			}
		}
	}
}

func addListedJob(t *testing.T, c *slurmtest.Cluster, text string) *apiv1.Job {
	t.Helper()
	job := &apiv1.Job{}
	if err := prototext.Unmarshal([]byte(text), job); err != nil {
		t.Fatal(err)
	}
	c.JobList = append(c.JobList, job)
	return job
}

func TestRepeatedListOptionsAddUpWhereSlurmsDo(t *testing.T) {
	expectListings(t, slurmtest.Varied(t), map[string]string{
		"sacct -nPX -o jobid -j 1 --job 2 --jobs=6":       "1 2 6",
		"sacct -nPX -o jobid --name early-ok --name run1": "1 6",
		"sacct -nPX -o jobid -j 1,2,7 -s CD -s F":         "1 2",
		"sacct -nPX -o jobid -j 1,32 -u 1000 --user 0":    "1 32",
		"sacct -nPX -j 1 -o jobid --fields state":         "1|COMPLETED",
		"sacct -nPX -j 1 -b -o jobname":                   "early-ok|1|COMPLETED|0:0",
		"SACCT_FORMAT=jobname sacct -nPX -j 1":            "early-ok",
		"SACCT_FORMAT=jobname sacct -nPX -j 1 -o jobid":   "1",
		"SACCT_FORMAT=jobname sacct -nPX -j 1 -b":         "1|COMPLETED|0:0",
		"sstat -n -j 7 -j 8":                              "…for job 7…for job 8",
		"squeue -h -o %i --name run1 --name big":          "7",
	})
}

func TestOtherSpellingsAreUnderstood(t *testing.T) {
	expectListings(t, slurmtest.Varied(t), map[string]string{
		"squeue -h -o %i --partitions=low -t R": "32",
		"squeue -h -o %i --users=1000":          "32",
		"squeue -h -o %i --node=n4":             "32",
		"squeue -j 6 -o %all":                   "…ACCOUNT|TRES_PER_NODE|MIN_CPUS|…|run1|",
		"sinfo -o %all":                         "…AVAIL|…|NODELIST|",
		"sstat -n -a 7":                         "…no steps running for job 7",
		"sacct -S noon-tomorrow -E today-16:00": "…Start time (2026-12-01T12:00:00) requested is after end time (2026-11-30T16:00:00).",
		"sacct -e":                              "…TRESUsageOutMaxNode TRESUsageOutMaxTask",
	})
}

func TestVariablesChangeHowValuesAreWritten(t *testing.T) {
	c := slurmtest.Varied(t)
	c.NodeList[2].Drain, c.NodeList[2].Reason, c.NodeList[2].ReasonTime = true, "fan", timestamppb.New(slurmtest.Day("09:30:00").AddDate(0, 0, -1))
	expectListings(t, c, map[string]string{
		"SLURM_TIME_FORMAT=%s sacct -nPX -j 6 -o start,end":    fmt.Sprint(slurmtest.Day("14:09:54").Unix(), "|Unknown"),
		"SLURM_TIME_FORMAT=%d.%m.%Y squeue -h -j 6 -o %S":      "30.11.2026",
		"SLURM_TIME_FORMAT=relative squeue -h -j 6 -O endtime": "14:19:54",
		"SLURM_TIME_FORMAT=standard squeue -h -j 6 -o %S":      "2026-11-30T14:09:54",
		"SLURM_TIME_FORMAT=iso squeue -h -j 6 -o %S":           "…2026-11-30T14:09:54…invalid SLURM_TIME_FORMAT",
		"SLURM_TIME_FORMAT=relative sinfo -hR -o %H":           "Ystday 09:30",
		"SLURM_TIME_FORMAT=%Hh sinfo -T":                       "…14h 15h",
		"SLURM_TIME_FORMAT=%Hh scontrol show job 6":            "…SubmitTime=14h ",
		"SLURM_TIME_FORMAT=%Hh scontrol show step 6":           "…StartTime=14h ",
		"SLURM_TIME_FORMAT=%Hh scontrol show node n1":          "…BootTime=12h ",
		"SLURM_TIME_FORMAT=%Hh scontrol show reservation":      "…EndTime=15h ",
		"SLURM_JSON=compact squeue --json -j 6":                `…{"jobs":[{"account":`,
		"SLURM_JSON=Compact squeue --json -j 6":                `…{"jobs":[{"account":`,
		"SPRIO_FORMAT=%u/%i sprio":                             "USER/JOBID",
	})
}

func TestTheListOfAnArraysElementsIsCutAsTheVariableSays(t *testing.T) {
	c := slurmtest.Recorded(t)
	var squares []string
	for i := 2; i < 40; i++ {
		squares = append(squares, fmt.Sprint(i*i))
	}
	list := strings.Join(squares, ",")
	addListedJob(t, c, `id:40 spec{} status{state:JOB_STATE_PENDING array_job_id:40 array_indexes:"`+list+`"}`)
	expectListings(t, c, map[string]string{"SLURM_BITSTR_LEN=0 squeue -h -j 40 -o %K": list})
	if got := runListing(t, c, "SLURM_BITSTR_LEN=20 squeue -h -j 40 -o %K").Stdout; len(got) > 30 || !strings.HasPrefix(got, "4,9,") {
		t.Errorf("cut at 20: %q", got)
	}
}

func TestAPendingJobShowsTheNodesThatItsTasksAndGPUsNeed(t *testing.T) {
	c := slurmtest.Recorded(t) // nodes of 16 CPUs and 8 GPUs
	for i, test := range []struct{ resources, nodes string }{
		{"ntasks:16", "1"}, {"ntasks:17", "2"}, {"ntasks:5 cpus_per_task:6", "3"}, {"gpus_total:9", "2"},
		{"ntasks:3 gpus_per_task:8", "3"}, {"ntasks:40 overcommit:true", "1"}, {"ntasks:2 nodes_min:2", "2"},
	} {
		addListedJob(t, c, fmt.Sprintf(`id:%d spec{resources{%s}} status{state:JOB_STATE_PENDING partition:"main"}`, 40+i, test.resources))
		expectListings(t, c, map[string]string{
			fmt.Sprint("squeue -h -o %D -j ", 40+i): test.nodes,
			fmt.Sprint("scontrol show job ", 40+i):  "…NumNodes=" + test.nodes + " ",
		})
	}
}

func TestADeadlineIsShownAsTheTimeLimitOfAJobWithoutOne(t *testing.T) {
	expectListings(t, slurmtest.Varied(t), map[string]string{"squeue -h -j 30 -o %l": "3:49:56", "squeue -h -j 7 -o %l": "UNLIMITED"})
}

func TestPendingReasonsCarrySlurmsDetails(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.NodeList[2].Drain, c.NodeList[3].State = true, apiv1.NodeState_NODE_STATE_DOWN
	for i, test := range []struct{ resources, reason, message, want string }{
		{"", "REQ_NODE_NOT_AVAIL", "", "ReqNodeNotAvail, UnavailableNodes:n[3-4]"},
		{`node_list:["n1","n4"]`, "REQ_NODE_NOT_AVAIL", "", "ReqNodeNotAvail, UnavailableNodes:n4"},
		{"", "RESOURCES", "none is free now", "Resources"},
		{"", "QOS_LIMIT", "a message of a later release", "QOSResourceLimit"},
	} {
		addListedJob(t, c, fmt.Sprintf(`id:%d spec{resources{%s}} status{state:JOB_STATE_PENDING partition:"main" reason:WAIT_REASON_%s sentence:%q}`,
			40+i, test.resources, test.reason, test.message))
		code, _, _ := strings.Cut(test.want, ",")
		expectListings(t, c, map[string]string{
			fmt.Sprint("squeue -h -o %R -j ", 40+i): "(" + test.want + ")",
			fmt.Sprint("squeue --json -j ", 40+i):   `…"state_reason": "` + code + `"`,
			fmt.Sprint("scontrol show job ", 40+i):  "…Reason=" + strings.ReplaceAll(test.want, " ", "_") + " Dependency=",
		})
	}
}

func TestPendingReasonsFollowTheStoredCodesWhateverTheMessage(t *testing.T) {
	c := slurmtest.Recorded(t)
	for i, test := range []struct{ reason, obstacle, want string }{
		{"RESOURCES", "kind:KIND_RESERVATION", "ReqNodeNotAvail, May be reserved for other job"},
		{"ASSOCIATION_LIMIT", "kind:KIND_TOTAL_LIMIT resource:RESOURCE_GPU_TIME", "AssocGrpGRESMinutes"},
		{"ASSOCIATION_LIMIT", "kind:KIND_USER_LIMIT resource:RESOURCE_JOBS", "AssocMaxJobsLimit"},
		{"QOS_LIMIT", "kind:KIND_JOB_LIMIT resource:RESOURCE_NODES", "QOSMaxNodePerJobLimit"},
		{"ASSOCIATION_LIMIT", "kind:KIND_JOB_LIMIT resource:RESOURCE_CPUS", "AssocMaxCpuPerJobLimit"},
		{"QOS_LIMIT", "kind:KIND_USER_LIMIT resource:RESOURCE_GPUS", "QOSMaxGRESPerUser"},
		{"QOS_LIMIT", "kind:KIND_ACCOUNT_LIMIT resource:RESOURCE_MEMORY", "MaxMemoryPerAccount"},
		{"QOS_LIMIT", "kind:KIND_TOTAL_LIMIT resource:99", "QOSResourceLimit"},
	} {
		addListedJob(t, c, fmt.Sprintf(`id:%d spec{resources{}} status{state:JOB_STATE_PENDING partition:"main" reason:WAIT_REASON_%s
			sentence:"qos low allows 2 nodes for a job" obstacle{%s}}`, 40+i, test.reason, test.obstacle))
		expectListings(t, c, map[string]string{fmt.Sprint("squeue -h -o %R -j ", 40+i): "(" + test.want + ")"})
	}
}

func TestPendingReasonsAroundReservations(t *testing.T) {
	const maintenance = "ReqNodeNotAvail, Reserved for maintenance"
	for _, test := range []struct {
		nodes              int
		spec, status, want string
	}{
		{4, "time_limit_s:7200", "reason:WAIT_REASON_RESOURCES obstacle{kind:KIND_RESERVATION}", maintenance},
		{4, "", "reason:WAIT_REASON_PRIORITY", maintenance},
		{4, "time_limit_s:60", "reason:WAIT_REASON_PRIORITY", "Priority"},
		{4, "time_limit_s:7200 time_min_s:60", "reason:WAIT_REASON_RESOURCES", "Resources"},
		{4, "", "reason:WAIT_REASON_DEPENDENCY", "Dependency"},
		{3, "", "reason:WAIT_REASON_RESOURCES obstacle{kind:KIND_RESERVATION}", "ReqNodeNotAvail, May be reserved for other job"},
		{4, `reservation:"m"`, "reason:WAIT_REASON_RESERVATION", "Reservation"},
		{4, `reservation:"old"`, "reason:WAIT_REASON_RESERVATION_DELETED", "Reservation old was deleted"},
	} {
		c := slurmtest.Recorded(t)
		m := &apiv1.Reservation{Name: "m", Maintenance: true, StartTime: timestamppb.New(c.Now.Add(time.Hour)), EndTime: timestamppb.New(c.Now.Add(2 * time.Hour))}
		for _, n := range c.NodeList[:test.nodes] {
			m.Nodes = append(m.Nodes, n.Number)
		}
		c.Reserved = []*apiv1.Reservation{m}
		addListedJob(t, c, fmt.Sprintf(`id:40 spec{resources{} %s} status{state:JOB_STATE_PENDING partition:"main" %s}`, test.spec, test.status))
		expectListings(t, c, map[string]string{
			"squeue -h -o %R -j 40": "(" + test.want + ")",
			"scontrol show job 40":  "…Reason=" + strings.ReplaceAll(test.want, " ", "_") + " Dependency=",
		})
	}
}

func TestComponentsHaveTheirOwnRecordsInEveryListing(t *testing.T) {
	c := slurmtest.Recorded(t)
	addListedJob(t, c, `id:40 spec{resources{components{nodes_min:1} components{nodes_min:2}}}
		status{state:JOB_STATE_RUNNING partition:"main" attempt:1 node_list:"n[1-3]" num_nodes:3}`)
	c.Shares[40] = []*apiv1.NodeShare{{Node: "n1", Cpus: "0"}, {Node: "n2", Cpus: "0-1", Component: 1}, {Node: "n3", Cpus: "0-1", Component: 1}}
	c.StepList = append(c.StepList,
		&apiv1.Step{JobId: 40, Id: 0, Attempt: 1, NodeList: "n[2-3]", NumTasks: 2, Usage: &apiv1.StepUsage{UserMs: 1500}},
		&apiv1.Step{JobId: 40, Id: 1, Attempt: 1, NodeList: "n1", NumTasks: 1})
	expectListings(t, c, map[string]string{
		"sacct -nP -j 40 -o jobid,nodelist":        "40+0|n1 40+0.1|n1 40+1|n[2-3] 40+1.0|n[2-3]",
		"sacct -nP -j 40 -o totalcpu":              "00:00:00 00:00:00 00:01.500 00:01.500",
		"sacct -nPX -j 40+1 -o jobid,ncpus,nnodes": "40+1|4|2",
		"scontrol show job 40+1":                   "…HetJobOffset=1…HetJobIdSet=40 UserId=",
		"sstat -n -j 40+1.7":                       "…no step 40+1.7",
		"sacct -nP -j 40+1.0 -o jobid":             "40+1.0",
		"scontrol show step 40+1.0":                "…StepId=40.0 ",
		"scancel 40+1.1":                           "…no step 40+1.1",
	})
	if got := runListing(t, c, "scancel 40+1.0"); got.Code != 0 || len(c.Cancelled) != 1 || c.Cancelled[0].Step == nil || c.Cancelled[0].GetStep() != 0 {
		t.Errorf("scancel must end only the component's step: %+v, %v", got, c.Cancelled)
	}
	for line, want := range map[string]string{
		"squeue --json -j 40": "[n1 n[2-3]]", "scontrol --json show job 40": "[n1 n[2-3]]", "sacct --json -j 40": "[n1 n[2-3]]",
		"squeue --json -j 40+1": "[n[2-3]]", "scontrol --json show job 40+1": "[n[2-3]]", "sacct --json -j 40+1": "[n[2-3]]",
	} {
		var document struct{ Jobs []struct{ Nodes string } }
		if err := json.Unmarshal([]byte(runListing(t, c, line).Stdout), &document); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		var nodes []string
		for _, job := range document.Jobs {
			nodes = append(nodes, job.Nodes)
		}
		if got := fmt.Sprint(nodes); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}

func TestAccountingHasANumberWhereSlurmHasOne(t *testing.T) {
	c := slurmtest.Recorded(t)
	const ofJobs = " -o totalcpu,usercpu,systemcpu,consumedenergyraw,allocnodes"
	const ofSteps = " -o maxrss,averss,maxvmsize,avediskread,maxpages,avecpu,reqnodes"
	expectListings(t, c, map[string]string{
		"sacct -nPX -j 6,7" + ofJobs:     "00:00:00|00:00:00|00:00:00|0|2 00:00:00|00:00:00|00:00:00|0|0",
		"sacct -nP -j 6.batch" + ofSteps: "||||||1",
	})
	c.StepList[0].EndTime = timestamppb.New(c.Now)
	expectListings(t, c, map[string]string{"sacct -nP -j 6.batch" + ofSteps: "0|0|0|0|0|00:00:00|1"})
	c.StepList[0].Usage = &apiv1.StepUsage{Tasks: 2, UserMs: 4000, MaxRssKb: 700, TotalRssKb: 1000}
	expectListings(t, c, map[string]string{
		"sacct -nP -j 6.batch -o maxrss,tresusageinave,tresusageintot": "700K|cpu=00:00:02,mem=500K|cpu=00:00:04,mem=1000K",
	})
}

func TestShowConfigNamesThePluginsThatScriptsLookFor(t *testing.T) {
	c := slurmtest.Recorded(t)
	expectListings(t, c, map[string]string{"scontrol show config": "…= accounting_storage/slurmdbd…= sched/backfill…= proctrack/cgroup" +
		"…SlurmctldPort = 6817…SlurmdPort = 6901…OverTimeLimit = 0 min…AuthType = …NodeFeaturesPlugins = (null)…SlurmUser = "})
	c.NodeList[3].Spec.Limitations = []string{"no cgroup: process groups and rlimits only"}
	expectListings(t, c, map[string]string{"scontrol show config": "…= jobacct_gather/linux"})
	expectListings(t, c, map[string]string{"scontrol show config": "…= proctrack/cgroup"})
}

func TestCommandsSayWhatTheyDidNotFind(t *testing.T) {
	expectListings(t, slurmtest.Recorded(t), map[string]string{
		"scancel -v -n nosuch":     "scancel: error: No active jobs match ALL job filters, including: name=nosuch",
		"scancel -n nosuch":        "",
		"scancel -i 1":             "…nothing was cancelled",
		"scontrol show step 999.0": "…Invalid job id specified",
		"scontrol show step 6.7":   "Job step 6.7 not found",
	})
}

func TestVerboseListsTheOptionsInForce(t *testing.T) {
	expectListings(t, slurmtest.Recorded(t), map[string]string{
		"SQUEUE_SORT=i squeue -v -p main": "…long = false…partition = main…sort = i…JOBID",
		"sinfo -v -e":                     "…exact = true…nodes = (null)…PARTITION",
	})
}

func TestHelpListsTheWordsThatOptionsTake(t *testing.T) {
	expectListings(t, slurmtest.Recorded(t), map[string]string{
		"squeue --helpformat": "…%i JOBID", "squeue --helpFormat": "… timelimit ", "squeue --helpstate": "… PENDING ",
		"sinfo --helpformat": "…%N NODELIST", "sinfo --helpFormat": "… gresused … nodehost ", "sinfo --helpstate": "… drained ",
		"sacct --helpstate": "… REQUEUED ",
	})
}

func TestAccountingPrintsTheScriptsOfNamedJobs(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.JobList[2].Spec.ScriptBlob, c.Blobs = "digest", map[string][]byte{"digest": []byte("#!/bin/sh\ntrain\n")}
	rule := strings.Repeat("-", 80)
	expectListings(t, c, map[string]string{
		"sacct -B -j 6,20": "Batch Script for 6 " + rule + " #!/bin/sh train Batch Script for 20 " + rule + " NONE",
		"sacct -B":         "…needs --jobs",
	})
}

func TestAJobThatWillNeverStartSaysNone(t *testing.T) {
	c := slurmtest.Recorded(t)
	runListing(t, c, "scancel 7")
	expectListings(t, c, map[string]string{"sacct -nPX -j 7,8 -o start": "None Unknown"})
}

func TestPrioritiesAndSharesTakeTheOptionsOfOtherListings(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.Accounting.Priorities = []*apiv1.PriorityFactors{{JobId: 7, User: "root"}, {JobId: 8, User: "ann"}}
	c.Accounting.Shares = []*apiv1.Share{{Account: "root"}, {Account: "a", Parent: "root", CpuS: 120}, {Account: "b", Parent: "root"}}
	expectListings(t, c, map[string]string{
		"sprio -h -M base -u 0 -o %i,%c,%S,%B":                  "7,base,0,0",
		"sprio -M other":                                        "…'other' can't be reached",
		"sshare -nP -M base -A a -A b -o account -o grptresraw": "a|cpu=2,gres/gpu=0 b|cpu=0,gres/gpu=0",
		"sshare -M other":                                       "…'other' can't be reached",
	})
}

func TestJSONIsPrintedOrRefusedButNotIgnored(t *testing.T) {
	expectListings(t, slurmtest.Varied(t), map[string]string{
		"sinfo -T --json":           `…"reservations": [ {…"name": "pull"`,
		"scontrol --json show step": `…"steps": [`,
	})
}
