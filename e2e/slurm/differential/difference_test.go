//go:build integration

package differential

import (
	"maps"
	"strings"
	"testing"
)

const (
	// knownFile has the differences from followedRelease.
	knownFile       = "testdata/known.txt"
	followedRelease = "24.11"
)

// commandKey names a compared line.
type commandKey struct{ scenario, command string }

func (k commandKey) String() string { return "[" + k.scenario + "] " + k.command }

// describeDifference returns the lines that only Slurm (-) or only Muster (+) printed, or "" if the answers agree.
func describeDifference(slurm, muster answer) string {
	// Muster follows Slurm's refusal with an explanation of its own.
	isRefusal := len(slurm.stderr) > 0 && !strings.HasPrefix(slurm.stderr[0], "srun: error: n") // not the report of a task's end
	if isRefusal && len(muster.stderr) > len(slurm.stderr) {
		muster.stderr = muster.stderr[:len(slurm.stderr)]
	}
	return diffLines(slurm.listLines(), muster.listLines())
}

// listLines ends each line with "|", because trailing blanks are part of a layout.
func (a answer) listLines() []string {
	var lines []string
	for _, line := range a.stdout {
		lines = append(lines, "out "+line+"|")
	}
	for _, line := range a.stderr {
		lines = append(lines, "err "+line+"|")
	}
	return append(lines, "exit "+a.status)
}

// diffLines returns the lines outside a longest common subsequence.
func diffLines(a, b []string) string {
	common := make([][]int, len(a)+1)
	for i := range common {
		common[i] = make([]int, len(b)+1)
	}
	for i := len(a) - 1; i >= 0; i-- {
		for j := len(b) - 1; j >= 0; j-- {
			if a[i] == b[j] {
				common[i][j] = common[i+1][j+1] + 1
			} else {
				common[i][j] = max(common[i+1][j], common[i][j+1])
			}
		}
	}
	var text strings.Builder
	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case i < len(a) && j < len(b) && a[i] == b[j]:
			i++
			j++
		case j == len(b) || (i < len(a) && common[i+1][j] >= common[i][j+1]):
			text.WriteString("- " + a[i] + "\n")
			i++
		default:
			text.WriteString("+ " + b[j] + "\n")
			j++
		}
	}
	return text.String()
}

// readKnownDifferences returns the accepted result of describeDifference for each line that differs from a release of Slurm.
func readKnownDifferences(t *testing.T, release string) map[commandKey]string {
	known := readEntries(t, knownFile)
	if release != followedRelease {
		file := "testdata/known-" + release + ".txt"
		t.Logf("the entries of %s replace those of %s", file, knownFile)
		maps.Copy(known, readEntries(t, file))
	}
	return known
}

func readEntries(t *testing.T, file string) map[commandKey]string {
	known := map[commandKey]string{}
	var key commandKey
	hasReason := false
	for number, line := range splitLines(readFile(t, file)) {
		switch {
		case line == "":
			hasReason = false
		case strings.HasPrefix(line, "# "):
			hasReason = true
		case !hasReason:
			t.Fatalf("%s:%d: a paragraph must begin with its reason", file, number+1)
		case strings.HasPrefix(line, "["):
			key.scenario, key.command, _ = strings.Cut(line[1:], "] ")
			known[key] = ""
		default:
			known[key] += line + "\n"
		}
	}
	return known
}
