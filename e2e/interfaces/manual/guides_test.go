package manual

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

var update = flag.Bool("update", false, "replace output that does not match in the pages")

const (
	// retryTimeout covers the slowest thing a page waits for, a lost node, on a busy machine.
	retryTimeout = 2 * time.Minute
	// updateRetryTimeout is shorter because -update waits it out for every changed output.
	updateRetryTimeout = 25 * time.Second
	retryInterval      = 200 * time.Millisecond
)

const startCluster = `muster dev up --dir ` + shownCluster + ` && eval "$(muster dev env --dir ` + shownCluster + `)"`

func TestGuidesShowRealOutput(t *testing.T) {
	pages, err := filepath.Glob(filepath.Join(repository, "docs/user/*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("no user guides found: %v", err)
	}
	for _, name := range []string{"api.md", "job-environment.md"} {
		pages = append(pages, filepath.Join(repository, "docs/reference", name))
	}
	for _, name := range []string{"configuration.md", "migrate-from-slurm.md", "pools.md", "security.md"} {
		pages = append(pages, filepath.Join(repository, "docs/operator", name))
	}
	// The other sections of security.md need installed hosts; e2e/operations/security follows them.
	sections := map[string][]string{"security.md": {"Service tokens", "Coordinators"}}
	for _, path := range pages {
		t.Run(filepath.Base(path), func(t *testing.T) {
			t.Parallel()
			testPage(t, path, sections[filepath.Base(path)])
		})
	}
}

// testPage runs the blocks directly below the given headings, or all blocks if there are none.
func testPage(t *testing.T, path string, sections []string) {
	name := strings.TrimPrefix(path, repository+"/")
	document, err := os.ReadFile(path)
	must(t, err)
	blocks, err := selectBlocks(string(document), sections)
	if err != nil {
		t.Fatalf("%s:%v", name, err)
	}
	if len(blocks) == 0 {
		return
	}
	s := &session{page: name, shell: startShell(t), update: *update}
	if !strings.Contains(string(document), "$ muster dev up") {
		output, err := s.shell.run(startCluster)
		if err != nil || s.shell.status != 0 {
			t.Fatalf("start the cluster: exit status %d, %v\n%s", s.shell.status, err, indent(output))
		}
	}
	for _, b := range blocks {
		passed := t.Run(fmt.Sprintf("line %d", b.number), func(t *testing.T) {
			if reason := skipReason(b); reason != "" {
				t.Skip(reason)
			}
			must(t, s.runBlock(b))
		})
		if !passed {
			break // Later blocks build on this one.
		}
	}
	if len(s.corrections) > 0 {
		must(t, os.WriteFile(path, []byte(correct(string(document), s.corrections)), 0o644))
	}
}

func skipReason(b block) string {
	for _, program := range b.needs {
		if _, err := exec.LookPath(program); err != nil {
			return program + " is not installed"
		}
	}
	if b.notRun != "" {
		return "not run: " + b.notRun
	}
	return ""
}

// session is one run through a page.
type session struct {
	page        string
	shell       *shell
	update      bool
	corrections []correction
}

// correction is the output that -update writes below a command.
type correction struct {
	command command
	actual  []string
}

func (s *session) runBlock(b block) error {
	if b.file != "" {
		return os.WriteFile(filepath.Join(s.shell.home, b.file), []byte(s.shell.toReal.Replace(b.contents)), 0o755)
	}
	for _, c := range b.commands {
		actual, err := s.runCommand(c)
		switch {
		case errors.Is(err, errMismatch) && s.update:
			s.corrections = append(s.corrections, correction{c, actual})
		case err != nil:
			return fmt.Errorf("%s:%d: %w\n$ %s\nexpected:\n%sactual (exit status %d):\n%s",
				s.page, c.number, err, c.text, indent(c.shown), s.shell.status, indent(actual))
		}
	}
	return nil
}

var errMismatch = errors.New("the output differs from the page")

func (s *session) runCommand(c command) ([]string, error) {
	deadline := time.Now().Add(retryTimeout)
	if s.update {
		deadline = time.Now().Add(updateRetryTimeout)
	}
	for {
		actual, err := s.shell.run(c.text)
		switch {
		case err != nil:
			return actual, err
		case !matches(c.shown, actual):
			err = errMismatch
		case len(actual) == 0 && s.shell.status != 0:
			err = errors.New("the command failed silently")
		}
		if err == nil || !c.retry || time.Now().After(deadline) {
			return actual, err
		}
		time.Sleep(retryInterval)
	}
}

func correct(document string, corrections []correction) string {
	lines := strings.Split(document, "\n")
	for _, c := range slices.Backward(corrections) {
		first := c.command.lastLine
		lines = slices.Replace(lines, first, first+len(c.command.shown), c.actual...)
	}
	return strings.Join(lines, "\n")
}

func indent(lines []string) string {
	var text strings.Builder
	for _, l := range lines {
		text.WriteString("    " + l + "\n")
	}
	return text.String()
}

func TestStalePageFailsAndUpdateCorrectsIt(t *testing.T) {
	const stale = "```console\n$ word=new\n$ echo $word |\n    cat\nold\n$ pwd\n/home/alice\n```\n"
	blocks, err := parsePage(stale)
	must(t, err)
	s := &session{page: "page.md", shell: startShell(t)}
	const want = "page.md:3: the output differs from the page\n$ echo $word |\n    cat\n" +
		"expected:\n    old\nactual (exit status 0):\n    new\n"
	if err := s.runBlock(blocks[0]); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	if _, err := s.runCommand(command{text: "false"}); err == nil {
		t.Error("a command that fails without output passes")
	}

	s.update = true
	must(t, s.runBlock(blocks[0]))
	if got := correct(stale, s.corrections); got != strings.Replace(stale, "old", "new", 1) {
		t.Errorf("the updated page is\n%s", got)
	}
}
