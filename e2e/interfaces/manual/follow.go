package manual

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// followRetryTimeout covers a lost node on a busy machine.
	followRetryTimeout  = 2 * time.Minute
	followRetryInterval = 200 * time.Millisecond
)

// Step is a command of a page.
type Step struct {
	// User and Host are those of the prompt. User is empty for root. The prompt "$ " keeps both from the previous step.
	User, Host string
	Text       string
}

// Terminal is where Follow acts.
type Terminal interface {
	// Run returns a command's stdout and stderr as the page would show them, and its exit status.
	Run(step Step) (output string, status int)
	// WriteFile writes an executable file to the working directory.
	WriteFile(name, contents string)
}

// Follow runs the blocks of a page and compares their output. page is relative to the repository. With sections, it runs only
// the blocks directly below those headings, in the order given. It stops at the first difference.
func Follow(terminal Terminal, page string, sections ...string) error {
	document, err := os.ReadFile(filepath.Join(repository, page))
	if err != nil {
		return err
	}
	blocks, err := selectBlocks(string(document), sections)
	if err != nil {
		return fmt.Errorf("%s:%w", page, err)
	}
	var step Step
	for _, b := range blocks {
		if b.notRun != "" || slices.ContainsFunc(b.needs, isMissing) {
			continue
		}
		if b.file != "" {
			terminal.WriteFile(b.file, b.contents)
		}
		for _, c := range b.commands {
			if c.host != "" {
				step.User, step.Host = c.user, c.host
			}
			step.Text = c.text
			if err := followCommand(terminal, step, c); err != nil {
				return fmt.Errorf("%s:%d: %w", page, c.number, err)
			}
		}
	}
	return nil
}

func isMissing(program string) bool {
	_, err := exec.LookPath(program)
	return err != nil
}

// selectBlocks checks the whole page, whichever sections are wanted.
func selectBlocks(document string, sections []string) ([]block, error) {
	blocks, err := parsePage(document)
	if err != nil || len(sections) == 0 {
		return blocks, err
	}
	prose, _ := splitMarkdown(document)
	var selected []block
	for _, section := range sections {
		before := len(selected)
		for _, b := range blocks {
			if findHeadingAbove(prose, b.number) == section {
				selected = append(selected, b)
			}
		}
		if len(selected) == before {
			return nil, fmt.Errorf(" no block is directly below the heading %q", section)
		}
	}
	return selected, nil
}

func findHeadingAbove(prose []line, number int) string {
	for _, l := range slices.Backward(prose) {
		if l.number < number && strings.HasPrefix(l.text, "#") {
			return strings.TrimLeft(l.text, "# ")
		}
	}
	return ""
}

func followCommand(terminal Terminal, step Step, c command) error {
	deadline := time.Now().Add(followRetryTimeout)
	for {
		output, status := terminal.Run(step)
		actual := outputLines(output)
		showsText := slices.ContainsFunc(c.shown, func(l string) bool { return strings.TrimSpace(l) != "..." })
		if matches(c.shown, actual) && (showsText || status == 0) {
			return nil
		}
		if !c.retry || time.Now().After(deadline) {
			return fmt.Errorf("the command fails, or its output differs from the page\n%s@%s$ %s\nexpected:\n%s\nactual (exit status %d):\n%s",
				cmp.Or(step.User, "root"), step.Host, step.Text, strings.Join(c.shown, "\n"), status, output)
		}
		time.Sleep(followRetryInterval)
	}
}
