//go:build integration

package scripts

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"
)

// sideBySide is the number of seeds that run at once, with five jobs each. They keep about one processor busy.
const sideBySide = 12

// quickSeeds have no waits. Between them they have stages, self-requeues, drains, neighbours, evaluations, successors, and ignored and
// inherited saves.
var quickSeeds = []uint64{4, 7, 23, 26, 32, 82}

func chooseSeeds(t *testing.T) []uint64 {
	selection := os.Getenv("MUSTER_SEEDS")
	if selection == "" {
		return quickSeeds
	}
	var seeds []uint64
	for part := range strings.SplitSeq(selection, ",") {
		bounds := strings.SplitN(part, "-", 2)
		first, firstErr := strconv.ParseUint(bounds[0], 10, 32)
		last, lastErr := strconv.ParseUint(bounds[len(bounds)-1], 10, 32)
		if firstErr != nil || lastErr != nil || first > last {
			t.Fatalf("MUSTER_SEEDS has %q; give seeds and ranges, such as 7,101-200", part)
		}
		for seed := first; seed <= last; seed++ {
			seeds = append(seeds, seed)
		}
	}
	slices.Sort(seeds)
	return slices.Compact(seeds)
}

// summary lists seeds by what is remarkable about them.
type summary struct {
	sync.Mutex
	seeds map[string][]uint64
}

func (s *summary) note(remark string, seed uint64) {
	s.Lock()
	defer s.Unlock()
	s.seeds[remark] = append(s.seeds[remark], seed)
}

func TestScriptsAreSafeAndNoWorseOffWithAutoResume(t *testing.T) {
	seeds, site := chooseSeeds(t), startSite(t)
	all := summary{seeds: map[string][]uint64{}}
	var group errgroup.Group // The seeds mostly wait, so -parallel would allow too few.
	group.SetLimit(sideBySide)
	for _, seed := range seeds {
		group.Go(func() error {
			note := func(remark string) { all.note(remark, seed) }
			if !t.Run(fmt.Sprint(seed), func(t *testing.T) { compare(t, site, seed, note) }) {
				note("failed")
			}
			return nil
		})
	}
	_ = group.Wait() // The seeds report to t.
	for _, remark := range slices.Sorted(maps.Keys(all.seeds)) {
		noted := slices.Sorted(slices.Values(all.seeds[remark]))
		t.Logf("%d of %d scripts %s: %v", len(noted), len(seeds), remark, noted)
	}
}

// compare runs the script of a seed in all ways.
func compare(t *testing.T, site site, seed uint64, note func(remark string)) {
	script := compose(seed)
	t.Logf("%s; the fault is %q", strings.Join(script.traits, ", "), script.fault)
	defer func() {
		if t.Failed() {
			t.Logf("repeat it with: MUSTER_SEEDS=%d go test -tags integration -count 1 -v ./e2e/training/scripts\n%s", seed, script.text(script.options))
		}
	}()
	submit := func(name, mode string, f fault, policy string) *run {
		return site.submit(t, submission{name: fmt.Sprint(seed, "-", name), script: script, mode: mode, fault: f, policy: policy})
	}
	plain, plainHit := submit("plain", requeueMode, fault{}, ""), submit("plain-hit", requeueMode, script.fault, "")
	auto, autoHit := submit("auto", protectedMode, fault{}, ""), submit("auto-hit", protectedMode, script.fault, "")
	observed := submit("observed", observedMode, fault{}, "")
	await(plain, auto, plainHit, autoHit, observed)

	if !plain.hasFinished || len(plain.harms) > 0 && !script.has("ignores its saves") || !strings.Contains(plainHit.record, "\nfault ") {
		t.Fatalf("with --requeue the script must finish unharmed, and meet its fault: %v\n%s", plain.harms, plain.describe())
	}
	if differences := findDifferences(observed.outcome, plain.outcome); len(differences) > 0 {
		t.Errorf("--auto-resume=observe is not like --requeue: %s\n%s", strings.Join(differences, "; "), observed.describe())
	}

	judgeRules := func(r *run) {
		if violations := r.findViolations(plain.results); len(violations) > 0 {
			t.Errorf("%s violates a rule: %s\n%s", r.name, strings.Join(violations, "; "), r.describe())
		}
	}
	judgeRules(auto)
	judgeRules(autoHit)
	isWorse := func(auto, other *run) bool { return len(findWorse(auto.outcome, other.outcome, plain.results)) > 0 }
	if (isWorse(auto, plain) || isWorse(autoHit, plainHit)) && len(script.declarations) > 0 {
		note("need " + strings.Join(script.declarations, " and "))
		policy := strings.Join(script.declarations, "\n") + "\n"
		auto, autoHit = submit("declared", protectedMode, fault{}, policy), submit("declared-hit", protectedMode, script.fault, policy)
		await(auto, autoHit)
		judgeRules(auto)
		judgeRules(autoHit)
	}
	for _, pair := range [][2]*run{{auto, plain}, {autoHit, plainHit}} {
		if worse := findWorse(pair[0].outcome, pair[1].outcome, plain.results); len(worse) > 0 {
			t.Errorf("%s is worse than %s: %s\n%s", pair[0].name, pair[1].name, strings.Join(worse, "; "), pair[0].describe())
		}
	}

	if needless := auto.starts - plain.starts; needless > 0 {
		note(fmt.Sprintf("have %d needless restarts when undisturbed", needless))
	}
	if autoHit.isHeld() {
		note("are held after the fault " + script.fault.kind)
	}
	if script.expect(nil, script.fault, autoHit.policy).isBlind {
		note("hide their fault from Muster")
	}
	if isWorse(plainHit, autoHit) {
		note("get past their fault better with --auto-resume")
	}
}
