package filepattern

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Values are what the letters of a pattern stand for.
type Values struct {
	// JobID is %j, and %A of a job that is not an array element.
	JobID uint32
	// ArrayJob is %A of an array element, and 0 for other jobs. ArrayTask is the element's index, %a.
	ArrayJob, ArrayTask uint32
	// StepID is %s and the second half of %J.
	StepID uint32
	// IsBatchStep writes "batch" for %s, and only the job id for %J.
	IsBatchStep bool
	// JobName is %x.
	JobName string
	// User is %u.
	User string
	// Restarts is %r, as in SLURM_RESTART_COUNT.
	Restarts uint32
	// Task gives %N, %n and %t. If it is nil, these letters stay as they are.
	Task *Task
}

// Task holds the values that differ between the tasks of a step.
type Task struct {
	// Node is %N.
	Node string
	// NodeIndex is %n: the node's position in the step, from 0.
	NodeIndex uint32
	// Rank is %t.
	Rank uint32
}

const (
	// noArrayTask is %a of a job that is not an array element.
	noArrayTask = "4294967294"
	// maxWidth is the widest zero padding, as in Slurm.
	maxWidth = 10
)

// Expand replaces the letters of a pattern. A number between % and a numeric letter pads with zeros. A backslash anywhere
// turns replacement off and is removed. Unknown letters stay as they are.
func (v Values) Expand(pattern string) string { return replaceLetters(pattern, v.lookUp) }

// IsPerTask reports whether a pattern names a different file for each node or task.
func IsPerTask(pattern string) bool {
	perTask := false
	replaceLetters(pattern, func(letter byte, width int) (string, bool) {
		if _, known := (Task{}).lookUp(letter, width); known {
			perTask = true
		}
		return "", false
	})
	return perTask
}

func (v Values) lookUp(letter byte, width int) (text string, known bool) {
	switch letter {
	case '%':
		return "%", true
	case 'j':
		return pad(v.JobID, width), true
	case 'A':
		return pad(cmp.Or(v.ArrayJob, v.JobID), width), true
	case 'a':
		if v.ArrayJob == 0 {
			return noArrayTask, true
		}
		return pad(v.ArrayTask, width), true
	case 'J':
		if v.IsBatchStep {
			return pad(v.JobID, width), true
		}
		return pad(v.JobID, width) + "." + v.stepName(width), true
	case 's':
		return v.stepName(width), true
	case 'r':
		return pad(v.Restarts, width), true
	case 'u':
		return v.User, true
	case 'x':
		return v.JobName, true
	}
	if v.Task == nil {
		return "", false
	}
	return v.Task.lookUp(letter, width)
}

func (v Values) stepName(width int) string {
	if v.IsBatchStep {
		return "batch"
	}
	return pad(v.StepID, width)
}

func (t Task) lookUp(letter byte, width int) (text string, known bool) {
	switch letter {
	case 'N':
		return t.Node, true
	case 'n':
		return pad(t.NodeIndex, width), true
	case 't':
		return pad(t.Rank, width), true
	}
	return "", false
}

func pad(number uint32, width int) string { return fmt.Sprintf("%0*d", min(width, maxWidth), number) }

// replaceLetters replaces each %[WIDTH]LETTER that lookUp knows.
func replaceLetters(pattern string, lookUp func(letter byte, width int) (string, bool)) string {
	if strings.Contains(pattern, `\`) {
		return strings.ReplaceAll(pattern, `\`, "")
	}
	var result strings.Builder
	for {
		literal, field, _ := strings.Cut(pattern, "%")
		rest := strings.TrimLeft(field, "0123456789")
		if rest == "" {
			return result.String() + pattern
		}
		digits := field[:len(field)-len(rest)]
		width, err := strconv.Atoi(digits)
		if err != nil {
			width = 0 // absent, or too large for an int
		}
		text, known := lookUp(rest[0], width)
		if !known {
			text = "%" + digits + rest[:1]
		}
		result.WriteString(literal)
		result.WriteString(text)
		pattern = rest[1:]
	}
}
