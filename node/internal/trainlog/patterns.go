package trainlog

import (
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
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

// read returns what the groups "step" and "loss" have matched in a line.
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
	e.format = format{expression: x.Regexp, traits: fatalNaN}
	if x.SubexpIndex("step") < 0 {
		e.format.traits |= coarseCounter
	}
	if step, err := strconv.ParseUint(group("step"), 10, 64); err == nil {
		e.kind, e.count = countsGlobalSteps, step
	}
	text := strings.Replace(strings.TrimPrefix(group("loss"), "+"), "-nan", "nan", 1)
	if loss, err := strconv.ParseFloat(text, 64); err == nil {
		e.lossKind, e.loss = mainLoss, loss
	}
	return e, true
}
