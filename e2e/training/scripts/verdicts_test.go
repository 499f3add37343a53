//go:build integration

package scripts

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	twoSaves = "began\nsaved a 10 out/10 w10\npointed a 10 out/best w10\nsaved a 20 out/20 w20\n"
	rightEnd = "result a 20 model w20\nended\n"
)

// imitate returns the directory of a run that has made twoSaves.
func imitate(sequel string, changes ...func(fstest.MapFS)) fstest.MapFS {
	dir := fstest.MapFS{
		"record": {Data: []byte(twoSaves + sequel)}, "output": {Data: []byte("job 7\n")},
		"out/10/trainer_state.json": {Data: []byte("w10")}, "out/20": {Data: []byte("w20")}, "out/best": linkTo("10"),
	}
	for _, change := range changes {
		change(dir)
	}
	return dir
}

func linkTo(target string) *fstest.MapFile {
	return &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink}
}

func TestTheJudgeFindsWhatIsWrongOrWorseAndNothingElse(t *testing.T) {
	loseOldest := func(dir fstest.MapFS) { delete(dir, "out/10/trainer_state.json") }
	loseNewest := func(dir fstest.MapFS) { delete(dir, "out/20") }
	misdirect := func(dir fstest.MapFS) { dir["out/best"] = linkTo("20") }
	right, stopped, wrong := imitate(rightEnd), imitate(""), imitate("result a 20 model nan\nended\n")
	const unlinked = "removed a 0 out/best -\n"
	const laterSave = "resumed a 20 - w20\nresumed b 0 - v0\nsaved b 10 out/b v10\n"
	for name, c := range map[string]struct {
		auto, plain fstest.MapFS
		isHeld      bool
		excuse      string
		areStages   bool
		kept        int
		want        string
	}{
		"the same":               {auto: right, plain: right},
		"a harmless restart":     {auto: imitate("began\nresumed a 20 - w20\n" + rightEnd), plain: right},
		"a lost save":            {auto: imitate(rightEnd, loseNewest), plain: right, want: "out/20 no longer"},
		"a loss in both":         {auto: imitate(rightEnd, loseNewest), plain: imitate(rightEnd, loseNewest), want: "out/20 no longer"},
		"an overwritten best":    {auto: imitate("has a 10 - -\n" + rightEnd), plain: right, want: "has lost its step 20"},
		"lost after a restart":   {auto: imitate("began\nhas a 10 - -\n" + rightEnd), plain: right, want: "has lost its step 20"},
		"a kept best":            {auto: imitate("has a 20 - -\n" + rightEnd), plain: right},
		"a rollback":             {auto: imitate("rolled-back a 10\nresumed a 10 - w10\n"+rightEnd, loseNewest), plain: right},
		"an ignored rollback":    {auto: imitate("rolled-back a 10\nresumed a 20 - w20\n" + rightEnd), plain: right, want: "after a rollback"},
		"a start from NaN":       {auto: imitate("resumed a 30 - nan\n" + rightEnd), plain: right, want: "from a save with NaN"},
		"success in both":        {auto: stopped, plain: stopped, want: "counts as a success"},
		"a hidden NaN in both":   {auto: wrong, plain: wrong, excuse: nanExcuse},
		"own retention":          {auto: imitate("removed a 0 out/20 -\n"+rightEnd, loseNewest), plain: right},
		"a NaN save is gone":     {auto: imitate("saved a 30 out/30 nan\n" + rightEnd), plain: right},
		"declared retention":     {auto: imitate(unlinked+rightEnd, loseOldest), plain: right, kept: 1},
		"too much retention":     {auto: imitate(unlinked+rightEnd, loseOldest), plain: right, kept: 2, want: "out/10 no longer"},
		"a pruned best":          {auto: imitate(rightEnd, loseOldest), plain: right, kept: 1, want: "out/best no longer"},
		"a rewritten link":       {auto: imitate(rightEnd, misdirect), plain: right, want: "out/best no longer"},
		"a step back":            {auto: imitate("resumed a 10 - w10\n" + rightEnd), plain: right, want: "resumed from step 10"},
		"a step back at a NaN":   {auto: imitate("diverged a 21 - nan\nresumed a 10 - w10\n" + rightEnd), plain: right},
		"two steps back":         {auto: imitate("diverged a 21 - nan\nresumed a 0 - w0\n" + rightEnd), plain: right, want: "from step 0"},
		"another training's NaN": {auto: imitate("diverged b 5 - nan\nresumed a 10 - w10\n" + rightEnd), plain: right, want: "from step 10"},
		"an excused loss":        {auto: imitate(rightEnd, loseNewest), plain: right, excuse: hiddenExcuse, want: "out/20 no longer"},
		"a stale stage is gone":  {auto: imitate(laterSave + rightEnd), plain: right, areStages: true},
		"a later trial is gone":  {auto: imitate(laterSave + rightEnd), plain: right, want: "out/b no longer"},
		"a sound stage is gone":  {auto: imitate(rightEnd + laterSave), plain: right, areStages: true, want: "out/b no longer"},
		"an overlap":             {auto: imitate("overlapped a 0 - -\n" + rightEnd), plain: right, want: "twice at once"},
		"wrong, not right":       {auto: wrong, plain: right, want: "is nan instead of w20"},
		"wrong, not stopped":     {auto: wrong, plain: stopped, want: "is nan instead of w20"},
		"wrong in both":          {auto: wrong, plain: wrong, want: "counts as a success"},
		"stopped, not wrong":     {auto: stopped, plain: wrong, isHeld: true},
		"stopped in both":        {auto: stopped, plain: stopped, isHeld: true},
		"a missing result":       {auto: imitate("ended\n"), plain: right, want: "a/model is missing"},
		"held after its end":     {auto: right, plain: right, isHeld: true, want: "it has stopped"},
	} {
		auto, plain := readOutcome(c.auto, "record", !c.isHeld, terms{kept: c.kept, areStages: c.areStages}), readOutcome(c.plain, "record", true, terms{})
		auto.hasSucceeded = !c.isHeld
		e := expectation{right: readOutcome(right, "record", true, terms{}).results, sound: []string{"a"}, excuse: c.excuse}
		got := strings.Join(append(findWorse(auto, plain, e.right), findViolations(auto, e)...), "; ")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: the judge says %q, want %q", name, got, c.want)
		}
	}
}

func TestTheJudgeExcusesOnlyAResumeFromNaNThatMusterCannotForesee(t *testing.T) {
	const resumed, uploaded = "resumed a 30 - nan\n", "saved a 30 bucket/a/30.object nan\n"
	for name, c := range map[string]struct {
		record, tried string
		violations    int
	}{
		"one try":              {resumed + rightEnd, "a", 0},
		"two tries":            {resumed + resumed + rightEnd, "a", 1},
		"a try and no result":  {resumed + "ended\n", "a", 1},
		"an upload is dropped": {uploaded + resumed + "ended\n", "", 0},
		"an upload succeeds":   {uploaded + resumed + "result a 40 model nan\nended\n", "", 1},
	} {
		o := readOutcome(imitate(c.record), "record", true, terms{})
		o.hasSucceeded = true
		e := expectation{right: map[string]string{"a/model": "w20"}, sound: []string{"a"}, tried: c.tried, mayDropTrial: true}
		if got := findViolations(o, e); len(got) != c.violations {
			t.Errorf("%s: the judge says %q", name, got)
		}
	}
}

func TestTheJudgeFindsEveryTraceOfAnObserver(t *testing.T) {
	write := func(path, text string) func(fstest.MapFS) {
		return func(dir fstest.MapFS) { dir[path] = &fstest.MapFile{Data: []byte(text)} }
	}
	for want, observed := range map[string]fstest.MapFS{
		"":                              imitate(rightEnd, write("output", "job 8\n")),
		"it has the line a warning":     imitate(rightEnd, write("output", "job 8\na warning\n")),
		"it has the file out/.aside":    imitate(rightEnd, write("out/.aside", "")),
		"out/20 no longer has step 20":  imitate(rightEnd, write("out/20", "w10")),
		"its record or its end differs": imitate("began\n" + rightEnd),
	} {
		differences := findDifferences(readOutcome(observed, "record", true, terms{}), readOutcome(imitate(rightEnd), "record", true, terms{}))
		if got := strings.Join(differences, "; "); got != want {
			t.Errorf("the judge says %q, want %q", got, want)
		}
	}
}

func TestTheJudgeFindsAVerdictThatTheWordingChanges(t *testing.T) {
	original := readOutcome(imitate(rightEnd), "record", true, terms{})
	original.end = "COMPLETED"
	for _, c := range []struct{ sequel, end, want string }{
		{rightEnd, "COMPLETED", ""},
		{rightEnd, "held", "it ends as held instead of COMPLETED"},
		{"began\n" + rightEnd, "COMPLETED", "it starts 2 times instead of 1"},
		{"ended\n", "COMPLETED", "its results are map[] instead of map[a/model:w20]"},
	} {
		reworded := readOutcome(imitate(c.sequel), "record", true, terms{})
		reworded.end = c.end
		if got := strings.Join(findChanges(reworded, original), "; "); got != c.want {
			t.Errorf("the judge says %q, want %q", got, c.want)
		}
	}
}

func TestTheJudgeFindsAnEvaluationOfOtherWeights(t *testing.T) {
	for output, isWrong := range map[string]bool{"read 20 told 20\n": false, "read 20 told \n": true, "read 30 told 20\n": true, "": true} {
		if got := findMisreading(output); len(got) > 0 != isWrong {
			t.Errorf("%q: the judge says %q", output, got)
		}
	}
}
