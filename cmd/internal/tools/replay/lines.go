package replay

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sbatch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/proto/indexes"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// sbatchLines reads lines "TIME sbatch OPTIONS… [SCRIPT] # run=SECONDS user=NAME". dir is where scripts are looked for; of one that is not
// there only the options on the line count.
func sbatchLines(r io.Reader, dir string, unit trace.Unit) (*trace.Workload, error) {
	var jobs []trace.Job
	users := map[string]uint32{}
	scan := bufio.NewScanner(r)
	scan.Buffer(nil, 1<<20)
	for number := 1; scan.Scan(); number++ {
		line := strings.TrimSpace(scan.Text())
		if line == "" || line[0] == '#' {
			continue
		}
		more, err := submission(line, dir, users)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		jobs = append(jobs, more...)
	}
	if err := scan.Err(); err != nil {
		return nil, err
	}
	for i := range jobs {
		jobs[i].ID = uint32(i + 1)
	}
	return trace.New(unit, jobs)
}

// elementsMost bounds the elements of an array in a trace: each is simulated as a job of its own.
const elementsMost = 100_000

// submission reads one line. An array gives a job for each element.
func submission(line, dir string, users map[string]uint32) ([]trace.Job, error) {
	at := strings.LastIndexByte(line, '#')
	if at < 0 || !strings.Contains(line[at:], "run=") {
		return nil, fmt.Errorf(`the run time is missing: end the line with "# run=SECONDS"`)
	}
	comment := line[at+1:]
	words, err := directive.Words("the trace", 0, line[:at])
	if err != nil {
		return nil, err
	}
	if len(words) < 2 || words[1] != "sbatch" {
		return nil, fmt.Errorf("it is not TIME sbatch …")
	}
	j := trace.Job{LimitS: trace.Unlimited}
	if j.Submit, err = moment(words[0]); err != nil {
		return nil, err
	}
	for _, word := range strings.Fields(comment) {
		switch name, value, _ := strings.Cut(word, "="); name {
		case "run":
			seconds, err := strconv.ParseFloat(value, 64)
			if err != nil || !(seconds >= 0 && seconds < 1<<32) {
				return nil, fmt.Errorf("run=%s is not a number of seconds", value)
			}
			j.Run = time.Duration(seconds * float64(time.Second))
		case "user":
			if _, known := users[value]; !known {
				users[value] = uint32(len(users) + 1)
			}
			j.User = users[value]
		default:
			return nil, fmt.Errorf("unknown key %q: use run= or user=", word)
		}
	}
	spec, err := sbatch.Spec(&session.Session{
		Program: "sbatch", Args: words[2:], Stdin: strings.NewReader("#!/bin/sh\n"), Stdout: io.Discard, Stderr: io.Discard, Dir: dir, Host: "simulator",
		Now: func() time.Time { return time.Unix(0, 0).Add(j.Submit) },
	})
	if err != nil {
		return nil, err
	}
	switch {
	case spec.BeginTime != nil || spec.Deadline != nil:
		return nil, errors.New("the simulator uses virtual time: omit --begin and --deadline, and give the line a later submit time")
	case spec.ArrayThrottle != 0:
		return nil, errors.New("each array element is simulated as a separate job: omit the %N of --array")
	case spec.TimeLimitS != 0:
		j.LimitS = spec.TimeLimitS
	}
	elements := 1
	if spec.Array != "" {
		set, err := indexes.Parse(spec.Array)
		if err != nil {
			return nil, fmt.Errorf("read the array: %w", err)
		}
		if set.Count() > elementsMost {
			return nil, fmt.Errorf("the array has %d elements; each is simulated as a job, and at most %d may be", set.Count(), elementsMost)
		}
		elements, spec.Array, spec.ArrayThrottle = int(set.Count()), "", 0
	}
	j.Spec = spec
	return slices.Repeat([]trace.Job{j}, elements), nil
}

// moment reads seconds, or a date and time in UTC, as a time after 1970.
func moment(text string) (time.Duration, error) {
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds < 1<<33 {
		return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05"} {
		if at, err := time.Parse(layout, text); err == nil && at.Unix() >= 0 {
			return time.Duration(at.Unix()) * time.Second, nil
		}
	}
	return 0, fmt.Errorf("invalid time %q: use seconds, or 2026-01-31T12:00:00", text)
}
