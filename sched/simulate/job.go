package simulate

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// job is a job of the workload as its nodes know it.
type job struct {
	index int
	// attempt and placement that the nodes follow; what of it has begun or is over.
	attempt, placement     uint32
	running, ending, noted bool
	started                bool // some attempt has
	broken                 bool // a node of it is dead
	suspended              bool
	stint                  int // counts the times that it began to work, or stopped
	stay                   Stay
	began                  time.Duration // when its work began in this attempt, after loading
	done                   time.Duration // work that was done before
}

// submitNext submits a job when its time comes, and then the one after it.
func (w *world) submitNext(i int) {
	jobs := w.cfg.Workload.Jobs
	if i == len(jobs) {
		return
	}
	w.after(jobs[i].Submit-w.now, func() {
		for ; i < len(jobs) && jobs[i].Submit <= w.now; i++ {
			w.submit(i)
		}
		w.submitNext(i)
	})
}

// spec is what a job asks for, as sbatch would send it.
func (w *world) spec(t *trace.Job) (*apiv1.JobSpec, error) {
	spec := &apiv1.JobSpec{Requeue: true, AutomaticRecovery: true, TimeLimitS: t.LimitS}
	if t.Spec != nil {
		spec = proto.CloneOf(t.Spec)
	} else {
		resources, err := w.cfg.Cluster.request(t, w.cfg.Workload.Unit)
		if err != nil {
			return nil, err
		}
		spec.Resources = resources
		if w.queues[t.Queue] {
			spec.Partitions = []string{t.Queue}
		}
	}
	spec.Account = accountOf(t)
	spec.Kind, spec.ScriptBlob, spec.WorkDir = apiv1.JobKind_JOB_KIND_BATCH, scriptSum, "/"
	return spec, nil
}

func (w *world) submit(i int) {
	t := &w.cfg.Workload.Jobs[i]
	w.out.Outcomes[i].Job = t
	spec, err := w.spec(t)
	if err != nil {
		w.fail(err)
		return
	}
	who := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000 + t.User, Gid: 1000 + t.Group, Name: userOf(t)}
	if refusal := w.checkSpec(spec, who); refusal != nil {
		w.out.Outcomes[i].Refused = refusal.Sentence
		w.left--
		return
	}
	w.propose(who, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{
		Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{{Sha256: scriptSum, Data: script}}}}}, func(r *logv1.Result) {
		refusal := r.Refusal
		if refusal == nil {
			refusal = r.Submitted[0].Refusal
		}
		if refusal != nil {
			w.out.Outcomes[i].Refused = refusal.Sentence
			w.left--
			return
		}
		w.jobs[r.Submitted[0].JobId] = &job{index: i}
	})
}

// checkSpec refuses a job as a server would before proposing it.
func (w *world) checkSpec(spec *apiv1.JobSpec, who *apiv1.Principal) *apiv1.ErrorDetail {
	if refusal, _ := admission.ValidateSpec(w.view, spec, who); refusal != nil {
		return refusal
	}
	return w.leader.CheckFit(w.view, spec, who)
}

// follow lets nodes do what the state wants of them: prepare what was placed, run what was started, end and clean up what is over.
func (w *world) follow(before *apiv1.Revision) {
	changes, ok := w.view.ChangedSince(before)
	if !ok {
		w.fail(fmt.Errorf("the changes since %v are not known", before))
		return
	}
	for c := range changes {
		switch c.Kind {
		case state.ChangeAttempt:
			if a := w.view.Attempt(c.Job, c.Attempt); a != nil {
				w.attempt(a)
			}
		case state.ChangeJob:
			if j := w.view.Job(c.Job); j != nil && fsm.Ended(j.Status.State) && !j.Status.Completing {
				w.ended(j)
			}
		case state.ChangeNode:
			w.followPower(c.Node)
		case state.ChangeStep, state.ChangeCluster, state.ChangeLedger: // They follow from the others here.
		}
	}
}

func (w *world) attempt(a *apiv1.Attempt) {
	j := w.jobs[a.JobId]
	if j == nil || a.Number < j.attempt {
		return
	}
	if a.Number > j.attempt || a.Fence.Placement > j.placement {
		j.attempt, j.placement, j.running, j.ending, j.noted, j.broken = a.Number, a.Fence.Placement, false, false, false, false
		j.suspended = false
		w.after(w.launch(a), func() { w.prepared(a) })
	}
	switch a.State {
	case apiv1.AttemptState_ATTEMPT_STATE_RUNNING:
		if !j.running {
			j.running = true
			w.run(j, a)
		}
		if suspension.Holds(a.Suspension) != j.suspended {
			w.suspend(j, a)
		}
		if a.Notice != nil && !j.noted {
			j.noted = true
			w.notice(j, a)
		}
	case apiv1.AttemptState_ATTEMPT_STATE_ENDING, apiv1.AttemptState_ATTEMPT_STATE_ENDED: // A dead node accounts for it at once.
		if j.ending {
			return
		}
		j.ending = true
		w.leave(j, a)
		for _, number := range a.Unaccounted {
			if n := w.numbers[number]; n.up {
				n.reap(a)
			}
		}
	}
}

// launch is how long it takes until an attempt starts.
func (w *world) launch(a *apiv1.Attempt) time.Duration {
	before := w.view.Attempt(a.JobId, a.Number-1)
	switch {
	case before.GetFailure() != apiv1.FailureClass_FAILURE_CLASS_HARDWARE:
		return w.cfg.Costs.Launch
	case before.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE:
		return w.cfg.Costs.InPlace
	}
	return w.cfg.Costs.Requeue
}

// prepared tells the leader that the nodes of an attempt are ready, and what the first of them found when it looked at the checkpoints.
func (w *world) prepared(a *apiv1.Attempt) {
	if now := w.view.Attempt(a.JobId, a.Number); now == nil || now.State != apiv1.AttemptState_ATTEMPT_STATE_PREPARING || now.Fence.Placement != a.Fence.Placement {
		return
	}
	var beats []*peerv1.Beat
	for _, g := range a.Placement.Groups {
		for _, number := range g.Nodes {
			n := w.numbers[number]
			actual := &nodev1.ActualAttempt{JobId: a.JobId, Fence: a.Fence, State: nodev1.WorkState_WORK_STATE_PREPARED, Address: n.spec.Name}
			if number == a.Placement.Groups[0].Nodes[0] {
				actual.Steps = []*nodev1.ActualStep{{StepId: fsm.BatchStep, State: nodev1.WorkState_WORK_STATE_PREPARED}}
				if best := checkpoint.Candidates(w.view.Ledger(a.JobId), nil); len(best) > 0 {
					actual.Resume = &logv1.ResumeCheck{Path: best[0].Path, ManifestHash: best[0].ManifestHash}
				}
			}
			if n.up {
				beats = append(beats, n.prepare(actual))
			}
		}
	}
	w.leader.Hear(w.view, beats, w.at(w.now))
}

// run lets the tasks of an attempt work until they are done. The training step of a checkpoint is the work that was done by then, in
// milliseconds.
func (w *world) run(j *job, a *apiv1.Attempt) {
	o := &w.out.Outcomes[j.index]
	if !j.started {
		j.started, o.Start = true, w.now
	}
	j.done, j.began = 0, w.now
	if a.Resume != nil {
		j.done, j.began = time.Duration(a.Resume.Step)*time.Millisecond, w.now+w.cfg.Costs.Load
	}
	j.stay = Stay{Job: int32(j.index), From: w.now, On: w.shares(a.Placement)}
	for _, h := range j.stay.On {
		w.nodes[h.Node].running[j] = true
	}
	o.Units = j.stay.units()
	w.work(j, a)
}

// suspend stops the work of an attempt, or takes it up again.
func (w *world) suspend(j *job, a *apiv1.Attempt) {
	if j.suspended = !j.suspended; j.suspended {
		j.stint++
		w.out.Preemptions++
		w.endStay(j)
		return
	}
	j.began, j.stay.From = j.began+w.now-j.stay.To, w.now
	w.work(j, a)
}

// work arranges for the saves and the end of an attempt that works from now on.
func (w *world) work(j *job, a *apiv1.Attempt) {
	j.stint++
	t, stint := &w.cfg.Workload.Jobs[j.index], j.stint
	lasts := t.Run
	if a.TimeLimitS != fsm.Unlimited {
		lasts = min(lasts, time.Duration(a.TimeLimitS)*time.Second)
	}
	began := a.StartTime.AsTime().Sub(epoch)
	w.after(j.began-w.now+lasts-j.done, func() {
		if now := w.view.Attempt(a.JobId, a.Number); now.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || j.broken || j.stint != stint {
			return
		}
		w.numbers[a.Placement.Groups[0].Nodes[0]].scriptEnds(a, &logv1.StepEnded{
			Exits: []*apiv1.TaskExit{{Count: 1}}, TimeLimit: lasts < t.Run, ElapsedMs: uint64((w.now - began).Milliseconds()), ExecTime: timestamppb.New(w.at(began)),
		})
	})
	w.saveNext(j, a)
}

// shares is what a placement has on each node in the workload's units.
func (w *world) shares(p *apiv1.Placement) []Share {
	var on []Share
	for _, g := range p.Groups {
		units := uint32(shape.Count(g.CpuMask))
		if w.cfg.Workload.Unit == trace.GPU {
			units = uint32(shape.Count(g.GpuMask))
		}
		for _, number := range g.Nodes {
			on = append(on, Share{Node: w.numbers[number].index, Units: units})
		}
	}
	return on
}

// saveNext lets a job save checkpoints as often as is best for its size, where nodes fail.
func (w *world) saveNext(j *job, a *apiv1.Attempt) {
	mttf := w.cfg.Failures.MTTF / time.Duration(len(j.stay.On))
	interval := checkpoint.BestInterval(w.cfg.Costs.Save, mttf)
	if interval <= 0 {
		return
	}
	interval = max(interval, SaveEvery)
	attempt, stint := a.Number, j.stint
	var save func()
	save = func() {
		if j.attempt != attempt || j.stint != stint || j.ending || j.broken {
			return
		}
		w.save(j, a, false)
		w.after(interval, save)
	}
	w.after(max(j.began-w.now, 0)+interval, save)
}

// save enters a checkpoint of the work that is done.
func (w *world) save(j *job, a *apiv1.Attempt, final bool) {
	step := uint64((j.done + max(0, w.now-j.began)).Milliseconds())
	w.propose(member, &logv1.Command{Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Final: final, Checkpoint: &apiv1.Checkpoint{
		JobId: a.JobId, Fence: a.Fence, Step: step, Path: fmt.Sprintf("/step-%d", step), ManifestHash: fmt.Sprintf("%064x", step),
		SaveMs: uint64(w.cfg.Costs.Save.Milliseconds()), ModifyTime: timestamppb.New(w.at(w.now)),
	}}}}, func(*logv1.Result) {})
}

// notice lets a job save when it is told that it is about to be ended, and arranges that it is ended if it has not told by then.
func (w *world) notice(j *job, a *apiv1.Attempt) {
	w.after(w.cfg.Costs.Save, func() {
		if j.attempt == a.Number && !j.ending && !j.broken && !j.suspended {
			w.save(j, a, true)
		}
	})
	w.after(time.Duration(a.Notice.LeadS)*time.Second, func() {})
}

// leave notes that an attempt is over.
func (w *world) leave(j *job, a *apiv1.Attempt) {
	switch a.Failure {
	case apiv1.FailureClass_FAILURE_CLASS_HARDWARE:
		w.out.Interrupted++
	case apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:
		w.out.Preemptions++
	}
	if !j.running {
		return
	}
	for _, h := range j.stay.On {
		delete(w.nodes[h.Node].running, j)
	}
	if !j.suspended {
		w.endStay(j)
	}
}

// endStay notes that a job does not use its nodes any more.
func (w *world) endStay(j *job) {
	j.stay.To = w.now
	w.out.Outcomes[j.index].Ran += j.stay.To - j.stay.From
	w.out.Stays = append(w.out.Stays, j.stay)
}

// ended notes the end of a job.
func (w *world) ended(s *apiv1.Job) {
	j := w.jobs[s.Id]
	if j == nil {
		return
	}
	delete(w.jobs, s.Id)
	w.left--
	o := &w.out.Outcomes[j.index]
	o.End, o.State, o.Restarts = s.Status.EndTime.AsTime().Sub(epoch), s.Status.State, s.Status.Restarts
	if !j.started {
		o.Refused = "it ended before it started: " + s.Status.Sentence
	}
	checkpoint.Add(&w.out.Goodput, checkpoint.Goodput(s, slices.Collect(w.view.Attempts(s.Id)), w.view.Ledger(s.Id), w.at(w.now), w.cfg.Failures.MTTF))
}
