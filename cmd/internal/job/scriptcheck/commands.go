package scriptcheck

import (
	"regexp"
	"strings"
)

// command is one pipeline of a shell script, without comments and line continuations.
type command struct {
	text string
	// isConditional is set inside if and case, and after a test with && or ||.
	isConditional bool
}

// token matches an escape, a quoted string, a comment, an operator, a word, or any other character.
const token = `(?s)\\.|'[^']*'|"(?:\\.|[^"\\])*"|#[^\n]*|&&|\|\||[^\s\\'";&|]+|.`

func splitCommands(script string) (commands []command) {
	var text strings.Builder
	depth, followsTest := 0, false
	for _, word := range regexp.MustCompile(token).FindAllString(script+"\n", -1) {
		switch {
		case word == "\n" || word == ";" || word == "&&" || word == "||":
			line := strings.TrimSpace(text.String())
			first, _, _ := strings.Cut(line, " ")
			switch first {
			case "if", "case":
				depth++
			case "fi", "esac":
				depth = max(0, depth-1)
			}
			if line != "" {
				commands = append(commands, command{line, depth > 0 || followsTest})
			}
			isTest := first == "[" || first == "[[" || first == "test"
			followsTest = word == "||" || word == "&&" && isTest
			text.Reset()
		case word[0] == '#' || word == "\\\n":
		case word[0] == '"' || word[0] == '\'':
			text.WriteString(strings.ReplaceAll(word, "\\\n", ""))
		default:
			text.WriteString(word)
		}
	}
	return commands
}
