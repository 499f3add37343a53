package savename

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const stepField = "{step}"

// Pattern is a compiled layout. A nil Pattern matches nothing.
type Pattern struct {
	layout *apiv1.SaveLayout
	// levels has an expression for each name in a save's relative path. The one at stepLevel captures the step.
	levels    []level
	stepLevel int
}

type level struct {
	*regexp.Regexp
	// isHidden is set if the name begins with a dot. As in a shell, * does not match that dot, so it never finds
	// Muster's own files.
	isHidden bool
}

// Compile returns nil for a nil layout.
func Compile(layout *apiv1.SaveLayout) *Pattern {
	if layout == nil {
		return nil
	}
	p := &Pattern{layout: layout}
	// A * takes as little as it can, so that it leaves all digits to a step that follows it.
	fields := strings.NewReplacer(regexp.QuoteMeta(stepField), `(\d+)`, `\*`, `.*?`)
	for i, name := range strings.Split(strings.ToValidUTF8(layout.Name, "?"), "/") {
		expression := regexp.MustCompile("^" + fields.Replace(regexp.QuoteMeta(name)) + "$")
		p.levels = append(p.levels, level{expression, strings.HasPrefix(name, ".")})
		if strings.Contains(name, stepField) {
			p.stepLevel = i
		}
	}
	return p
}

// Depth is the number of names in a save's path below its checkpoint directory.
func (p *Pattern) Depth() int { return len(p.levels) }

// Fits reports whether a name may be at a level, from 0, of a save's path.
func (p *Pattern) Fits(at int, name string) bool {
	return p.levels[at].MatchString(name) && p.levels[at].isHidden == strings.HasPrefix(name, ".")
}

// Step returns the step of the save at a path. isSave is false if the path does not end as the layout says, or is a marker or a pointer.
func (p *Pattern) Step(save string) (step uint64, isSave bool) {
	step, err := strconv.ParseUint(p.findDigits(save), 10, 64)
	if err != nil {
		return 0, false
	}
	return step, p.Marker(save, false) != save && !slices.Contains(p.Pointers(path.Dir(save)), save)
}

// StepInName returns the step in the one name of a save's path that has it; 0 if the name does not fit.
func (p *Pattern) StepInName(name string) uint64 {
	step, _ := strconv.ParseUint(p.digitsInName(name), 10, 64)
	return step
}

func (p *Pattern) digitsInName(name string) string {
	if match := p.levels[p.stepLevel].FindStringSubmatch(name); len(match) > 1 {
		return match[1]
	}
	return ""
}

// findDigits returns a save's step as its path spells it; "" if the path does not fit.
func (p *Pattern) findDigits(save string) string {
	names := strings.Split(save, "/")
	if p == nil || len(names) < p.Depth() {
		return ""
	}
	names = names[len(names)-p.Depth():]
	for at, name := range names {
		if !p.Fits(at, name) {
			return ""
		}
	}
	return p.digitsInName(names[p.stepLevel])
}

// Marker returns the path of a save's marker; "" if the layout has none, or the path does not fit.
func (p *Pattern) Marker(save string, isDirectory bool) string {
	digits := p.findDigits(save)
	if digits == "" || p.layout.Marker == "" {
		return ""
	}
	marker := strings.ReplaceAll(p.layout.Marker, stepField, digits)
	if !isDirectory {
		return path.Join(path.Dir(save), strings.TrimPrefix(marker, "../"))
	}
	return path.Join(save, marker)
}

// MarkerBeside is Marker for one that lies outside the save and belongs to its step alone. Such a marker must go when the save goes.
func (p *Pattern) MarkerBeside(save string, isDirectory bool) string {
	marker := p.Marker(save, isDirectory)
	if marker == "" || strings.HasPrefix(marker, save+"/") {
		return ""
	}
	if isSharedBySteps := p.stepLevel == p.Depth()-1 && !strings.Contains(p.layout.Marker, stepField); isSharedBySteps {
		return ""
	}
	return marker
}

// Pointers returns the paths of the pointers for the saves in a directory.
func (p *Pattern) Pointers(dir string) (paths []string) {
	if p == nil {
		return nil
	}
	for _, pointer := range p.layout.Pointers {
		paths = append(paths, path.Join(dir, pointer))
	}
	return paths
}
