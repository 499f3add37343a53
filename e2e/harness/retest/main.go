package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	// maxLateTests is the most that chance explains. More mean that Muster or the machine has become slow.
	maxLateTests = 3
	repetitions  = 2
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: retest go test FLAGS... ./PACKAGE...")
		os.Exit(2)
	}
	if err := retest(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "retest:", err)
		os.Exit(1)
	}
}

func retest(command []string, out io.Writer) error {
	late, err := runTests(command, "MUSTER_TEST_REPEAT_LATE=1", out)
	if err != nil {
		return err
	}
	if len(late) > maxLateTests {
		return fmt.Errorf("%d tests missed a bound of time; at most %d are repeated", len(late), maxLateTests)
	}
	isPackage := func(argument string) bool { return strings.HasPrefix(argument, "./") }
	withoutPackages := slices.DeleteFunc(slices.Clone(command), isPackage)
	for _, test := range late {
		entry := fmt.Sprintln(time.Now().UTC().Format(time.RFC3339), test.pkg, test.name)
		if err := appendToRecord("MUSTER_TEST_REPEATED", entry); err != nil {
			return err
		}
		alone := slices.Concat(withoutPackages, []string{"-count=1", "-run=^" + test.name + "$", test.pkg})
		for range repetitions {
			if _, err := runTests(alone, "MUSTER_TEST_REPEAT_LATE=", out); err != nil {
				return err
			}
		}
		fmt.Fprintln(out, "FLAKY", test.pkg, test.name)
	}
	return nil
}

// runTests runs go test once with one more variable, records the skips, and returns the tests that missed a bound.
func runTests(command []string, variable string, out io.Writer) ([]testID, error) {
	process := exec.Command(command[0], slices.Concat(command[1:], []string{"-v"})...)
	process.Env = append(os.Environ(), variable)
	process.Stderr = os.Stderr
	output, err := process.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := process.Start(); err != nil {
		return nil, err
	}
	r := report{out: out, isVerbose: slices.Contains(command, "-v")}
	readErr := r.read(output)
	return r.late, errors.Join(readErr, process.Wait(), appendToRecord("MUSTER_TEST_SKIPPED", r.skips.String()))
}

// appendToRecord adds text to the file that a variable names, if any. Stages that run at once share the file.
func appendToRecord(variable, text string) error {
	path := os.Getenv(variable)
	if path == "" {
		return nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}
