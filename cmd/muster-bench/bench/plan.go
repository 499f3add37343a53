package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control"
)

// What "plan" plans: a full cluster, and a queue of nearly as many shapes as jobs.
const (
	planNodes, planGPUs = 10_000, 8
	planPending         = 10_000
	planMany            = 1_000_000
	planPasses          = 20
	// planBatch is how many jobs are submitted at a time.
	planBatch = 500
)

// planned is a real state machine and the leader's planning over it, without a log and without nodes. Its time stands still.
type planned struct {
	ctx     context.Context
	machine *fsm.Machine
	leader  *control.Manual
	now     time.Time
	index   uint64
	// placed has the jobs with nodes.
	placed []uint32
	rng    *rand.Rand
	// err is the first that happened; nothing is done after it.
	err error
}

// plan measures in CPU time what the leader does from a changed state to its commands: it takes the changes into the planner's view, plans, and translates
// the decisions back.
func plan(ctx context.Context, r *run) error {
	r.say("%d nodes with %d GPUs, full, and %d pending jobs", planNodes, planGPUs, planPending)
	p := newPlanned(ctx)
	p.fill()
	full := len(p.placed)
	r.add("main_pass", "CPU ms", 10, false, p.measure(r.Repeat, planPasses, func() { p.change(sched.EASY) }))
	r.add("100_promises", "CPU ms", 120, false, p.measure(r.Repeat, planPasses, func() {
		p.change(sched.EASY) // It forgets them.
		p.settle()
		p.change(sched.Promises)
	}))
	r.add("after_one_end", "CPU ms", 5, false, p.measure(r.Repeat, planPasses, p.end))
	if p.err == nil && len(p.placed) <= full-r.Repeat*planPasses {
		return errors.New("jobs ended, but no pending job started")
	}
	_, all := p.reading(p.elect)
	r.tell("new_leader_in_all", "CPU ms", all)
	r.say("%d pending jobs", planMany)
	p.queue(planMany)
	r.add("pass_over_1000000_jobs", "CPU ms", 1000, false, p.measure(r.Repeat, 3, p.end))
	longest, _ := p.reading(func() {
		p.apply(&logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{
			Request: &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{{Name: "new"}}}}}})
	})
	r.tell("1000000_new_qos_longest", "CPU ms", longest)
	longest, all = p.reading(p.elect)
	r.tell("1000000_new_leader_longest", "CPU ms", longest)
	r.tell("1000000_new_leader_in_all", "CPU ms", all)
	// The rows above are those of a controller that has just started. One that followed has the queue loaded.
	_, all = p.reading(func() {
		p.elect()
		p.leader.Preload(p.machine.Publish())
		p.end()
	})
	r.add("1000000_standby_first_pass", "CPU ms", 2000, false, []float64{all})
	return p.err
}

// reading returns the time of the longest pass, and of all, until the leader has taken in a change that concerns every job.
func (p *planned) reading(change func()) (longest, all float64) {
	p.settle()
	change()
	runtime.GC()
	for more := true; more && p.err == nil; more = p.leader.Reading() {
		ms, _ := p.pass()
		longest, all = max(longest, ms), all+ms
	}
	return longest, all
}

// measure returns for each run the mean time of the passes that follow on a change.
func (p *planned) measure(runs, passes int, change func()) (means []float64) {
	for range runs {
		runtime.GC() // What filling the state left is not the planner's.
		spent := 0.0
		for range passes {
			p.settle()
			change()
			ms, _ := p.pass()
			spent += ms
		}
		means = append(means, spent/float64(passes))
	}
	return means
}

// cpuOf returns the milliseconds of CPU that a call uses.
func cpuOf(f func()) float64 {
	used := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			return 0
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	before := used()
	f()
	return milliseconds(used() - before)
}

func newPlanned(ctx context.Context) *planned {
	p := &planned{ctx: ctx, machine: fsm.New(), now: time.Now().Truncate(time.Second), rng: rand.New(rand.NewPCG(1, 2))}
	p.elect()
	p.apply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 1, ClusterId: "bench", Configuration: &apiv1.Configuration{
		ClusterName: "bench", Partitions: []*apiv1.Partition{{Name: "gpu", Nodes: "ALL", IsDefault: true}}, Settings: &apiv1.Settings{MaxActiveJobs: 2 * planMany}}}}})
	for i := range planNodes {
		name := fmt.Sprintf("node%05d", i+1)
		spec := &apiv1.NodeSpec{Name: name, AgentAddress: name + ":1", TaskAddress: name, Cpus: 64, MemoryMb: 1 << 19}
		for g := range uint32(planGPUs) {
			spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: g, Type: "h100"})
		}
		p.apply(&logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: spec, Instance: &apiv1.Instance{BootId: name, Nonce: name}}}})
	}
	return p
}

// fill puts nearly every GPU to use, and makes the queue.
func (p *planned) fill() {
	for before := -1; len(p.placed) > before; p.settle() {
		before = len(p.placed)
		p.submit(planBatch)
	}
	p.queue(planPending)
}

// elect begins a leader that knows nothing yet.
func (p *planned) elect() { p.leader = control.NewManual("bench", 1, p.now, control.Faults{}) }

// apply applies a command, which must not be refused.
func (p *planned) apply(cmd *logv1.Command) {
	cmd.Principal = cmp.Or(cmd.Principal, &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "bench"})
	cmd.Level, cmd.ProposedAt = fsm.LevelOf(cmd), timestamppb.New(p.now)
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{cmd}})
	if p.err = cmp.Or(p.err, err, context.Cause(p.ctx)); p.err != nil {
		return
	}
	p.index++
	results, err := p.machine.Apply(p.index, 1, entry)
	if p.err = err; err != nil {
		return
	}
	refusal := results[0].Refusal
	for _, job := range results[0].Submitted {
		refusal = cmp.Or(refusal, job.Refusal)
	}
	if refusal != nil {
		p.err = fmt.Errorf("%T was refused: %s", cmd.Op, refusal.Sentence)
	}
}

// pass plans once and applies what was decided. It returns the CPU time of the planning in milliseconds, and whether there is more to plan.
func (p *planned) pass() (ms float64, more bool) {
	var commands []*logv1.Command
	view := p.machine.Publish()
	ms = cpuOf(func() { commands = p.leader.Plan(view, p.now) })
	for _, cmd := range commands {
		if p.apply(cmd); cmd.GetPlace() != nil {
			p.placed = append(p.placed, cmd.GetPlace().JobId)
			p.leader.Placed(cmd.GetPlace().JobId, false, false, p.now)
		}
	}
	return ms, len(commands) > 0 || p.leader.Reading()
}

// settle starts what can start.
func (p *planned) settle() {
	for more := true; more && p.err == nil; {
		_, more = p.pass()
	}
}

// change gives the planner a policy, and one more job as a reason to plan.
func (p *planned) change(policy sched.Policy) {
	p.leader.SetPolicy(policy)
	p.submit(1)
}

// queue submits jobs until so many wait.
func (p *planned) queue(jobs int) {
	missing := func() int { return jobs - p.machine.Publish().JobCounts()[apiv1.JobState_JOB_STATE_PENDING] }
	for ; p.err == nil && missing() > 0; p.settle() {
		for p.err == nil && missing() > 0 {
			p.submit(min(missing(), planBatch))
		}
	}
}

// submit queues jobs of some shapes.
func (p *planned) submit(jobs int) {
	submit := &logv1.SubmitJobs{}
	for range jobs {
		r := &apiv1.ResourceRequest{NodesMin: 1, GpusPerNode: 1 + p.rng.Uint32N(planGPUs)}
		switch p.rng.IntN(10) {
		case 0:
			r = &apiv1.ResourceRequest{Ntasks: 1 + p.rng.Uint32N(64), CpusPerTask: 4}
		case 1, 2, 3:
			r = &apiv1.ResourceRequest{NodesMin: 1 + p.rng.Uint32N(64), GpusPerNode: planGPUs}
		}
		r.CpusPerTask = max(r.CpusPerTask, 8*r.GpusPerNode)
		submit.Specs = append(submit.Specs, &apiv1.JobSpec{
			Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"train"}, WorkDir: "/", TimeLimitS: 60 * (1 + p.rng.Uint32N(2000)), Resources: r})
	}
	p.apply(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 1000, Name: "bench"},
		Op: &logv1.Command_SubmitJobs{SubmitJobs: submit}})
}

// end ends some job that has nodes, and has these account for it.
func (p *planned) end() {
	if p.err != nil {
		return
	}
	i := p.rng.IntN(len(p.placed))
	view := p.machine.Publish()
	a := view.Attempt(p.placed[i], 1)
	p.placed = slices.Delete(p.placed, i, i+1)
	p.apply(&logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{a.JobId}}}})
	for _, number := range a.Unaccounted {
		n := view.Node(number)
		p.apply(&logv1.Command{Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{Node: number, Epoch: n.Epoch, Instance: n.Instance,
			Reports: []*logv1.TaskReport{{JobId: a.JobId, Fence: a.Fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}}}}}})
	}
}
