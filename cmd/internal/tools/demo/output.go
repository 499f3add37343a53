package demo

import (
	"fmt"
	"os"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/tools/plot"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

var (
	stepLine     = lazyregexp.New(`(?m)^step (\d+) loss (\S+)$`)
	resumeLine   = lazyregexp.New(`(?m)^resumed from .* at step (\d+)\n`)
	accuracyLine = lazyregexp.New(`(?m)^accuracy (\S+) on (\d+) images`)
)

// output is what the job has written so far.
type output struct {
	points   []plot.Point // step and loss, in order of writing
	accuracy float64      // on held-out data; -1 until it is known
	// resumedStep is the step of the checkpoint that the training loaded; 0 if it loaded none.
	resumedStep int
	// beforeResume is the number of points that were written before that.
	beforeResume int
}

// readOutput reads the job's output file; one that is not there yet is empty.
func readOutput(path string) (output, error) {
	o := output{accuracy: -1}
	text, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return o, nil
	} else if err != nil {
		return o, fmt.Errorf("read the job's output: %w", err)
	}
	for _, match := range stepLine.FindAllSubmatch(text, -1) {
		step, err1 := strconv.ParseFloat(string(match[1]), 64)
		loss, err2 := strconv.ParseFloat(string(match[2]), 64)
		if err1 != nil || err2 != nil {
			return o, fmt.Errorf("the job's output has the line %q", match[0])
		}
		o.points = append(o.points, plot.Point{X: step, Y: loss})
	}
	if at := resumeLine.FindSubmatchIndex(text); at != nil {
		if o.resumedStep, err = strconv.Atoi(string(text[at[2]:at[3]])); err != nil {
			return o, fmt.Errorf("the job's output has the line %q", text[at[0]:at[1]])
		}
		o.beforeResume = len(stepLine.FindAllIndex(text[:at[0]], -1))
	}
	if match := accuracyLine.FindSubmatch(text); match != nil {
		if o.accuracy, err = strconv.ParseFloat(string(match[1]), 64); err != nil {
			return o, fmt.Errorf("the job's output has the line %q", match[0])
		}
	}
	return o, nil
}

// step is the last step that was reported; 0 before the first.
func (o output) step() int {
	if len(o.points) == 0 {
		return 0
	}
	return int(o.points[len(o.points)-1].X)
}

// trainsAgain reports whether the training has loaded a checkpoint and reported a step since.
func (o output) trainsAgain() bool { return o.resumedStep > 0 && len(o.points) > o.beforeResume }

// disorder says where the steps do not rise. Only the resume may go back, and no further than its checkpoint.
func (o output) disorder() string {
	for i := 1; i < len(o.points); i++ {
		previous := o.points[i-1].X
		if i == o.beforeResume {
			previous = float64(o.resumedStep)
		}
		if o.points[i].X <= previous {
			return fmt.Sprintf("step %.0f follows step %.0f", o.points[i].X, previous)
		}
	}
	return ""
}
