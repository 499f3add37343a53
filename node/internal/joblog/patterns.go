package joblog

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// pattern matches one kind of line. It may have the groups "step" and "loss".
type pattern struct {
	// hint is in every such line. Searching for it is many times faster than the expression.
	hint       string
	expression *regexp.Regexp
	// role says what a match means, if not progress.
	role role
}

type role uint8

const (
	showsProgress role = iota
	// announcesStep: the step's loss is on a later line.
	announcesStep
	// countsSomething: the step is that of the training only if a loss follows.
	countsSomething
	// showsLife: the line is not about a training step.
	showsLife
	// hidesNaN: several such lines in a row show a loss that is not a number.
	hidesNaN
)

// hiddenNaNsToFail allows for the first steps of mixed precision, whose gradients overflow.
const hiddenNaNsToFail = 3

// frameworks has the lines that the frameworks print by default. The first pattern that matches a line applies.
var frameworks = sync.OnceValue(func() map[string][]pattern {
	const number = `(?P<loss>[-+]?(?i:nan|inf|[\d.,]*\d(?:e[-+]?\d+)?))`
	all := map[string][]pattern{
		"megatron": {{hint: "iteration", expression: regexp.MustCompile(`iteration\s+(?P<step>\d+)/\s*\d+ \|(?:.*? lm[ _]loss: ` + number + `)?`)}},
		"torchtitan": {
			{"validate step:", regexp.MustCompile(`validate step:`), showsLife},
			{hint: "step:", expression: regexp.MustCompile(`\bstep:\s*(?P<step>\d+)\s+loss:\s*` + number)},
		},
		// The Trainer leaves losses that are not numbers out of its mean, and prints the step only in its progress bar.
		"hf": {
			{"'grad_norm'", regexp.MustCompile(`\{'loss': '?0(?:\.0+)?'?, 'grad_norm': '?nan`), hidesNaN},
			{hint: "{'loss'", expression: regexp.MustCompile(`\{'loss': '?` + number)},
			{"%|", regexp.MustCompile(`\d%\|[^|]*\| (?P<step>\d+)/\d+ \[`), countsSomething},
		},
		"olmo": {
			{"[step=", regexp.MustCompile(`\[step=(?P<step>[\d,]*\d)/`), announcesStep},
			{hint: "train/C", expression: regexp.MustCompile(`train/(?:CrossEntropyLoss|CE loss)=` + number)},
		},
	}
	for _, name := range []string{"megatron", "torchtitan", "hf", "olmo"} {
		all[auto] = append(all[auto], all[name]...)
	}
	return all
})

const auto = "auto"

var colour = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\x1b\[[0-9;]*[A-Za-z]`) })

// scanner reads the lines of one attempt. It is a pure function of them and of the times that are passed in.
type scanner struct {
	patterns []pattern
	// failure may be nil.
	failure *regexp.Regexp
	// trustsAnyOutput makes every line a sign of progress once a pattern has matched. The user has not chosen the patterns, and
	// may not know that a long evaluation would look like a hang.
	trustsAnyOutput bool
	// trained is Config.Trained.
	trained func(step uint64)
	losses  finiteLosses

	hasMatched          bool
	step, announcedStep uint64
	lossMicros          *int64
	hiddenNaNs          int
	// good has the last line that showed sound progress.
	good apiv1.BadOutput
	// quietUntil is when the output was last read without a failure.
	quietUntil time.Time
}

// newScanner returns nil if the job has nothing read.
func newScanner(policy *apiv1.RecoveryPolicy) (*scanner, error) {
	name, s := policy.GetHang().GetProgressPattern(), &scanner{}
	if name == "" && policy.GetAutoResume() && policy.GroupSize == 0 {
		name = auto
	}
	s.patterns, s.trustsAnyOutput = frameworks()[name], name == auto
	if s.patterns == nil && name != "" && name != "none" {
		expression, err := regexp.Compile(name)
		if err != nil {
			return nil, err
		}
		s.patterns = []pattern{{expression: expression}}
	}
	var err error
	if text := policy.GetHang().GetFailurePattern(); text != "" {
		s.failure, err = regexp.Compile(text)
	}
	if err != nil || s.patterns == nil && s.failure == nil {
		return nil, err
	}
	return s, nil
}

// scan reports whether a line is a sign of progress, and returns the failure that it shows.
func (s *scanner) scan(line []byte, now time.Time) (isSign bool, bad *apiv1.BadOutput) {
	if bytes.IndexByte(line, '\x1b') >= 0 {
		line = colour().ReplaceAll(line, nil)
	}
	if s.failure != nil && s.failure.Match(line) {
		if s.good.GoodTime == nil && !s.quietUntil.IsZero() {
			s.good.GoodTime = timestamppb.New(s.quietUntil)
		}
		return false, s.describeFailure("a line of its output matches its failure pattern")
	}
	for _, p := range s.patterns {
		if !bytes.Contains(line, []byte(p.hint)) {
			continue
		}
		if match := p.expression.FindSubmatch(line); match != nil {
			return s.take(p, line, match, now)
		}
	}
	return s.hasMatched && s.trustsAnyOutput, nil
}

func (s *scanner) take(p pattern, line []byte, match [][]byte, now time.Time) (isSign bool, bad *apiv1.BadOutput) {
	group := func(name string) string {
		if i := p.expression.SubexpIndex(name); i >= 0 {
			return strings.ReplaceAll(string(match[i]), ",", "")
		}
		return ""
	}
	if step, err := strconv.ParseUint(group("step"), 10, 64); err == nil {
		s.announcedStep = step
	}
	switch p.role {
	case countsSomething, showsLife:
		return s.hasMatched, nil
	case hidesNaN:
		if s.hiddenNaNs++; s.hiddenNaNs >= hiddenNaNsToFail {
			return false, s.describeFailure("its loss is not a number")
		}
		return s.hasMatched, nil
	case announcesStep, showsProgress:
	}
	loss, err := strconv.ParseFloat(strings.TrimPrefix(strings.ToLower(group("loss")), "+"), 64)
	if strings.EqualFold(group("loss"), "-nan") || err == nil && (math.IsNaN(loss) || math.IsInf(loss, 0)) {
		return false, s.describeFailure("its loss is not a number")
	}
	s.hasMatched, s.step, s.hiddenNaNs = true, s.announcedStep, 0
	if s.trained != nil {
		s.trained(s.step)
	}
	if err == nil {
		const maxLoss = 1e12 // Its millionths fit into 64 bits.
		s.lossMicros = new(int64(math.Round(max(-maxLoss, min(loss, maxLoss)) * 1e6)))
		s.losses.take(line, s.step, loss, now)
	}
	if expectsLoss := p.role == announcesStep || p.expression.SubexpIndex("loss") >= 0; err == nil || !expectsLoss {
		s.good.GoodStep, s.good.GoodTime = s.step, timestamppb.New(now)
	}
	return true, nil
}

func (s *scanner) describeFailure(what string) *apiv1.BadOutput {
	if s.good.GoodStep > 0 {
		what += fmt.Sprintf("; the last good step was %d", s.good.GoodStep)
	}
	return &apiv1.BadOutput{GoodStep: s.good.GoodStep, GoodTime: s.good.GoodTime, Message: what}
}
