package trainlog

import (
	"strings"
	"sync"

	"github.com/muster-hpc/muster/proto/frameworks"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// format is a framework's line. Its first one is progress already, while an unknown format's counter must rise first.
// The zero value is the unknown format.
type format struct {
	name string
	// hint, expression and traits are those of frameworks.Log.
	hint       string
	expression *lazyregexp.Regexp
	traits     frameworks.Trait
}

// ownFormat is that of a job's own pattern, and of heartbeats.
var ownFormat = format{name: "own", traits: frameworks.FatalNaN}

func (f format) has(t frameworks.Trait) bool { return f.traits&t != 0 }
func (f format) isKnown() bool               { return f.name != "" }

// formats has only the frameworks that need more than the general rule. The first match applies.
var formats = sync.OnceValue(func() (all []format) {
	for _, f := range frameworks.All {
		if f.Log.Progress != "" {
			all = append(all, format{f.Name, f.Log.Hint, lazyregexp.New(f.Log.Progress), f.Log.Traits})
		}
	}
	return all
})

// identify gives an entry the format of its line.
func (e *entry) identify(line string) {
	for _, f := range formats() {
		if !strings.Contains(line, f.hint) {
			continue
		}
		match := f.expression.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		e.format = f
		if i := f.expression.SubexpIndex("step"); i >= 0 {
			step, _ := readNumber(strings.Replace(match[i], "k", "e3", 1))
			e.counter = counter{kind: countsUnnamed, position: position{count: uint64(step.value)}}
		}
		if f.has(frameworks.GlobalStep) {
			e.kind = countsGlobalSteps
		}
		if f.has(frameworks.PlaceholderLoss) && e.loss == -1 {
			e.lossKind = noLoss
			e.format.traits |= frameworks.OptionalLoss
		}
		return
	}
}
