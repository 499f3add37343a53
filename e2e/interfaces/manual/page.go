package manual

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// block is a code block that the test acts on: a file to write or commands to run.
type block struct {
	number   int
	file     string
	contents string
	commands []command
	needs    []string
	notRun   string
}

// command is a command of a console block with the output that the page shows for it.
type command struct {
	number   int
	text     string
	shown    []string
	retry    bool
	user     string // of a prompt such as "alice@login1$ "
	host     string // of a prompt such as "c1# "
	lastLine int    // of the command's text; the output follows it
}

// dataLanguages mark blocks that hold no shell commands.
var dataLanguages = []string{"text", "json", "go", "python", "yaml", "ini", "mermaid"}

// parsePage returns the blocks of a guide. It refuses shell code that would be neither run nor marked as not run.
func parsePage(document string) ([]block, error) {
	prose, fences := splitMarkdown(document)
	for i, l := range prose {
		followsBlankLine := i > 0 && prose[i-1].text == ""
		isIndented := strings.HasPrefix(l.text, "    ") || strings.HasPrefix(l.text, "\t")
		if followsBlankLine && isIndented {
			return nil, fmt.Errorf("%d: indented code is not tested; use a console block", l.number)
		}
	}
	var blocks []block
	for _, f := range fences {
		hasPrompt := slices.ContainsFunc(f.body, isPrompt)
		if slices.Contains(dataLanguages, f.language) && len(f.comments) == 0 && !hasPrompt {
			continue
		}
		b, err := parseBlock(f)
		if err != nil {
			return nil, fmt.Errorf("%d: %w", f.number, err)
		}
		blocks = append(blocks, b)
	}
	return blocks, nil
}

// prompt matches "$ ", "HOST# " and "USER@HOST$ ".
var prompt = regexp.MustCompile(`^(?:\$|(?:([a-z]\w*)@)?([a-z][\w-]*)[$#]) `)

func isPrompt(l line) bool { return prompt.MatchString(l.text) }

func parseBlock(f fence) (block, error) {
	b := block{number: f.number}
	var retried []string
	for _, comment := range f.comments {
		key, value, _ := strings.Cut(comment, ":")
		value = strings.TrimSpace(value)
		if value == "" {
			return b, fmt.Errorf("the comment %q has no value", comment)
		}
		switch key {
		case "file":
			b.file = value
		case "retry":
			retried = append(retried, value)
		case "needs":
			b.needs = strings.Fields(value)
		case "not run":
			b.notRun = value
		default:
			return b, fmt.Errorf("unknown comment %q; use file, retry, needs or not run", comment)
		}
	}
	switch {
	case b.notRun != "":
		return b, nil
	case b.file != "":
		for _, l := range f.body {
			b.contents += l.text + "\n"
		}
		return b, nil
	case f.language != "console":
		return b, errors.New("this block is not tested; make it a console block, or mark it as file or not run")
	case len(f.body) == 0 || !isPrompt(f.body[0]):
		return b, errors.New(`a console block must start with "$ "`)
	}
	b.commands = parseCommands(f.body)
	return b, markRetried(b.commands, retried)
}

func parseCommands(body []line) []command {
	var commands []command
	continued := false
	for _, l := range body {
		last := len(commands) - 1
		switch {
		case continued:
			commands[last].text += "\n" + l.text
			commands[last].lastLine = l.number
		case isPrompt(l):
			parts := prompt.FindStringSubmatch(l.text)
			commands = append(commands, command{number: l.number, lastLine: l.number, user: parts[1], host: parts[2], text: l.text[len(parts[0]):]})
		default:
			commands[last].shown = append(commands[last].shown, l.text)
			continue
		}
		continued = strings.HasSuffix(l.text, `\`) || strings.HasSuffix(l.text, "|")
	}
	return commands
}

func markRetried(commands []command, prefixes []string) error {
	for _, prefix := range prefixes {
		found := false
		for i := range commands {
			if strings.HasPrefix(commands[i].text, prefix) {
				commands[i].retry = true
				found = true
			}
		}
		if !found {
			return fmt.Errorf("no command to retry starts with %q", prefix)
		}
	}
	return nil
}
