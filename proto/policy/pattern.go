package policy

import (
	"fmt"
	"regexp/syntax"
)

const (
	// MaxPatternBytes is the state machine's bound, which it checks before it compiles.
	MaxPatternBytes = 1024
	// maxPatternSize bounds the instructions of a compiled pattern. Every controller compiles it, and a node may run
	// each instruction for each byte of output.
	maxPatternSize = 2000
)

// CheckPatternCost refuses a progress or failure pattern that is costly to compile and to match. It leaves a wrong
// syntax to the compiler.
func CheckPatternCost(text string) error {
	if len(text) > MaxPatternBytes {
		return fmt.Errorf("a pattern has %d bytes; at most %d are possible", len(text), MaxPatternBytes)
	}
	if parsed, err := syntax.Parse(text, syntax.Perl); err == nil && countInstructions(parsed) > maxPatternSize {
		return fmt.Errorf("a pattern compiles to about %d instructions; at most %d are possible: "+
			"write * or + instead of a long repetition such as {1,999}", countInstructions(parsed), maxPatternSize)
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
