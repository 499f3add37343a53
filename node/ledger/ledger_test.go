package ledger

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/resumecheck"

	"github.com/muster-hpc/muster/node/rights"
)

// world is a file system, a journal and a control plane in one.
type world struct {
	t   *testing.T
	dir string

	mu      sync.Mutex
	files   map[string]*checkpoint.Found
	hangs   bool
	looks   int
	journal []*logv1.TaskReport
	acked   int
	removed []string
	killed  func() // called when a report is in the journal
}

func newWorld(t *testing.T) *world {
	return &world{t: t, dir: t.TempDir(), files: map[string]*checkpoint.Found{}}
}

// save puts a checkpoint into the file system.
func (w *world) save(path string, step uint64, verdict apiv1.CheckpointVerdict, hash string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files[path] = &checkpoint.Found{Path: path, Step: step, Verdict: verdict, Manifest: hash, Last: time.Now()}
}

// change edits the file system while a scan may be running.
func (w *world) change(edit func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	edit()
}

func (w *world) Scan(ctx context.Context, _ store.Request) ([]checkpoint.Found, error) {
	w.mu.Lock()
	w.looks++
	hangs := w.hangs
	w.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var found []checkpoint.Found
	for _, f := range w.files {
		found = append(found, *f)
	}
	return found, nil
}

func (w *world) Verify(ctx context.Context, _ store.Request, entries []*apiv1.Checkpoint) (*store.Check, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hangs {
		return nil, errors.New("no answer")
	}
	check := &store.Check{}
	for _, e := range entries {
		if f := w.files[e.Path]; f != nil && f.Manifest == e.ManifestHash {
			check.Path, check.Manifest = e.Path, e.ManifestHash
			break
		}
		check.Torn = append(check.Torn, store.Torn{Path: e.Path, Reason: "changed"})
	}
	return check, nil
}

func (w *world) Remove(_ context.Context, _ store.Request, entries []*apiv1.Checkpoint) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range entries {
		delete(w.files, e.Path)
		w.removed = append(w.removed, e.Path)
	}
	return nil
}

// told is what the journal says of checkpoints, in short: "a@10" is a complete one, "a@10?" another, "-a" one that is gone.
func (w *world) told() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []string
	for _, r := range w.journal {
		if r.GetFinding() != nil { // see findings
			continue
		}
		c := r.GetCheckpointSeen().GetCheckpoint()
		name := c.GetPath()[strings.LastIndex(c.GetPath(), "/")+1:]
		switch {
		case c.GetPruned():
			name = "-" + name
		case c.GetVerdict() == complete:
			name += fmt.Sprintf("@%d", c.GetStep())
		default:
			name += fmt.Sprintf("@%d?", c.GetStep())
		}
		all = append(all, name)
	}
	return strings.Join(all, " ")
}

func (w *world) expect(what string) {
	w.t.Helper()
	if got := w.told(); got != what {
		w.t.Errorf("told %q, expected %q", got, what)
	}
}

// keeper is one life of the agent.
func (w *world) keeper() *Keeper {
	return New(Config{
		Dir: w.dir, Files: w, Changed: func() {}, Log: slog.New(slog.DiscardHandler),
		Report: func(ctx context.Context, r *logv1.TaskReport) (uint64, bool) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.journal = append(w.journal, r)
			return uint64(len(w.journal)), true
		},
		Unsent: func() []*logv1.TaskReport {
			w.mu.Lock()
			defer w.mu.Unlock()
			return slices.Clone(w.journal[w.acked:])
		},
		Fault: func(string) {
			if w.killed != nil {
				w.killed()
			}
		},
	})
}

func attempt(number uint32, started bool, change func(*Attempt)) Attempt {
	a := Attempt{
		Name: fmt.Sprint("3.", number), Started: started,
		Order: &nodev1.DesiredAttempt{
			Job: &apiv1.Job{Id: 3, Spec: &apiv1.JobSpec{}}, Fence: &apiv1.Fence{Incarnation: 1, Attempt: number, Placement: 1},
		},
		Directories: []string{"/ckpt"},
		User:        func() (rights.User, error) { return rights.User{}, nil },
		Processes:   func() map[uint32][]int { return nil },
	}
	if change != nil {
		change(&a)
	}
	return a
}

// inTime runs a test in virtual time; what it began has ended when it returns.
func inTime(t *testing.T, f func(ctx context.Context, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		f(ctx, newWorld(t))
		cancel()
		synctest.Wait()
	})
}

// pass lets virtual time go by and everything happen that is due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestEachChangeIsToldOnce(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		k.Tend(ctx, attempt(1, true, nil))
		w.save("/ckpt/a", 10, partial, "1") // being written
		pass(31 * time.Second)
		w.expect("")
		w.save("/ckpt/a", 10, complete, "2")
		pass(30 * time.Second)
		w.expect("a@10")
		pass(5 * time.Minute)
		w.expect("a@10")
		w.save("/ckpt/a", 20, partial, "3") // written over: it must not be resumed from
		pass(30 * time.Second)
		w.save("/ckpt/a", 20, complete, "4")
		pass(30 * time.Second)
		w.expect("a@10 a@20? a@20")
	})
}

// TestACompleteCheckpointStaysSoWhenTheNextAttemptBegins: tasks live again that might write, but the files are as they were.
func TestACompleteCheckpointStaysSoWhenTheNextAttemptBegins(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		k.Tend(ctx, attempt(1, true, nil))
		w.save("/ckpt/a", 10, complete, "1")
		pass(30 * time.Second)
		settling := func(hash string) {
			w.save("/ckpt/a", 10, partial, hash)
			w.mu.Lock()
			w.files["/ckpt/a"].Settling = true
			w.mu.Unlock()
			pass(30 * time.Second)
		}
		settling("1")
		w.expect("a@10")
		settling("2") // written over
		w.expect("a@10 a@10?")
	})
}

func TestAKilledAgentTellsNothingTwice(t *testing.T) {
	for _, acknowledged := range []bool{false, true} {
		t.Run(fmt.Sprintf("acknowledged=%v", acknowledged), func(t *testing.T) {
			inTime(t, func(ctx context.Context, w *world) {
				first, kill := context.WithCancel(ctx)
				if !acknowledged {
					w.killed = kill // after the journal's fsync, before anything else is written
				}
				k := w.keeper()
				k.Tend(first, attempt(1, true, nil))
				w.save("/ckpt/a", 10, complete, "1")
				pass(31 * time.Second)
				w.expect("a@10")
				kill()
				k.Wait()
				if acknowledged {
					w.acked = len(w.journal)
				}
				w.killed = nil
				again := w.keeper()
				again.Tend(ctx, attempt(1, true, nil))
				w.save("/ckpt/b", 20, complete, "2")
				pass(time.Minute)
				w.expect("a@10 b@20")
			})
		})
	}
}

func TestTheLastLookTellsEverythingThatIsLeft(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		a := attempt(1, true, nil)
		k.Tend(ctx, a)
		w.save("/ckpt/a", 10, complete, "1")
		w.save("/ckpt/b", 20, partial, "2")
		if !k.Last(ctx, a) {
			t.Error("the context has not ended")
		}
		w.expect("a@10 b@20?") // without waiting for anything
		k.Tend(ctx, a)
		pass(time.Minute)
		if w.looks != 1 {
			t.Errorf("%d looks: the attempt is over", w.looks)
		}
	})
}

func TestAFileSystemThatHangsDelaysTheEndByItsTimeOnly(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		a := attempt(1, true, nil)
		k.Tend(ctx, a)
		w.change(func() { w.hangs = true })
		pass(31 * time.Second) // a look is under way
		began := time.Now()
		if !k.Last(ctx, a) || time.Since(began) != lastTimeout {
			t.Errorf("the end was delayed by %v", time.Since(began))
		}
	})
}

func TestAbsenceProvesARemovalOnlyBesideOthers(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		k.Tend(ctx, attempt(1, true, nil))
		w.save("/ckpt/a", 10, complete, "1")
		w.save("/ckpt/b", 20, complete, "2")
		pass(31 * time.Second)
		mounted := w.files
		w.change(func() { w.files = map[string]*checkpoint.Found{} }) // not mounted for a while
		pass(time.Minute)
		w.expect("a@10 b@20")
		delete(mounted, "/ckpt/a")
		w.change(func() { w.files = mounted })
		pass(time.Minute)
		w.expect("a@10 b@20 -a")
	})
}

func TestRetentionRemovesWhatTheControllersNamedAsItWas(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		k.Tend(ctx, attempt(1, true, nil))
		for i, name := range []string{"a", "b", "c", "d"} {
			w.save("/ckpt/"+name, uint64(i), complete, name)
		}
		pass(31 * time.Second)
		w.expect("a@0 b@1 c@2 d@3")
		k.Tend(ctx, attempt(1, true, func(a *Attempt) {
			a.Order.Retention = &nodev1.DesiredRetention{Prunable: []*apiv1.Checkpoint{
				{Path: "/ckpt/a", ManifestHash: "a"}, {Path: "/ckpt/b", ManifestHash: "written over since"},
				{Path: "/ckpt/../etc", ManifestHash: ""}, {Path: "/other/c", ManifestHash: ""},
			}}
		}))
		pass(time.Minute)
		if !slices.Equal(w.removed, []string{"/ckpt/a"}) {
			t.Errorf("removed %q", w.removed)
		}
		w.expect("a@0 b@1 c@2 d@3 -a")
	})
}

// offer is an attempt that begins again when nothing is left of the one before, with candidates by name.
func offer(w *world, names ...string) Attempt {
	return attempt(2, false, func(a *Attempt) {
		a.Order.Alone = true
		for _, name := range names {
			w.mu.Lock()
			a.Order.ResumeCandidates = append(a.Order.ResumeCandidates, w.files["/ckpt/"+name].Entry())
			w.mu.Unlock()
		}
	})
}

func TestATornCandidateIsPassedOver(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		w.save("/ckpt/a", 10, complete, "1")
		w.save("/ckpt/b", 20, complete, "2")
		a := offer(w, "b", "a")
		w.save("/ckpt/b", 20, partial, "3")
		if _, ready, _ := k.Checked(a); ready {
			t.Error("nobody has looked yet")
		}
		k.Tend(ctx, a)
		synctest.Wait()
		check, ready, err := k.Checked(a)
		if !ready || err != nil || check.GetPath() != "/ckpt/a" || !slices.Equal(check.GetTorn(), []string{"/ckpt/b"}) {
			t.Errorf("found %v, %v, %v", check, ready, err)
		}
		w.expect("")
	})
}

// The node that was cut off goes on writing until its deadline, while the next attempt prepares: what was whole then may not be when it starts.
func TestCheckpointsAreLookedAtAgainWhenNobodyCanWriteAnyMore(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		w.save("/ckpt/a", 10, complete, "1")
		w.save("/ckpt/b", 20, complete, "2")
		early, alone := offer(w, "b", "a"), offer(w, "b", "a")
		early.Order.Alone = false
		k.Tend(ctx, early)
		synctest.Wait()
		if check, ready, _ := k.Checked(early); !ready || !resumecheck.IsPending(check) {
			t.Errorf("beside the last attempt: %v, %v", check, ready)
		}
		w.save("/ckpt/b", 20, partial, "3")
		if check, _, _ := k.Checked(alone); !resumecheck.IsPending(check) {
			t.Errorf("an old look counts: %v", check)
		}
		k.Tend(ctx, alone)
		synctest.Wait()
		if check, ready, _ := k.Checked(alone); !ready || check.GetPath() != "/ckpt/a" {
			t.Errorf("found %v, %v", check, ready)
		}
	})
}

func TestWhatTheLostNodeDidNotTellIsFoundBeforeTheJobBeginsAgain(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		w.save("/ckpt/a", 10, complete, "1")
		a := offer(w, "a")
		w.save("/ckpt/b", 20, complete, "2") // the node died before its next look
		k.Tend(ctx, a)
		synctest.Wait()
		w.expect("b@20")
		if _, ready, _ := k.Checked(a); ready {
			t.Error("the controllers have not offered it yet")
		}
		a = offer(w, "b", "a")
		k.Tend(ctx, a)
		synctest.Wait()
		if check, ready, _ := k.Checked(a); !ready || check.GetPath() != "/ckpt/b" {
			t.Errorf("found %v, %v", check, ready)
		}
	})
}

func TestASaveOfACutOffNodeIsFoundOnceThatNodeIsFenced(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		w.save("/ckpt/a", 10, complete, "1")
		early, alone := offer(w, "a"), offer(w, "a")
		early.Order.Alone = false
		k.Tend(ctx, early)
		synctest.Wait()

		w.save("/ckpt/b", 20, complete, "2") // before the cut-off node self-fences
		k.Tend(ctx, alone)
		synctest.Wait()
		w.expect("b@20")
		if check, _, _ := k.Checked(alone); !resumecheck.IsPending(check) {
			t.Errorf("the node confirms %v, before the controllers have offered the newer checkpoint", check)
		}
		alone = offer(w, "b", "a")
		k.Tend(ctx, alone)
		synctest.Wait()
		if check, ready, _ := k.Checked(alone); !ready || check.GetPath() != "/ckpt/b" {
			t.Errorf("found %v, %v", check, ready)
		}
	})
}

func TestWithAnEmptyLedgerTheCheckIsPendingUntilTheLastScan(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		early, alone := offer(w), offer(w)
		early.Order.Alone = false
		k.Tend(ctx, early)
		synctest.Wait()
		for _, a := range []Attempt{early, alone} {
			if check, ready, _ := k.Checked(a); !ready || !resumecheck.IsPending(check) {
				t.Errorf("before the last scan, alone %t: %v, %v", a.Order.Alone, check, ready)
			}
		}
		k.Tend(ctx, alone)
		synctest.Wait()
		if check, ready, _ := k.Checked(alone); !ready || check != nil {
			t.Errorf("after a last scan that found nothing: %v, %v", check, ready)
		}
	})
}

func TestANodeThatCannotLookSaysSo(t *testing.T) {
	inTime(t, func(ctx context.Context, w *world) {
		k := w.keeper()
		w.save("/ckpt/a", 10, complete, "1")
		a := offer(w, "a")
		w.hangs = true
		k.Tend(ctx, a)
		pass(time.Minute)
		if _, _, err := k.Checked(a); err == nil {
			t.Error("the attempt would begin without its checkpoints")
		}
	})
}
