package sreport

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// newSite has 100 CPUs and 4 GPUs. Hours count from the beginning of yesterday.
func newSite() *slurmtest.Cluster {
	yesterday := time.Date(2026, 1, 14, 0, 0, 0, 0, time.Local)
	hour := func(n int) *timestamppb.Timestamp {
		return timestamppb.New(yesterday.Add(time.Duration(n) * time.Hour))
	}
	job := func(id uint32, user, account string, cpuCount uint32, from, to int) *apiv1.Job {
		return &apiv1.Job{Id: id, Owner: &apiv1.JobOwner{User: user}, Spec: &apiv1.JobSpec{Account: account}, Status: &apiv1.JobStatus{
			State: apiv1.JobState_JOB_STATE_COMPLETED, Attempt: 1, NumNodes: 1, NumCpus: cpuCount, SubmitTime: hour(-10), StartTime: hour(from), EndTime: hour(to),
		}}
	}
	running := job(2, "bob", "physics", 50, 20, 0) // 200 CPU-hours
	running.Status.State, running.Status.EndTime, running.Status.NumGpus = apiv1.JobState_JOB_STATE_RUNNING, nil, 2
	restarted := job(3, "ann", "", 2, 5, 6) // 2 CPUs for 3 and for 1 hours
	restarted.Status.Attempt = 2
	placement := &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{1}, CpuMask: []uint64{3}}}}
	cluster := &slurmtest.Cluster{
		Now: hour(30).AsTime().In(time.Local), PageSize: 2,
		NodeList: []*apiv1.Node{{Spec: &apiv1.NodeSpec{Cpus: 100, Gpus: []*apiv1.Gpu{{}, {}, {}, {}}}}},
		JobList:  []*apiv1.Job{job(1, "ann", "lasers", 10, -5, 4), running, restarted, job(4, "eve", "physics", 9, -9, -8)},
		Attempts: map[uint32][]*apiv1.Attempt{3: {
			{StartTime: hour(0), EndTime: hour(3), Placement: placement}, {StartTime: hour(5), EndTime: hour(6), Placement: placement},
		}},
	}
	cluster.Accounting.Accounts = []*apiv1.Account{{Name: "lasers", Parent: "physics"}, {Name: "physics"}}
	return cluster
}

func TestReportsCountEveryAttemptWithinThePeriod(t *testing.T) {
	for words, want := range map[string]string{
		"cluster utilization":                          "base|248|0|0|2152|0|2400\n",
		"cluster util -T gres/gpu":                     "base|gres/gpu|8|0|0|88|0|96\n",
		"cluster util -t percent format=alloc":         "10.33%\n",
		"cluster util start=today end=tomorrow":        "base|300|0|0|300|0|600\n",
		"cluster account format=accounts,login,used":   "root||248\nroot|ann|8\nphysics||240\nphysics|bob|200\nlasers||40\nlasers|ann|40\n",
		"cluster account accounts=lasers tree":         "base|  lasers|||40|0\nbase|   lasers|ann||40|0\n",
		"cluster UserUtilizationByAccount user=ann":    "base|ann||lasers|40|0\nbase|ann||root|8|0\n",
		"user top topcount=1":                          "base|bob||physics|200|0\n",
		"user top group format=login,account,used":     "bob|physics|200\nann|lasers, root|48\n",
		"job sizesbyaccount":                           "base|physics|40|200|0|0|0|240|96.77%\nbase|root|8|0|0|0|0|8|3.23%\n",
		"job sizes grouping=10 flatview printjobcount": "base|lasers|0|1|1|16.13%\nbase|physics|0|1|1|80.65%\nbase|root|1|0|1|3.23%\n",
	} {
		got := newSite().Run(t, Run, strings.Fields("sreport -nP -t hours "+words)...)
		if got.Code != 0 || got.Stdout != want {
			t.Errorf("%s: %+v, want\n%s", words, got, want)
		}
	}
}

func TestTheTimeOfDownNodesIsNotIdle(t *testing.T) {
	hour := func(n int) *timestamppb.Timestamp {
		return timestamppb.New(time.Date(2026, 1, 14, n, 0, 0, 0, time.Local))
	}
	site := newSite()
	site.NodeList[0].Spec.Name = "n1"
	site.NodeEvents = &apiv1.NodeEvents{Events: []*apiv1.NodeEvent{
		{Node: "n1", Down: true, StartTime: hour(-5), EndTime: hour(1)},
		{Node: "n1", Drain: true, StartTime: hour(8), EndTime: hour(9)},
		{Node: "removed", Down: true, StartTime: hour(8), EndTime: hour(9)},
		{Node: "n1", Down: true, StartTime: hour(22)},
	}}
	words := strings.Fields("sreport -nP -t hours cluster utilization")
	if got := site.Run(t, Run, words...); got.Stdout != "base|248|300|0|1852|0|2400\n" || got.Stderr != "" {
		t.Errorf("%+v", got)
	}
	site.NodeEvents.CompleteTime = hour(1)
	if got := site.Run(t, Run, words...); !strings.Contains(got.Stderr, "events before 2026-01-14 01:00:00 are not kept") {
		t.Errorf("with dropped events: %+v", got)
	}
}

func TestTheTitleNamesPeriodAndUnit(t *testing.T) {
	got := newSite().Run(t, Run, "sreport", "user", "top")
	const want = "Top 10 Users 2026-01-14T00:00:00 - 2026-01-14T23:59:59 (86400 secs)\nUsage reported in CPU Minutes\n"
	if !strings.Contains(got.Stdout, want) {
		t.Errorf("%+v", got)
	}
}

func TestMistakesAreRefusedWithTheRemedy(t *testing.T) {
	for words, want := range map[string]string{
		"":                          "name a report",
		"wckey utilization":         "name a report",
		"cluster util users=ann":    "Unknown condition",
		"cluster util start=today":  "End=now",
		"cluster util start=x":      "start=x",
		"cluster util -T energy":    "gres/gpu",
		"cluster util -t days":      "Minutes",
		"cluster util cluster=far":  "this is cluster base",
		"job sizes grouping=8,many": "CPU counts",
	} {
		got := newSite().Run(t, Run, strings.Fields("sreport "+words)...)
		if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: %+v", words, got)
		}
	}
}
