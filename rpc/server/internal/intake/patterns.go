package intake

import (
	"regexp/syntax"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxPatternSize bounds the instructions of a compiled pattern. Every controller compiles it, and a node may run
	// each instruction for each byte of output.
	maxPatternSize = 2000
	// maxPatternBytes is the state machine's bound, which it checks before it compiles.
	maxPatternBytes = 1024
)

// CheckPatterns refuses patterns that are costly to compile and to match. Their other faults are left to the state machine.
func CheckPatterns(policy *apiv1.RecoveryPolicy) error {
	for _, text := range [...]string{policy.GetHang().GetProgressPattern(), policy.GetHang().GetFailurePattern()} {
		if text == "" || len(text) > maxPatternBytes {
			continue
		}
		if parsed, err := syntax.Parse(text, syntax.Perl); err == nil && countInstructions(parsed) > maxPatternSize {
			return Malformed("recovery.hang", "a pattern compiles to about %d instructions; at most %d are possible: "+
				"write * or + instead of a long repetition such as {1,999}", countInstructions(parsed), maxPatternSize)
		}
	}
	return nil
}

// countInstructions estimates the size of an expression's program without building it.
func countInstructions(x *syntax.Regexp) int {
	size := 1
	for _, sub := range x.Sub {
		size += countInstructions(sub)
	}
	switch x.Op {
	case syntax.OpLiteral:
		return len(x.Rune)
	case syntax.OpRepeat:
		return size * max(1, x.Min, x.Max)
	}
	return size
}
