//go:build integration

package scripts

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// These remarks of the summary complete "N of M scripts". All but the last two are failures.
const (
	succeedFalsely      = "end in a false success"
	loseSaves           = "lose or pass over a sound save"
	breakOtherRules     = "break another rule"
	dependOnWording     = "get another verdict when reworded"
	endWorse            = "end worse than with --requeue"
	restartWithoutCause = "restart although nothing fails or waits idly"
	restartNeedlessly   = "have other needless restarts"
	stopNeedlessly      = "are stopped as undeclared sweeps, although they finish with --requeue"
)

var alwaysCounted = []string{
	succeedFalsely, loseSaves, breakOtherRules, dependOnWording, endWorse,
	restartWithoutCause, restartNeedlessly, stopNeedlessly,
}

const runsOfEachWording = 3

// comparison judges the runs of one seed.
type comparison struct {
	t      *testing.T
	script *script
	note   func(remark string)
	// right has the results of the undisturbed run with --requeue.
	right map[string]string
}

// compare runs the script of a seed in all ways.
func compare(t *testing.T, site site, seed uint64, note func(remark string)) {
	script := compose(seed)
	t.Logf("%s; the fault is %q; the other wording is %q", strings.Join(script.traits, ", "), script.fault, script.wording)
	defer func() {
		if t.Failed() {
			t.Logf("repeat it with: MUSTER_SEEDS=%d go test -tags integration -count 1 -v ./e2e/training/scripts\n%s",
				seed, script.files(asComposed, script.options)["job.sh"])
		}
	}()
	submit := func(name string, what submission) *run {
		what.name, what.script = fmt.Sprint("s", seed, "-", name), script
		return site.submit(t, what)
	}
	plain := submit("plain", submission{mode: requeueMode})
	plainHit := submit("plain-hit", submission{mode: requeueMode, fault: script.fault})
	auto := submit("auto", submission{mode: protectedMode})
	autoHit := submit("auto-hit", submission{mode: protectedMode, fault: script.fault})
	reworded := submit("reworded-hit", submission{mode: protectedMode, fault: script.fault, wording: script.wording})
	await(plain, auto, plainHit, autoHit, reworded)
	if !plain.hasFinished || len(plain.harms) > 0 && !script.has("ignores its saves") || !strings.Contains(plainHit.record, "\nfault ") {
		t.Fatalf("with --requeue the script must finish unharmed, and meet its fault: %v\n%s", plain.harms, plain.describe())
	}

	c := comparison{t: t, script: script, note: note, right: plain.results}
	if script.has("observed") {
		observed := submit("observed", submission{mode: observedMode})
		await(observed)
		c.fail(breakOtherRules, observed, findDifferences(observed.outcome, plain.outcome)...)
	}
	c.judgeRules(auto, autoHit, reworded)
	c.judgeWordings(autoHit, reworded, submit)
	if autoHit.isHeld() && reworded.isHeld() && reworded.starts != autoHit.starts {
		note("are held after another number of starts when reworded")
	}
	if auto.end == restless || autoHit.end == restless {
		note("do not come to rest")
	}
	if hasMoreStarts(auto, plain) && !script.mayRestartUndisturbed() {
		c.fail(restartWithoutCause, auto, fmt.Sprintf("the script starts %d times, and the program %d times", auto.starts, auto.launches))
	}

	isWorse := len(c.findWorse(auto, plain)) > 0 || len(c.findWorse(autoHit, plainHit)) > 0
	if isWorse && len(script.declarations) > 0 && !script.has("undeclared") {
		note("need " + strings.Join(script.declarations, " and "))
		policy := strings.ReplaceAll(strings.Join(slices.Sorted(slices.Values(script.declarations)), "\n"), "}\nresponses: {", ", ") + "\n"
		auto = submit("declared", submission{mode: protectedMode, policy: policy})
		autoHit = submit("declared-hit", submission{mode: protectedMode, fault: script.fault, policy: policy})
		await(auto, autoHit)
		c.judgeRules(auto, autoHit)
	}
	c.judgeAgainstRequeue(auto, plain)
	c.judgeAgainstRequeue(autoHit, plainHit)
	if autoHit.isHeld() {
		note("are held after the fault " + script.fault.kind)
	}
}

// fail reports the findings about a run, if there are any.
func (c comparison) fail(remark string, r *run, findings ...string) {
	if len(findings) > 0 {
		c.note(remark)
		c.t.Errorf("%s is among those that %s: %s\n%s", r.name, remark, strings.Join(findings, "; "), r.describe())
	}
}

func (c comparison) judgeRules(runs ...*run) {
	for _, r := range runs {
		e := c.script.expect(c.right, r.fault, r.policy)
		byRemark := map[string][]string{}
		for _, violation := range r.findViolations(e) {
			remark := breakOtherRules
			if strings.HasPrefix(violation, falseSuccess) {
				remark = succeedFalsely
			} else if slices.Contains(r.harms, violation) {
				remark = loseSaves
			}
			byRemark[remark] = append(byRemark[remark], violation)
		}
		for remark, violations := range byRemark {
			c.fail(remark, r, violations...)
		}
		if e.mustStop && r.isHeld() && r.fault.kind == "" && !strings.Contains(r.lastJob.Status.Sentence, "independent") {
			c.fail(breakOtherRules, r, "its message does not give the line that declares a sweep")
		}
		unexcused := e
		unexcused.excuse = ""
		if len(findViolations(r.outcome, unexcused)) > len(findViolations(r.outcome, e)) {
			c.note("are excused because " + e.excuse)
		}
	}
}

// judgeWordings repeats runs that differ, because a script may race with Muster, as a save does with the detection of a NaN. The
// wording is at fault only if no run in one has ended like any in the other.
func (c comparison) judgeWordings(composed, reworded *run, submit func(string, submission) *run) {
	originals, others := []*run{composed}, []*run{reworded}
	hasMatch := func(other *run) bool {
		return slices.ContainsFunc(originals, func(original *run) bool { return len(findChanges(other.outcome, original.outcome)) == 0 })
	}
	for !slices.ContainsFunc(others, hasMatch) {
		if len(others) == runsOfEachWording {
			c.fail(dependOnWording, reworded, append(findChanges(reworded.outcome, composed.outcome), "as composed, "+composed.describe())...)
			return
		}
		original, other := submit(fmt.Sprint("auto-hit-", len(others)), composed.submission), submit(fmt.Sprint("reworded-hit-", len(others)), reworded.submission)
		await(original, other)
		c.judgeRules(original, other)
		originals, others = append(originals, original), append(others, other)
	}
	if len(others) > 1 {
		c.note("get another verdict when they are repeated")
	}
}

func (c comparison) findWorse(auto, plain *run) []string {
	return findWorse(auto.outcome, plain.outcome, c.script.expect(c.right, auto.fault, auto.policy).right)
}

func (c comparison) judgeAgainstRequeue(auto, plain *run) {
	worse := c.findWorse(auto, plain)
	if !c.script.has("undeclared") {
		c.fail(endWorse, auto, worse...)
	} else if len(worse) > 0 {
		c.note(stopNeedlessly)
	}
	isRightAnyway := plain.hasFinished && maps.Equal(plain.results, c.right)
	mayRestart := auto.fault.kind != "" || c.script.mayRestartUndisturbed()
	if isRightAnyway && mayRestart && hasMoreStarts(auto, plain) {
		c.note(restartNeedlessly)
	}
	if len(c.findWorse(plain, auto)) > 0 {
		c.note("get past their fault better with --auto-resume")
	}
}

func hasMoreStarts(auto, plain *run) bool {
	return auto.starts > plain.starts || auto.launches > plain.launches
}
