//go:build integration

package differential

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// scenarioTimeout ends a scenario that waits for something that never happens. The longest waits 30 s for Slurm's check of time limits.
const scenarioTimeout = 90 * time.Second

// scenario is a script, some of whose lines are compared.
type scenario struct {
	name     string
	script   string
	compared []string
}

// answer is how a compared line ended.
type answer struct {
	stdout, stderr []string
	status         string
}

func readScenarios(t *testing.T) []*scenario {
	files, err := filepath.Glob("testdata/cases/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	return parseScenarios(t, files...)
}

func parseScenarios(t *testing.T, files ...string) []*scenario {
	var scenarios []*scenario
	for _, file := range files {
		var current *scenario
		for _, line := range splitLines(readFile(t, file)) {
			if name, isHeading := strings.CutPrefix(line, "== "); isHeading {
				current = &scenario{name: name}
				scenarios = append(scenarios, current)
			} else if current != nil {
				current.addLine(line)
			}
		}
	}
	return scenarios
}

func (s *scenario) addLine(line string) {
	command, isCompared := strings.CutPrefix(line, "$ ")
	if !isCompared {
		s.script += line + "\n"
		return
	}
	s.script += fmt.Sprintf("record_answer %d '%s'\n", len(s.compared), strings.ReplaceAll(command, "'", `'\''`))
	s.compared = append(s.compared, command)
}

// run returns the normalised answer to each compared line.
func (s *scenario) run(ctx context.Context, prelude string, env []string, parent string) ([]answer, error) {
	dir, err := os.MkdirTemp(parent, "")
	if err != nil {
		return nil, err
	}
	work := filepath.Join(dir, "work")
	if err := os.Mkdir(work, 0o755); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(ctx, cluster.Slack(scenarioTimeout))
	defer cancel()
	shell := exec.CommandContext(ctx, "/bin/bash", "-c", prelude+s.script+"exit 0\n", "bash", dir)
	shell.Dir, shell.Env = work, env
	shell.Stdout, shell.Stderr = log, log
	if err := shell.Run(); err != nil {
		output, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("%w in %s\n%s", err, dir, output)
	}

	answers := make([]answer, len(s.compared))
	for i := range answers {
		var streams [3][]string
		for j, suffix := range []string{".out", ".err", ".status"} {
			text, err := os.ReadFile(filepath.Join(dir, strconv.Itoa(i)+suffix))
			if err != nil {
				return nil, err
			}
			streams[j] = splitLines(normalise(string(text), work))
		}
		answers[i] = answer{stdout: streams[0], stderr: streams[1], status: strings.Join(streams[2], "")}
	}
	return answers, nil
}

var (
	// jobID matches the ids from firstJobID on. Scenarios avoid other numbers in that range.
	jobID = regexp.MustCompile(`(^|\D)5\d{3}\b`)
	// jobIDOfArray is jobID before an underscore, which is no word boundary.
	jobIDOfArray = regexp.MustCompile(`(^|\D)5\d{3}_`)
	// recentTime spares the dates from 2090 on, which scenarios use as fixed values.
	recentTime = regexp.MustCompile(`20[2-8]\d-\d\d-\d\dT\d\d:\d\d:\d\d`)
	// oldGRES is how Slurm 22.05 writes what later releases write as gres/gpu.
	oldGRES = regexp.MustCompile(`\bgres:gpu`)
)

// normalise replaces what differs from run to run. Ids and times keep their width, so that layouts are still compared.
func normalise(text, workDir string) string {
	text = strings.ReplaceAll(text, workDir, "WORKDIR")
	text = recentTime.ReplaceAllString(text, "YYYY-MM-DDThh:mm:ss")
	text = jobIDOfArray.ReplaceAllString(text, "${1}#JOB_")
	text = jobID.ReplaceAllString(text, "${1}#JOB")
	return oldGRES.ReplaceAllString(text, "gres/gpu")
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

func readFile(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
