package slurmtest

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Varied is Related with what the recorded cluster had not: settings, reservations, a second partition, and the jobs from 30 on.
func Varied(t testing.TB) *Cluster {
	t.Helper()
	c := Related(t)
	c.Settings = parsed(t, &apiv1.Settings{}, `preempt_mode:PREEMPT_MODE_REQUEUE max_switch_wait_s:600 max_array_size:50 priority{age_weight:7}
		switches{name:"s" nodes:"n[1-4]"} operator_uids:1001`)
	c.Partitions = append(c.Partitions, parsed(t, &apiv1.Partition{}, `name:"low" nodes:"n4" priority_factor:5 min_nodes:2 qos:"cheap"
		preempt_mode:PREEMPT_MODE_CANCEL allow_accounts:"lab" deny_accounts:"guest" allow_qos:"cheap"`))
	c.Reserved = []*apiv1.Reservation{{Name: "pull", Nodes: []uint32{4}, NodeList: "n4", Magnetic: true, StartTime: stamp("14:00:00"), EndTime: stamp("15:00:00")}}
	for _, text := range []string{
		`id:30 spec{partitions:["main","low"] reservation:"a,b" qos:"high" resources{one_thread_per_core:true gpus_total:2 cpus_per_gpu:4 ntasks_per_gpu:3
			memory_per_gpu_mb:1024 switches:1 switches_wait_s:900 segment:1 constraint:"ib&fast" licenses{name:"idl" count:1}}}
			status{state:JOB_STATE_PENDING partition:"main" attempt:1 restarts:1 node_list:"n3"}`, // queued again
		`id:31 spec{partitions:["main","low"] reservation:"a,b"} status{state:JOB_STATE_RUNNING partition:"main" attempt:1 node_list:"n3"}`,
		`id:32 owner{uid:1000} spec{} status{state:JOB_STATE_RUNNING partition:"low" attempt:1 node_list:"n4"}`,
		`id:33 spec{resources{components{nodes_min:1} components{nodes_min:2} licenses{name:"cad" count:2}}} status{state:JOB_STATE_PENDING partition:"main"}`,
	} {
		job := parsed(t, &apiv1.Job{}, text)
		job.Spec.Deadline = stamp("18:00:00")
		c.JobList = append(c.JobList, job)
	}
	c.Attempts[31], c.Attempts[32] = []*apiv1.Attempt{{Number: 1, Reservation: "b"}}, []*apiv1.Attempt{{Number: 1, Reservation: "pull"}}
	c.StepList[0].Placement = parsed(t, &apiv1.Placement{}, `groups{nodes:1 cpu_mask:15 gpu_mask:3}`)
	return c
}

func parsed[M proto.Message](t testing.TB, into M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), into); err != nil {
		t.Fatal(err)
	}
	return into
}

// Expect runs a command on Varied with each key as further words. What it prints, with one blank for all white space, must be the value; or, if that
// begins with "…", have each of the parts that follow a "…".
func Expect(t *testing.T, run func(context.Context, *session.Session) int, command string, cases map[string]string) {
	t.Helper()
	for words, want := range cases {
		out := Varied(t).Run(t, run, strings.Fields(command+" "+words)...)
		got := strings.Join(strings.Fields(out.Stdout+out.Stderr), " ")
		parts, some := strings.CutPrefix(want, "…")
		for part := range strings.SplitSeq(parts, "…") {
			if !some && got != part || !strings.Contains(got, part) {
				t.Errorf("%s: got %q, want %q", words, got, part)
			}
		}
	}
}
