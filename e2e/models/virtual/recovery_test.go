package virtual

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file has what days know of recovery: trainings that save checkpoints on a shared file system, first nodes that look at them again, notices,
// and the checks of guarantee G4.

const (
	saveEvery = 8 * time.Minute // mean time between two checkpoints
	saveTakes = 90 * time.Second
	testTakes = 10 * time.Minute // of the checks that follow on a failure
)

// file is a checkpoint on the shared file system. A step is a second of training.
type file struct {
	path    string
	step    uint64
	hash    string
	attempt uint32
	// whole: all of it is there. A node that loses power while it trains may take along the end of what it wrote.
	whole, gone bool
	// known: the user was told that it is in the ledger.
	known bool
	// modified is set only where it is needed: on days with rollbacks, and for jobs that diverge.
	modified *timestamppb.Timestamp
	soundness
}

// recovered counts what happened, so that a test can see that enough did.
type recovered struct {
	// Checkpoints saved, torn and resumed from; notices given; commits refused because they came too late.
	saves, torn, resumes, notices, stale int
	// Attempts placed before the last one was accounted for, on nodes that the job kept, and with spares; jobs held for lack of progress.
	early, spared, held int
	// Times at which two nodes in five lost the controllers.
	vanished int
	// Attempts that were ended because they hung, and for other jobs; processes that went on after a suspension.
	hangs, preempted, continued int
}

func (r *recovered) add(o recovered) {
	r.saves, r.torn, r.resumes, r.notices, r.stale = r.saves+o.saves, r.torn+o.torn, r.resumes+o.resumes, r.notices+o.notices, r.stale+o.stale
	r.early, r.spared, r.held, r.vanished = r.early+o.early, r.spared+o.spared, r.held+o.held, r.vanished+o.vanished
	r.hangs, r.preempted, r.continued = r.hangs+o.hangs, r.preempted+o.preempted, r.continued+o.continued
}

func (r *recovered) enough() bool {
	return min(r.saves, r.torn, r.resumes, r.notices, r.stale, r.early, r.spared, r.held, r.vanished, r.hangs, r.preempted, r.continued) > 0
}

// note counts an attempt in a state.
func (r *recovered) note(v *fsm.View, a *apiv1.Attempt) {
	if a.State == apiv1.AttemptState_ATTEMPT_STATE_PREPARING {
		for before := range v.Unconcluded(a.JobId) {
			if before.Number < a.Number {
				r.early++
				break
			}
		}
		if len(a.Kept) > 0 {
			r.spared++
		}
	}
	if a.Action == apiv1.RecoveryAction_RECOVERY_ACTION_HOLD && a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		r.held++
	}
}

func (s *sim) fileAt(job uint32, path string) *file {
	if i := slices.IndexFunc(s.files[job], func(f *file) bool { return f.path == path }); i >= 0 {
		return s.files[job][i]
	}
	return nil
}

// trains tells whether a supervisor has the task that saves its job's checkpoints.
func (p *supervisor) trains() bool {
	first, spec := p.step.id == 0, p.step.order.Job.Spec
	if spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		first = p.step.id == fsm.BatchStep
	}
	return first && p.step.order.NodeIndex == 0 && len(spec.Checkpoint.GetDirectories()) > 0
}

// order is what the node was told last of an attempt.
func (m *machine) order(job uint32, fence *apiv1.Fence) *nodev1.DesiredAttempt {
	for _, o := range m.desired {
		if o.Job.Id == job && workorder.CompareFences(o.Fence, fence) == 0 {
			return o
		}
	}
	return nil
}

// train takes a training up where its order says, and saves now and then. It returns for how long it was trained before.
func (p *supervisor) train() time.Duration {
	if !p.trains() {
		return 0
	}
	resume := p.m.order(p.job, p.fence).GetResume()
	p.m.s.checkResume(p, resume)
	p.trained = resume.GetStep()
	p.trainLocally(p.m.order(p.job, p.fence))
	var again func()
	again = func() {
		if p.running() && !p.ending {
			p.save(false)
			p.m.s.after(p.m.s.between(saveEvery/2, 3*saveEvery/2), again)
		}
	}
	p.m.s.after(p.m.s.between(saveEvery/2, 3*saveEvery/2), again)
	return time.Duration(p.trained) * time.Second
}

// save writes a checkpoint, and has it entered: by the training code, or by the agent that finds it. Every fourth job writes over one file.
func (p *supervisor) save(final bool) {
	if p.suspended || p.hung {
		return
	}
	s, step := p.m.s, p.trained+uint64(p.ran()/time.Second)
	path := fmt.Sprintf("/scratch/%d/step-%d", p.job, step)
	if p.job%4 == 0 {
		path = fmt.Sprintf("/scratch/%d/latest", p.job)
	}
	f := s.fileAt(p.job, path)
	if f == nil {
		f = &file{path: path}
		s.files[p.job] = append(s.files[p.job], f)
	}
	sum := sha256.Sum256(fmt.Append(nil, path, step, p.fence.Attempt))
	hash := hex.EncodeToString(sum[:])
	f.step, f.attempt, f.hash, f.whole, f.known, f.gone = step, p.fence.Attempt, hash, false, false, false
	s.after(s.between(saveTakes/10, saveTakes), func() {
		if !p.running() || f.hash != hash {
			return
		}
		f.whole = true
		if s.steers != nil {
			f.modified = s.canon.Now()
		}
		s.recovered.saves++
		entry := &apiv1.Checkpoint{JobId: p.job, Fence: &apiv1.Fence{Attempt: p.fence.Attempt}, Path: path, Step: step, ManifestHash: hash,
			Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE}
		if p.weigh(f); f.evidence != "" {
			entry.Weights, entry.ModifyTime = f.weights, f.modified
		}
		if f.evidence == byLoss || !final && s.chance(4000) {
			if p.m.up {
				p.m.append(&logv1.TaskReport{JobId: p.job, Fence: p.fence, Event: &logv1.TaskReport_CheckpointSeen{
					CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: entry}}})
				p.m.changed()
			}
			return
		}
		if s.chance(1000) {
			s.after(s.between(30*time.Minute, 4*time.Hour), func() { s.haunt(entry) })
		}
		s.ownerOf(p.job).ask(&request{job: p.job, cmd: &logv1.Command{Op: &logv1.Command_CommitCheckpoint{
			CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: entry, Final: final}}}, done: func(r *logv1.Result) {
			if r != nil && r.Refusal == nil && f.hash == hash {
				f.known = true
			}
		}})
	})
}

// haunt has a checkpoint entered by what should be dead: its attempt was accounted for everywhere.
func (s *sim) haunt(c *apiv1.Checkpoint) {
	if s.overAt[attemptKey{c.JobId, c.Fence.Attempt}] == 0 {
		return
	}
	s.ownerOf(c.JobId).ask(&request{job: c.JobId, done: func(*logv1.Result) {}, cmd: &logv1.Command{Op: &logv1.Command_CommitCheckpoint{
		CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: c}}}})
}

func (s *sim) ownerOf(job uint32) *user {
	uid := s.last[job].Owner.Uid
	return s.users[slices.IndexFunc(s.users, func(u *user) bool { return u.principal.Uid == uid })]
}

// tear is called when a node loses power under a training: the end of what it wrote last may never have left its memory.
func (p *supervisor) tear() {
	s := p.m.s
	if !p.running() || !p.trains() || !s.chance(5000) {
		return
	}
	for _, f := range s.files[p.job] {
		if f.attempt == p.fence.Attempt && f.step+uint64(saveEvery/time.Second) > p.trained+uint64(p.ran()/time.Second) {
			f.whole = false
			s.recovered.torn++
		}
	}
}

// attend does for the whole job what the first node of an attempt does: it looks at the checkpoints to resume from, removes old ones, and
// has the job answer a notice.
func (m *machine) attend() {
	for _, o := range m.desired {
		a := m.find(o.Job.Id, o.Fence)
		if a == nil || a.ended || a.reaped || o.NodeIndex != 0 {
			continue
		}
		switch o.Want {
		case nodev1.WorkState_WORK_STATE_PREPARED:
			m.look(a, o)
		case nodev1.WorkState_WORK_STATE_RUNNING:
			for _, c := range o.Retention.GetPrunable() {
				if f := m.s.fileAt(a.job, c.Path); f != nil && f.hash == c.ManifestHash && !f.gone {
					m.s.checkRemoval(a, f)
					f.gone, f.whole = true, false
					m.append(&logv1.TaskReport{JobId: a.job, Fence: a.fence, Event: &logv1.TaskReport_CheckpointSeen{
						CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: &apiv1.Checkpoint{Path: c.Path, Pruned: true}}}})
					m.changed()
				}
			}
			if o.Notice != nil && !a.noticed {
				a.noticed = true
				m.s.recovered.notices++
				m.later(m.s.between(time.Second, 20*time.Minute), func() {
					for _, p := range m.supervisors {
						if p.job == a.job && workorder.CompareFences(p.fence, a.fence) == 0 && p.running() && p.trains() {
							p.save(true)
						}
					}
				})
			}
		default:
		}
	}
}

// look finds out what an attempt can resume from: first what nobody told, then which of the candidates are as they were entered.
func (m *machine) look(a *attempt, o *nodev1.DesiredAttempt) {
	asked := fmt.Sprint(o.Alone)
	highest := uint64(0)
	for _, c := range o.ResumeCandidates {
		asked += c.Path + c.ManifestHash
		highest = max(highest, c.Step)
	}
	if !a.looked && a.fence.Attempt > 1 {
		a.looked, a.localResume = true, m.s.offerLocalSet(o)
		for _, f := range m.s.files[a.job] {
			if f.whole && f.step >= highest && !slices.ContainsFunc(o.ResumeCandidates, func(c *apiv1.Checkpoint) bool { return c.ManifestHash == f.hash }) {
				m.append(&logv1.TaskReport{JobId: a.job, Fence: a.fence, Event: &logv1.TaskReport_CheckpointSeen{
					CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: &apiv1.Checkpoint{Path: f.path, Step: f.step, ManifestHash: f.hash,
						ModifyTime: f.modified, Weights: f.weights, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE}}}})
				m.changed()
			}
		}
	}
	if asked == a.asked {
		return
	}
	a.asked, a.resume = asked, nil
	if !o.Alone {
		return
	}
	m.later(m.s.between(100*time.Millisecond, 5*time.Second), func() {
		if a.asked != asked {
			return
		}
		if len(o.ResumeCandidates) > 0 { // an empty check would be a pending one
			a.resume = &logv1.ResumeCheck{}
		}
		for _, c := range o.ResumeCandidates {
			if f := m.s.fileAt(a.job, c.Path); f != nil && f.whole && f.hash == c.ManifestHash {
				a.resume.Path, a.resume.ManifestHash = c.Path, c.ManifestHash
				break
			}
			a.resume.Torn, a.resume.Reasons = append(a.resume.Torn, c.Path), append(a.resume.Reasons, "it is not as it was entered")
		}
		m.changed()
	})
}

// checkResume checks where a training begins (G4): with a checkpoint that is whole and not abandoned, and with none that is behind one
// that its user was told is kept.
func (s *sim) checkResume(p *supervisor, r *apiv1.ResumePoint) {
	if r != nil {
		s.recovered.resumes++
		f := s.fileAt(p.job, r.Path)
		switch {
		case f == nil || !f.whole || f.hash != r.ManifestHash:
			s.fail("G4: job %d begins attempt %d from %s, which is not whole", p.job, p.fence.Attempt, r.Path)
		case f.attempt >= p.fence.Attempt:
			s.fail("G4: job %d begins attempt %d from a checkpoint of attempt %d", p.job, p.fence.Attempt, f.attempt)
		case s.isAbandoned(p.job, f.attempt, f.step, p.fence.Attempt):
			s.fail("G4: job %d begins attempt %d from step %d of attempt %d, which was rolled back", p.job, p.fence.Attempt, f.step, f.attempt)
		}
	}
	for _, f := range s.files[p.job] {
		if f.known && f.whole && f.attempt < p.fence.Attempt && s.isOwed(p, f) && f.step > r.GetStep() {
			s.fail("G4: job %d begins attempt %d from step %d; step %d of attempt %d is there and was acknowledged", p.job, p.fence.Attempt, r.GetStep(),
				f.step, f.attempt)
		}
	}
}

// checkCommit checks that no checkpoint is taken from an attempt that was accounted for (G4).
func (s *sim) checkCommit(c *apiv1.Checkpoint, r *logv1.Result) {
	if r.Refusal != nil {
		switch r.Refusal.Reason {
		case "FENCE_STALE", "JOB_UNKNOWN":
			s.recovered.stale++
		default:
			s.fail("a checkpoint was refused: %v", r.Refusal)
		}
		return
	}
	if over := s.overAt[attemptKey{c.JobId, c.Fence.Attempt}]; over != 0 && r.Revision.GetIndex() > over && !r.RepeatedRequest {
		s.fail("G4: attempt %d of job %d was accounted for at index %d, and a checkpoint of it was taken at %d", c.Fence.Attempt, c.JobId, over,
			r.Revision.Index)
	}
}

// checkEnding checks that an attempt that was told of its end had the time that it was given, unless it left by itself.
func (s *sim) checkEnding(a *apiv1.Attempt) {
	if a.Failure != apiv1.FailureClass_FAILURE_CLASS_PREEMPTION {
		return
	}
	n := a.Notice
	if n != nil && (n.Saved || !a.EndTime.AsTime().Before(n.Time.AsTime().Add(time.Duration(n.LeadS)*time.Second))) {
		return
	}
	for _, step := range []uint32{0, fsm.BatchStep} {
		for m := range s.machines {
			if exit := s.truth[processKey{a.JobId, a.Number, a.Fence.Placement, step, m}]; exit != nil && n != nil {
				return
			}
		}
	}
	s.fail("attempt %d of job %d was ended before the time that it was told: %v", a.Number, a.JobId, n)
}

// massSilence is the latest period in which many nodes were not heard. Short breaks do not end it.
type massSilence struct{ began, seen time.Duration }

// noteMassSilence is called every few seconds.
func (s *sim) noteMassSilence() {
	silent := uint32(0)
	for _, m := range s.machines {
		if s.now-m.heard > s.lease()/2 {
			silent++
		}
	}
	if s.now-s.massSilence.seen > 2*s.lease() {
		s.massSilence.began = s.now
	}
	if silent > s.canon.LostLimit() {
		s.massSilence.seen = s.now
	}
}

// observeNode checks that no node is declared lost while more are silent than may be: then it may be the controllers that are cut off.
// Once that has lasted for an extension, a node's witnesses may decide.
func (s *sim) observeNode(v *fsm.View, n *apiv1.Node) {
	if n == nil || !n.LostOnSilence || s.lost[n.Number] {
		s.lost[n.GetNumber()] = n.GetLostOnSilence()
		return
	}
	s.lost[n.Number], s.everLost[n.Number] = true, true
	const extension = 8 * (leaseMs + windowMs) * time.Millisecond
	if s.now-s.massSilence.began >= extension && s.machines[s.machineOf(n.Number)].hasWitnesses() {
		return
	}
	silent := uint32(0)
	for _, m := range s.machines {
		o := v.NodeByName(m.name)
		if o == nil || s.now-m.heard <= s.lease() {
			continue
		}
		// Who was down before the others fell silent is not in their books, so none of them goes on because of it.
		if o.State == apiv1.NodeState_NODE_STATE_UP || o == n || o.LostOnSilence && s.listed(v, n, o) {
			silent++
		}
	}
	if silent > v.LostLimit() {
		s.fail("G3: node %s was declared lost while nothing is heard of %d nodes; %d may be silent", n.Spec.Name, silent, v.LostLimit())
	}
}

// listed tells whether a silent node that may go on, or the one that was just lost, would ask another one whether it has a lease.
// A node with witnesses asks no peer of its book.
func (s *sim) listed(v *fsm.View, lost, other *apiv1.Node) bool {
	return slices.ContainsFunc(s.machines, func(m *machine) bool {
		n := v.NodeByName(m.name)
		return n != nil && !m.hasWitnesses() && s.now-m.heard > s.lease() && (n == lost || n.State == apiv1.NodeState_NODE_STATE_UP) &&
			slices.ContainsFunc(m.book.GetPeers(), func(p *nodev1.Peer) bool { return p.Name == other.Spec.Name })
	})
}

// peerBook is what a node is told of the others with a grant, as rpc/server does.
func peerBook(v *fsm.View, number uint32) *nodev1.PeerBook {
	book := &nodev1.PeerBook{Nodes: machines, Limit: v.LostLimit()}
	for n := range v.Nodes() {
		if n.Number != number && !v.Forgotten(n) {
			book.Peers = append(book.Peers, &nodev1.Peer{Name: n.Spec.Name})
		}
	}
	return book
}

// questions asks a node about silent ones of its gangs, as rpc/server does.
func questions(v *fsm.View, number uint32) []*nodev1.PeerQuestion {
	var all []*nodev1.PeerQuestion
	for a := range v.NodeAttempts(number) {
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			continue
		}
		for _, g := range a.Placement.Groups {
			for _, other := range g.Nodes {
				if n := v.Node(other); other != number && n.Suspect && slices.Contains(a.Unaccounted, other) {
					all = append(all, &nodev1.PeerQuestion{Node: other, Epoch: n.Epoch, Agents: []string{n.Spec.Name}, JobId: a.JobId, Fence: a.Fence})
				}
			}
		}
	}
	return all
}

// ask answers the Syncs of nodes whose gang peers fell silent: they are asked whether they reach them.
func (c *controller) ask(before *apiv1.Revision) {
	changes, ok := c.view.ChangedSince(before)
	if !ok {
		return
	}
	var peers []uint32
	for change := range changes {
		if change.Kind != fsm.ChangeNode || !c.view.Node(change.Node).GetSuspect() {
			continue
		}
		for a := range c.view.NodeAttempts(change.Node) {
			for _, g := range a.Placement.Groups {
				peers = append(peers, g.Nodes...)
			}
		}
	}
	slices.Sort(peers)
	for _, number := range slices.Compact(peers) {
		if x := c.sessions[number]; x != nil && x.hold != nil && len(x.hold.request.Reports) == 0 && len(questions(c.view, number)) > 0 {
			c.answer(x, 0)
		}
	}
}

// lookFor tries to reach other nodes of gangs: their agents, and the supervisors of what both have.
func (m *machine) lookFor(questions []*nodev1.PeerQuestion) {
	if len(questions) == 0 {
		m.findings = nil
		return
	}
	m.later(m.s.between(time.Second, 3*time.Second), func() {
		var findings []*nodev1.PeerFinding
		for _, q := range questions {
			o := m.s.machines[slices.IndexFunc(m.s.machines, func(o *machine) bool { return o.name == q.Agents[0] })]
			alive := o.up || slices.ContainsFunc(o.supervisors, func(p *supervisor) bool { return p.job == q.JobId && p.running() })
			findings = append(findings, &nodev1.PeerFinding{Node: q.Node, Epoch: q.Epoch, JobId: q.JobId, Fence: q.Fence,
				Reached: alive && o.powered && !o.cut && !m.cut})
		}
		news := !slices.EqualFunc(findings, m.findings, func(a, b *nodev1.PeerFinding) bool {
			return a.Node == b.Node && a.JobId == b.JobId && a.Reached == b.Reached
		})
		if m.findings = findings; news {
			m.changed()
		}
	})
}

// crash takes the power from a node on which a gang trains, or cuts it off, for a while; every other time the one that saves the checkpoints.
func (s *sim) crash() {
	var gangs []*supervisor
	first := s.chance(5000)
	for _, m := range s.machines {
		for _, p := range m.supervisors {
			o := p.step.order
			if p.running() && o.StopsItself && len(o.Job.Spec.Checkpoint.GetDirectories()) > 0 && (o.NodeIndex == 0) == first {
				gangs = append(gangs, p)
			}
		}
	}
	if len(gangs) == 0 {
		return
	}
	m := gangs[s.rng.IntN(len(gangs))].m
	if s.chance(5000) { // What is there goes on, and writes, until its deadline.
		m.cut = true
		s.after(s.between(s.lease(), 3*time.Hour), func() { m.cut = false })
		return
	}
	m.powerLoss()
	s.after(s.between(time.Minute, 3*time.Hour), func() {
		if !m.powered {
			m.boot()
		}
	})
}

// vanish takes the controllers from two nodes in five at once, for longer than a node may be silent. They reach each other, and
// come back within some time.
func (s *sim) vanish(within time.Duration) {
	back := s.between(lostMs*time.Millisecond, 3*lostMs*time.Millisecond)
	s.trace("vanish")
	s.recovered.vanished++
	for _, i := range s.rng.Perm(machines)[:machines*2/5] {
		m := s.machines[i]
		m.dark, m.vanishedUntil = true, s.now+back
		s.after(back+s.between(0, within), func() { m.dark = false })
	}
}

// goesOn tells whether what stops itself on a node may go on without a lease: when so many other nodes say that they have none either that the
// leader replaces nobody.
func (m *machine) goesOn(deadline time.Duration) bool {
	if m.s.now < deadline-windowMs*time.Millisecond || m.cut || m.hasWitnesses() {
		return false
	}
	answers := witness.Answers{}
	for _, o := range m.s.machines {
		if o == m {
			continue
		}
		if left, answered := o.leaseLeft(); answered {
			answers[o.name] = left
		}
	}
	goOn := witness.Decide(m.book, answers).GoOn
	if goOn && m.keeper {
		m.s.outages.witnessed++
	}
	return goOn
}

// drain has an operator drain a node with a last time for what runs there.
func (s *sim) drain() {
	n := s.machines[s.rng.IntN(machines)]
	s.operator.ask(&request{done: func(*logv1.Result) {}, cmd: &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{
		Request: &apiv1.UpdateNodesRequest{Names: []string{n.name}, Reason: "a fan", EndWorkAfterS: uint32(s.between(time.Minute, 40*time.Minute) / time.Second),
			Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}}}}})
}
