//go:build integration

package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// Every program trains to lastStep, and saves at the multiples of saveInterval.
const (
	lastStep     = 80
	saveInterval = 10
)

func lastSaveBefore(step int) int { return (step - 1) / saveInterval * saveInterval }

// run is what a program has recorded between one start and the next.
type run struct {
	// first and last are the steps that it trained, or 0.
	first, last int
	// weights is the digest of the weights with which it ended, "NaN", or empty if it did not reach its end.
	weights string
}

func (r run) String() string {
	return strings.TrimSpace(fmt.Sprintf("%d-%d %s", r.first, r.last, r.weights))
}

// readRecord parses what probe.py has written into a directory so far.
func readRecord(dir string) []run {
	text, _ := os.ReadFile(filepath.Join(dir, "record")) // It is missing until the program starts.
	var runs []run
	for line := range strings.Lines(string(text)) {
		event, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch event {
		case "start":
			runs = append(runs, run{})
		case "step":
			current := &runs[len(runs)-1]
			current.last, _ = strconv.Atoi(value)
			if current.first == 0 {
				current.first = current.last
			}
		case "weights":
			runs[len(runs)-1].weights = value
		}
	}
	return runs
}

// lastRecordTime returns when the program last recorded something.
func lastRecordTime(t *testing.T, dir string) time.Time {
	info, err := os.Stat(filepath.Join(dir, "record"))
	fatal.On(t, err)
	return info.ModTime()
}
