package checkpoint

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A series is the successive saves of one thing: the paths that differ only in their step, and in numbers that change with the step. What
// is not recognised as such a number tells series apart, so a mistake keeps more checkpoints, never fewer.

// stepMark stands for the step in the name of a series. No path contains it.
const stepMark = "\x00"

// position is where a checkpoint stands among the others.
type position struct {
	// series is the path with stepMark in place of the step; the path itself if it has none.
	series string
	// step is the entry's own, or else that of the directory above it.
	step uint64
	// root is the path up to the name that has the step: "D/100" for "D/100/model".
	root string
}

// numbered reports whether the series can have several steps.
func (p position) numbered() bool { return strings.Contains(p.series, stepMark) }

// directory is the directory in which the steps of the series lie.
func (p position) directory() string { return path.Dir(p.root) }

var (
	// stepNumber is a number that its label calls a step or an epoch.
	stepNumber = lazyregexp.New(`(?i)((?:^|[^a-z]|global)(?:step|iter|iteration|epoch|ep|ba|update)[-_=]?)(\d+)`)
	// saveNumber is a number that counts saves. Beside a stepNumber it may number runs.
	saveNumber = lazyregexp.New(`(?i)((?:^|[^a-z])(?:checkpoint|ckpt|chkpt|snapshot)[-_=.]?)(\d+)`)
	// measurement is a value that frameworks put into a name beside the step.
	measurement = lazyregexp.New(`(?i)((?:^|[^a-z])(?:loss|acc|accuracy|ppl|perplexity|f1|wer|bleu|score|reward|consumed_samples|consumed_tokens)[-_=]*)(\d+(?:\.\d+)?(?:e-?\d+)?)`)
	// runLabel ends the text before a number that tells runs, ranks or hyperparameters apart.
	runLabel = lazyregexp.New(`(?i)(^|[^a-z])(run|seed|fold|trial|task|job|exp|experiment|array|element|index|idx|id|version|v|rank|worker|agent|` +
		`replica|shard|part|stage|layer|lr|bs|sweep|config|cfg|split|member|client|expert|player|env)[-_=]?$`)
	// partName is the name of one part of a training state.
	partName = lazyregexp.New(`(?i)model|optim|actor|critic|policy|value|ema|weights|params|sched|loader|state|generator|discriminator|student|teacher`)
	// resultName is the name of a checkpoint that a run has only one of.
	resultName = lazyregexp.New(`(?i)last|latest|best|final`)
	digits     = lazyregexp.New(`\d+`)
)

var (
	isPartName    = memoize(partName.MatchString)
	isResultName  = memoize(resultName.MatchString)
	hasStepNumber = memoize(stepNumber.MatchString)
)

// locate returns the position of each entry.
func locate(entries []*apiv1.Checkpoint) []position {
	readings := make([][]position, len(entries))
	votes := map[string]int{}
	split := directoriesOfParts(entries)
	for i, c := range entries {
		readings[i] = readPath(c, split)
		for _, p := range readings[i] {
			votes[p.series]++
		}
	}
	positions := make([]position, len(entries))
	for i, c := range entries {
		positions[i] = position{series: c.GetPath(), step: c.GetStep(), root: c.GetPath()}
		most := 0
		for _, p := range readings[i] { // "run/1/1" belongs to the series that has most other members
			if votes[p.series] >= most {
				positions[i], most = p, votes[p.series]
			}
		}
	}
	return positions
}

// readPath returns the positions that an entry's path can mean, from the last name in the path upwards.
func readPath(c *apiv1.Checkpoint, split map[string]bool) []position {
	var readings []position
	if c.GetFormat() == described {
		if readings = readDescribedPath(c); len(readings) > 0 { // A commit may state a step that is not in its path.
			return readings
		}
	}
	own := c.GetPath()
	for root := own; len(root) > 1; root = path.Dir(root) {
		name := path.Base(root)
		found := findStep(stepQuery{name, c.GetStep(), root == own})
		masked, step, ok := found.masked, found.step, found.ok
		if !ok && c.GetStep() == 0 && split[path.Dir(root)] && root == directoryOfStep(own) {
			number, err := strconv.ParseUint(name, 10, 64)
			masked, step, ok = stepMark, number, err == nil
		}
		if ok {
			below := strings.TrimPrefix(own, root)
			if len(readings) > 0 && readings[0].step == step && hasStepNumber(name) { // "step_100/model_100.pt"
				below = strings.TrimPrefix(readings[0].series, root)
			}
			series := strings.TrimSuffix(root, name) + masked + below
			readings = append(readings, position{series: series, step: step, root: root})
		}
		if strings.Count(own, "/")-strings.Count(root, "/") == maxPartDepth {
			break
		}
	}
	return readings
}

// readDescribedPath is readPath for a save whose layout puts the step into its path, under whatever label. Each number of that value
// gives a reading, and the last one wins a tie.
func readDescribedPath(c *apiv1.Checkpoint) (readings []position) {
	own := c.GetPath()
	for _, at := range digits.FindAllStringIndex(own, -1) {
		if number, err := strconv.ParseUint(own[at[0]:at[1]], 10, 64); err != nil || number != c.GetStep() {
			continue
		}
		dir, before := path.Split(own[:at[0]])
		after, _, _ := strings.Cut(own[at[1]:], "/")
		root := own[:at[1]+len(after)]
		name := maskMeasurements(stepNumber.ReplaceAllString(before+stepMark+after, "${1}"+stepMark))
		readings = append(readings, position{series: dir + name + own[len(root):], step: c.GetStep(), root: root})
	}
	return readings
}

// maxPartDepth is how far below the directory of its step a part may lie: "step_100/actor/model".
const maxPartDepth = 2

// stepQuery and stepAnswer are the arguments and results of maskStep.
type (
	stepQuery struct {
		name  string
		known uint64
		own   bool
	}
	stepAnswer struct {
		masked string
		step   uint64
		ok     bool
	}
)

var findStep = memoize(func(q stepQuery) stepAnswer {
	masked, step, ok := maskStep(q.name, q.known, q.own)
	return stepAnswer{masked, step, ok}
})

// maskStep replaces the step in one name of a path. known is the entry's step, 0 if it has none. In the entry's own name any labelled step
// counts, because its contents may count steps where its name counts epochs. In a directory above, the number must agree with a known step.
func maskStep(name string, known uint64, own bool) (masked string, step uint64, ok bool) {
	for _, label := range []*lazyregexp.Regexp{stepNumber, saveNumber} {
		all := label.FindAllStringSubmatch(name, -1)
		if all == nil {
			continue
		}
		step, err := strconv.ParseUint(all[len(all)-1][2], 10, 64)
		if err != nil || (label == saveNumber && hasBareNumber(label.ReplaceAllString(name, "${1}"+stepMark))) {
			return "", 0, false
		}
		countsSteps := own || label == stepNumber || len(all[0][0]) == len(name)
		if known != 0 && (own || step == known) || known == 0 && countsSteps {
			return maskMeasurements(label.ReplaceAllString(name, "${1}"+stepMark)), cmp.Or(known, step), true
		}
	}
	if known == 0 && !own {
		return "", 0, false
	}
	numbers := digits.FindAllStringIndex(name, -1)
	for i := len(numbers) - 1; i >= 0; i-- {
		before, after := name[:numbers[i][0]], name[numbers[i][1]:]
		number, err := strconv.ParseUint(name[numbers[i][0]:numbers[i][1]], 10, 64)
		isFraction := strings.HasSuffix(before, "0.")
		if err == nil && number == known && !runLabel.MatchString(before) && !isFraction && !hasBareNumber(before+stepMark+after) {
			return maskMeasurements(before + stepMark + after), known, true
		}
	}
	return "", 0, false
}

// numberWithUnit is a number, and the letters that follow it.
var numberWithUnit = lazyregexp.New(`(?i)\d+(?:\.\d+)?(?:e-?\d+)?([a-z]*)`)

// hasBareNumber reports whether a name has, beside its supposed step, a number that no word explains. Then either may be the step:
// ckpt_4_1000.pt is seed 4 at step 1000 as likely as step 4.
func hasBareNumber(masked string) bool {
	masked = maskMeasurements(masked)
	for _, at := range numberWithUnit.FindAllStringSubmatchIndex(masked, -1) {
		before, hasUnit := masked[:at[0]], at[3] > at[2]
		standsAlone := before == "" || strings.ContainsAny(before[len(before)-1:], "-_.")
		if standsAlone && !hasUnit && !runLabel.MatchString(before) {
			return true
		}
	}
	return false
}

func maskMeasurements(name string) string {
	return measurement.ReplaceAllString(name, "${1}"+stepMark)
}

// directoriesOfParts returns each directory D that has different parts of one state side by side, such as D/100/model and D/100/optim. Only
// there is a plain number taken for a step: D/1/last.pt and D/2/last.pt may be two runs.
func directoriesOfParts(entries []*apiv1.Checkpoint) map[string]bool {
	split, seen := map[string]bool{}, map[string]string{}
	for _, c := range entries {
		if c.GetStep() != 0 {
			continue
		}
		dir := directoryOfStep(c.GetPath())
		name := strings.TrimPrefix(c.GetPath(), dir)
		if !isPartName(name) || isResultName(name) {
			continue
		}
		if other, ok := seen[dir]; ok && other != name {
			split[path.Dir(dir)] = true
		}
		seen[dir] = name
	}
	return split
}

// directoryOfStep returns the directory that has the parts of a step, if p is a part: D/100 for D/100/model and for D/100/model/state.pt.
func directoryOfStep(p string) string {
	dir := path.Dir(p)
	if isPartName(path.Base(dir)) {
		return path.Dir(dir)
	}
	return dir
}

// run names the run of a series by the numbers in it that tell runs apart. The series of one run (actor and critic, model and optimizer)
// may be needed together.
func (p position) run() string { return runOfDirectory(p.directory() + "/") }

var runOfDirectory = memoize(func(directory string) string {
	var run strings.Builder
	for _, at := range digits.FindAllStringIndex(directory, -1) {
		if numbersRuns(directory[:at[0]]) {
			run.WriteString("/" + directory[at[0]:at[1]])
		}
	}
	return run.String()
})

// runDirectory ends the text before the number of a run's directory.
var runDirectory = lazyregexp.New(`(?i)(/|(^|[^a-z])(run|seed|fold|trial|task|job|exp|experiment|array|element|version|out|output)[-_=]?)$`)

func numbersRuns(before string) bool { return runDirectory.MatchString(before) }

// IsNumbered reports whether an entry's path has its step. A program saves under any other name again and again.
func IsNumbered(c *apiv1.Checkpoint) bool { return locate([]*apiv1.Checkpoint{c})[0].numbered() }

// StepRoot returns, for each entry, the path up to the name that has its step: the entry's own path, or "D/100" for "D/100/model". What
// names that path names the entry.
func StepRoot(entries []*apiv1.Checkpoint) []string {
	roots := make([]string, len(entries))
	for i, p := range locate(entries) {
		roots[i] = p.root
	}
	return roots
}

// Series returns, for each entry, a key that the entries of one series have in common.
func Series(entries []*apiv1.Checkpoint) []string {
	keys := make([]string, len(entries))
	for i, p := range locate(entries) {
		keys[i] = p.series
	}
	return keys
}

// Regressed returns, for each entry of a ledger, whether the job went back to an older step with it. The entry's own flag is also set for
// the second part of a step, for a series that is behind another, and for a save that was entered after a later one.
func Regressed(ledger []*apiv1.Checkpoint) []bool {
	regressed := make([]bool, len(ledger))
	positions := locate(ledger)
	for i, p := range positions {
		for j, other := range positions[:i] {
			isBehind := p.series == other.series && p.step < other.step
			wasSavedFirst := saveTime(ledger[i]).AsTime().Before(saveTime(ledger[j]).AsTime())
			regressed[i] = regressed[i] || ledger[i].GetRegressed() && isBehind && !wasSavedFirst
		}
	}
	return regressed
}
