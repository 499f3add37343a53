package trainlog

import (
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/frameworks"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Patterns says what is looked for in a job's output. The zero value looks for nothing.
type Patterns struct {
	recognises bool
	// framework, unless it is empty, names the only format that counts.
	framework string
	// progress and failure may be nil.
	progress, failure *expression
}

var patternNames = setOf("megatron torchtitan hf olmo")

// CompileFor compiles the patterns of a job.
func CompileFor(spec *apiv1.JobSpec) (Patterns, error) {
	hang := spec.GetRecovery().GetHang()
	progress := hang.GetProgressPattern()
	if progress == "" && policy.Applies(spec) && (spec.GetRecovery().GetGroupSize() == 0 || policy.IsJudged(spec)) {
		progress = "auto"
	}
	return Compile(progress, hang.GetFailurePattern())
}

// IsAuto reports whether every format counts.
func (p Patterns) IsAuto() bool { return p.recognises && p.framework == "" }

// Compile takes the values of --progress-pattern and --failure-pattern. Both may be empty.
func Compile(progress, failure string) (p Patterns, err error) {
	switch {
	case progress == "", progress == "none":
	case progress == "auto":
		p.recognises = true
	case patternNames[progress]:
		p.recognises, p.framework = true, progress
	default:
		p.progress, err = compileExpression(progress)
	}
	if err == nil && failure != "" {
		p.failure, err = compileExpression(failure)
	}
	return p, err
}

// maxMatchCost bounds an expression's instructions times a line's bytes, and so a match to a fraction of a second. It
// shortens lines only for expressions that are refused at submission, but that an older controller has accepted.
const maxMatchCost = 32 << 20

// expression is a user's regular expression.
type expression struct {
	*regexp.Regexp
	maxLine int
}

func compileExpression(text string) (*expression, error) {
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, err
	}
	compiled, err := regexp.Compile(text)
	return &expression{compiled, maxMatchCost / len(program.Inst)}, err
}

func (x *expression) clip(line []byte) []byte { return line[:min(len(line), x.maxLine)] }

// read returns what the groups "step", "total" and "loss" have matched in a line.
func (x *expression) read(line []byte) (e entry, isMatch bool) {
	match := x.FindSubmatch(x.clip(line))
	if match == nil {
		return entry{}, false
	}
	group := func(name string) string {
		if i := x.SubexpIndex(name); i >= 0 {
			return strings.ToLower(strings.ReplaceAll(string(match[i]), ",", ""))
		}
		return ""
	}
	e.format = ownFormat
	if x.SubexpIndex("step") < 0 {
		e.format.traits |= frameworks.CoarseCounter
	}
	if step, err := strconv.ParseUint(group("step"), 10, 64); err == nil {
		e.kind, e.count = countsGlobalSteps, step
		e.total, _ = strconv.ParseUint(group("total"), 10, 64) // The group is optional.
	}
	text := strings.Replace(strings.TrimPrefix(group("loss"), "+"), "-nan", "nan", 1)
	if loss, err := strconv.ParseFloat(text, 64); err == nil {
		e.lossKind, e.loss = mainLoss, loss
	}
	return e, true
}
