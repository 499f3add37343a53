package main

import (
	"bufio"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/muster-hpc/muster/"

// These are the lines of go test -v. All but a package's result may be indented, as the output of a nested test process.
var (
	packageResult = regexp.MustCompile(`^(ok  |FAIL|\?   )\t(\S+)`)
	testHeading   = regexp.MustCompile(`=== (?:RUN|PAUSE|CONT|NAME) +(\S*)`)
	testResult    = regexp.MustCompile(`--- (PASS|FAIL|SKIP): (\S+) \(`)
	testMessage   = regexp.MustCompile(`^ +\w+\.go:\d+: (.*)`)
	missedBound   = regexp.MustCompile(`MISSED BOUND in (\w+)`)
)

// testID names a top-level test. A subtest may depend on those before it, so it is not repeated by itself.
type testID struct{ pkg, name string }

// report is what one run of go test -v has shown.
type report struct {
	out       io.Writer
	isVerbose bool

	late []testID
	// skips has a line "PACKAGE TEST: REASON" for each skipped test.
	skips strings.Builder
}

// read relies on go test printing each package's output in one piece, which ends with the package's result.
func (r *report) read(output io.Reader) error {
	var lines []string
	for reader := bufio.NewReader(output); ; {
		line, err := reader.ReadString('\n')
		if r.isVerbose {
			fmt.Fprint(r.out, line)
		}
		lines = append(lines, line)
		if result := packageResult.FindStringSubmatch(line); result != nil {
			r.noteSkipsAndMarks(result[2], lines)
			if result[1] == "FAIL" {
				r.print(omitPassedTests(lines)...)
			} else {
				r.print(line)
			}
			lines = nil
		}
		if err == io.EOF {
			r.print(lines...)
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// print shows lines, unless a verbose run has shown them already.
func (r *report) print(lines ...string) {
	if !r.isVerbose {
		fmt.Fprint(r.out, strings.Join(lines, ""))
	}
}

func (r *report) noteSkipsAndMarks(pkg string, lines []string) {
	var current string
	lastMessage := map[string]string{}
	for _, line := range lines {
		if heading := testHeading.FindStringSubmatch(line); heading != nil {
			current = heading[1]
		}
		if message := testMessage.FindStringSubmatch(line); message != nil {
			lastMessage[current] = message[1]
		}
		if result := testResult.FindStringSubmatch(line); result != nil && result[1] == "SKIP" {
			fmt.Fprintf(&r.skips, "%s %s: %s\n", strings.TrimPrefix(pkg, module), result[2], lastMessage[result[2]])
		}
		if mark := missedBound.FindStringSubmatch(line); mark != nil {
			r.print(line)
			if test := (testID{pkg, mark[1]}); !slices.Contains(r.late, test) {
				r.late = append(r.late, test)
			}
		}
	}
}

// omitPassedTests keeps the messages of tests that failed or never ended, and what is no test's message, such as a panic.
func omitPassedTests(lines []string) (kept []string) {
	ended, failed := map[string]bool{}, map[string]bool{}
	for _, line := range lines {
		if result := testResult.FindStringSubmatch(line); result != nil {
			ended[result[2]] = true
			failed[result[2]] = failed[result[2]] || result[1] == "FAIL"
		}
	}
	var current string
	for _, line := range lines {
		var owner string
		if heading := testHeading.FindStringSubmatch(line); heading != nil {
			current, owner = heading[1], heading[1]
		} else if result := testResult.FindStringSubmatch(line); result != nil {
			current, owner = "", result[2]
		} else if strings.HasPrefix(line, "    ") {
			owner = current
		}
		if failed[owner] || !ended[owner] {
			kept = append(kept, line)
		}
	}
	return kept
}
