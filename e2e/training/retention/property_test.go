package retention

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// format is how a thing is saved.
type format int

const (
	torchSave format = iota
	safetensors
	distributed
	distributedWeights
	trainer
	lightning
)

// thing is something that a run saves again and again; %d is the step, and %e a number that changes with it.
type thing struct {
	pattern string
	format  format
}

// recipes are the things that one run may save together.
var recipes = [][]thing{
	{{"ckpt_step%d.pt", torchSave}},
	{{"step-%d", distributed}},
	{{"%d", distributed}},
	{{"checkpoint-%d", trainer}},
	{{"epoch=%e-step=%d-val_loss=0.%e.ckpt", lightning}},
	{{"ckpt_step%d.pt", torchSave}, {"ema_step%d.safetensors", safetensors}},
	{{"actor/step-%d", distributed}, {"critic/step-%d", distributed}},
	{{"actor_step%d.pt", torchSave}, {"critic_step%d.pt", torchSave}},
	{{"%d/model", distributedWeights}, {"%d/optim", distributed}},
	{{"%d/actor", distributed}, {"%d/critic", distributed}},
	{{"ckpt1_step%d.pt", torchSave}, {"ckpt2_step%d.pt", torchSave}},
	{{"lr=0.1-step=%d.ckpt", lightning}, {"lr=0.2-step=%d.ckpt", lightning}},
	{{"generator/iter_%d.pt", torchSave}, {"discriminator/iter_%d.pt", torchSave}, {"ema/step%d.safetensors", safetensors}},
}

// saved is what the generator knows of one checkpoint. The oracle uses nothing else.
type saved struct {
	path      string
	job       int
	thing     string
	step      uint64
	full      bool
	whole     bool
	named     bool // by a link, a pointer file or the newest checkpoint's record
	protected bool // by a pin
}

// world is a random tree and the jobs that wrote it.
type world struct {
	disk
	rng   *rand.Rand
	root  string
	keep  uint32
	jobs  []checkpoint.Writer
	saves []*saved
	// plain is set while nothing was done that makes retention keep more than the newest steps.
	plain bool
}

func (w *world) chance(oneIn int) bool { return w.rng.IntN(oneIn) == 0 }

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{disk: disk{t: t, now: time.Now().Add(-48 * time.Hour)}, rng: rand.New(rand.NewPCG(seed, 13)), root: filepath.Join(t.TempDir(), "d"), plain: true}
	w.keep = 1 + uint32(w.rng.IntN(3))
	sharing := w.rng.IntN(8)
	homes := [][]string{
		{"run1", "run2", "run3"}, // an array, named by index
		{"run2", "run3"},         // an array, named by index + 1
		{"small", "large"},       // two jobs at once
		{".", "."},               // one job after another
		{"."}, {"."}, {"."}, {"out"},
	}[sharing]
	for i := range homes {
		job := &apiv1.Job{Id: uint32(70 + i), Status: &apiv1.JobStatus{}, Spec: &apiv1.JobSpec{
			Checkpoint: &apiv1.CheckpointOptions{Directories: []string{w.root}, Keep: w.keep},
		}}
		if sharing <= 1 {
			job.Spec.Array, job.Status.ArrayJobId, job.Status.ArrayIndexes = fmt.Sprintf("1-%d", len(homes)), 70, fmt.Sprint(i+1)
		}
		w.jobs = append(w.jobs, checkpoint.Writer{Job: job, Attempts: []*apiv1.Attempt{{StartTime: timestamppb.New(w.now)}}})
	}
	recipe := recipes[w.rng.IntN(len(recipes))]
	for i, home := range homes {
		attempt, first := w.jobs[i].Attempts[0], uint64(1+w.rng.IntN(3))
		if sharing == 3 {
			attempt.StartTime, first = timestamppb.New(w.now.Add(time.Millisecond)), uint64(1+10*i)
		}
		w.train(i, filepath.Join(w.root, home), recipe, first)
		if sharing == 3 && i == 0 {
			attempt.State, attempt.EndTime = apiv1.AttemptState_ATTEMPT_STATE_ENDED, timestamppb.New(w.now)
		}
	}
	return w
}

// train saves the things of one run for some steps, with the accidents of real runs.
func (w *world) train(job int, home string, recipe []thing, first uint64) {
	count, accidents := uint64(1+w.rng.IntN(7)), !w.chance(3)
	w.plain = w.plain && !accidents
	begin := len(w.saves)
	var best *saved
	for n := first; n < first+count; n++ {
		for _, th := range recipe {
			if accidents && len(recipe) > 1 && w.chance(5) {
				continue
			}
			name := strings.NewReplacer("%d", fmt.Sprint(n*100), "%e", fmt.Sprint(n)).Replace(th.pattern)
			s := &saved{path: filepath.Join(home, name), job: job, thing: th.pattern, step: n * 100, whole: true}
			if accidents && (best == nil || w.chance(6)) && len(recipe) == 1 && (th.format == trainer || th.format == lightning) {
				best = s
			}
			if accidents && th.format == distributed && len(recipe) == 1 && n+2 >= first+count && w.chance(2) {
				th.format = distributedWeights // an export
			}
			w.save(s, th.format, best)
			if accidents && s != best && n+1 < first+count && w.chance(8) {
				w.tear(s)
			}
		}
	}
	if best != nil {
		best.named = true
	}
	own := w.saves[begin:]
	if accidents && len(own) > 0 {
		w.point(job, home, own[w.rng.IntN(len(own))])
	}
}

func (w *world) save(s *saved, f format, best *saved) {
	s.full = f != safetensors && f != distributedWeights
	w.saves = append(w.saves, s)
	named := ""
	if best != nil {
		name := filepath.Base(best.path)
		named = []string{best.path, "./output/" + name, "/mnt/in/a/container/" + name}[w.rng.IntN(3)]
	}
	switch f {
	case torchSave:
		w.torchSave(s.path)
	case safetensors:
		w.safetensors(s.path)
	case distributed, distributedWeights:
		w.distributed(s.path, s.full)
	case trainer:
		w.trainer(s.path, s.step, named)
	case lightning:
		w.lightning(s.path, s.step, named)
	}
}

func (w *world) tear(s *saved) {
	s.whole = false
	for _, file := range []string{s.path + "/.metadata", s.path + "/optimizer.pt", s.path} {
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
			w.check(os.Truncate(file, 20))
			w.check(os.Chtimes(file, info.ModTime(), info.ModTime()))
			return
		}
	}
}

// point protects a checkpoint in one of the ways that users and frameworks have.
func (w *world) point(job int, home string, s *saved) {
	relative, err := filepath.Rel(home, s.path)
	w.check(err)
	name := fmt.Sprintf("best_%c", 'a'+job)
	switch w.rng.IntN(7) {
	case 0:
		w.check(os.Symlink(relative, filepath.Join(home, name)))
	case 1:
		w.check(os.Symlink(s.path, filepath.Join(w.root, "..", name)))
	case 2:
		w.write(filepath.Join(home, name+".txt"), []byte(relative+"\n"))
	case 3:
		w.write(filepath.Join(home, name+".json"), fmt.Appendf(nil, `{"path": %q, "loss": NaN}`, s.path))
	case 4:
		s.protected = true
		return
	default:
		return
	}
	s.named = true
}

func (w *world) request() store.Request {
	return store.Request{Directories: []string{w.root}, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Keep: w.keep}
}

// enter fills every job's ledger from a scan, as agents and controllers do.
func (w *world) enter() {
	found, err := store.Scan(w.t.Context(), w.request())
	w.check(err)
	for i := range w.jobs {
		var entries []*apiv1.Checkpoint
		for _, f := range found {
			c := f.Entry()
			c.Pinned = slices.ContainsFunc(w.saves, func(s *saved) bool { return s.path == f.Path && s.protected })
			over := w.jobs[i].Attempts[0].EndTime
			if over == nil || !f.Last.After(over.AsTime()) {
				entries = append(entries, c)
			}
		}
		slices.SortFunc(entries, func(a, b *apiv1.Checkpoint) int { return a.ModifyTime.AsTime().Compare(b.ModifyTime.AsTime()) })
		isNamed, ofSibling := checkpoint.ByElement(w.jobs[i].Job, entries)
		for j := range entries {
			if isNamed[j] {
				entries[j].Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
			}
			if !ofSibling[j] {
				w.jobs[i].Ledger = append(w.jobs[i].Ledger, entries[j])
			}
		}
	}
	for i, self := range w.jobs {
		others := slices.Delete(slices.Clone(w.jobs), i, i+1)
		for _, c := range self.Ledger {
			a := checkpoint.Attribute(c, self, others)
			c.Origin, c.OtherJobId, c.Shared = a.Origin, a.OtherJob, a.Shared
		}
		for j, excluded := range checkpoint.Excluded(self.Job, self.Ledger) {
			self.Ledger[j].Excluded = excluded
		}
	}
}

// remove has a job's agent remove what it is told to, and returns what went.
func (w *world) remove(entries []*apiv1.Checkpoint) (gone []*saved) {
	before := slices.DeleteFunc(slices.Clone(w.saves), func(s *saved) bool { return !exists(s.path) })
	var kept *store.KeptError
	if err := store.Remove(w.t.Context(), w.request(), entries); !errors.As(err, &kept) {
		w.check(err)
	}
	return slices.DeleteFunc(before, func(s *saved) bool { return exists(s.path) })
}

// newerLeft counts the steps after s at which the job still has a whole copy of each of the things, as full as that copy.
func (w *world) newerLeft(s *saved, things []*saved) uint32 {
	covered := map[uint64]int{}
	for _, old := range things {
		for _, n := range w.saves {
			if n.job == s.job && n.thing == old.thing && n.step > s.step && n.whole && (n.full || !old.full) && exists(n.path) {
				covered[n.step]++
			}
		}
	}
	var steps uint32
	for _, count := range covered {
		if count == len(things) {
			steps++
		}
	}
	return steps
}

// judge is the oracle for one removal by a job.
func (w *world) judge(job int, s *saved) {
	together := slices.DeleteFunc(slices.Clone(w.saves), func(o *saved) bool { return o.job != s.job || o.step != s.step || !o.whole })
	switch {
	case s.job != job:
		w.t.Errorf("job %d removed %s, which job %d wrote", job, s.path, s.job)
	case !s.whole:
		w.t.Errorf("%s was removed, and was not complete", s.path)
	case slices.ContainsFunc(together, func(o *saved) bool { return o.named || o.protected }):
		w.t.Errorf("%s was removed, and its step is pinned or pointed to", s.path)
	case w.newerLeft(s, together) < w.keep:
		w.t.Errorf("%s was removed, and fewer than %d newer steps have all that its step had", s.path, w.keep)
	}
}

// judgeResume is the oracle for what a job resumes from. Jobs that continue one series may resume from each other's checkpoints.
func (w *world) judgeResume(job int, mustResume bool) {
	isChain := w.jobs[0].Attempts[0].EndTime != nil
	hasFull := slices.ContainsFunc(w.saves, func(s *saved) bool { return s.job == job && s.whole && s.full })
	best := checkpoint.Candidates(w.jobs[job].Ledger, nil)
	if len(best) == 0 {
		if hasFull && mustResume {
			w.t.Errorf("job %d has a full state and resumes from nothing", job)
		}
		return
	}
	from := w.saves[slices.IndexFunc(w.saves, func(s *saved) bool { return s.path == best[0].Path })]
	switch {
	case from.job != job && !isChain:
		w.t.Errorf("job %d resumes from %s, which job %d wrote", job, from.path, from.job)
	case !from.whole || (hasFull && !from.full):
		w.t.Errorf("job %d resumes from %s, which is no full training state", job, from.path)
	}
}

func seeds() uint64 {
	if cluster.Campaign() {
		return 3000
	}
	return 120
}

func TestRetentionNeverDeletesTheOnlyCopyOfAnything(t *testing.T) {
	removed := 0
	for seed := range seeds() {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := newWorld(t, seed)
			w.enter()
			isCertain := len(w.jobs) == 1 || len(w.jobs) == 3 || w.jobs[0].Attempts[0].EndTime != nil
			for job, writer := range w.jobs {
				w.judgeResume(job, isCertain)
				plan := checkpoint.Plan(writer.Ledger, checkpoint.Policy{Keep: w.keep, Job: writer.Job})
				if slices.ContainsFunc(plan, func(d *apiv1.RetentionDecision) bool { return d.Message == "" }) {
					t.Errorf("a decision has no reason: %v", plan)
				}
				for _, s := range w.remove(checkpoint.Removed(plan)) {
					w.judge(job, s)
					removed++
				}
			}
			for _, s := range w.saves {
				mustGo := w.plain && len(w.jobs) != 2 && w.newerLeft(s, []*saved{s}) >= w.keep
				if mustGo && exists(s.path) {
					t.Errorf("%s is left, though nothing needs it", s.path)
				}
			}
		})
	}
	t.Logf("%d checkpoints were removed from %d trees", removed, seeds())
}

// An agent must be safe with controllers whose rules are older. Here they name every checkpoint.
func TestAnAgentRemovesNothingNeededWhateverItIsTold(t *testing.T) {
	for seed := range seeds() / 2 {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := newWorld(t, 1_000_000+seed)
			if len(w.jobs) > 1 {
				return // who wrote what is decided before the files are looked at
			}
			w.enter()
			for _, s := range w.remove(w.jobs[0].Ledger) {
				w.judge(0, s)
			}
		})
	}
}
