package wording

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// sampleArguments returns a distinct value for each verb of a format.
func sampleArguments(format string) []any {
	var arguments []any
	for i, v := range verb.FindAllString(format, -1) {
		if v == "%d" {
			arguments = append(arguments, 10+i)
		} else {
			arguments = append(arguments, fmt.Sprintf("name $1 %%s\n%d", i))
		}
	}
	return arguments
}

func TestEveryRowTranslatesItsMessageAndKeepsTheArguments(t *testing.T) {
	for _, row := range table {
		if !slices.Equal(verb.FindAllString(row.frozen, -1), verb.FindAllString(row.standard, -1)) {
			t.Errorf("%q and %q have different verbs", row.frozen, row.standard)
			continue
		}
		arguments := sampleArguments(row.frozen)
		want := fmt.Sprintf(row.standard, arguments...)
		if got := Standard(fmt.Sprintf(row.frozen, arguments...)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyWholeMessagesAreTranslated(t *testing.T) {
	for _, message := range []string{"", "node n1 is drained: job 3 is no array", "job three is no array"} {
		if got := Standard(message); got != message {
			t.Errorf("%q became %q", message, got)
		}
	}
}

// A row with a typing error would never match. Some messages are joined from several literals, so a long prefix is enough.
func TestEveryRowStartsWithAFrozenLiteral(t *testing.T) {
	const longPrefix = 50
	content, err := os.ReadFile("../../testdata/frozen_texts.txt")
	if err != nil {
		t.Fatal(err)
	}
	var literals []string
	for line := range strings.Lines(string(content)) {
		if fields := strings.SplitN(strings.TrimSpace(line), " ", 3); len(fields) == 3 {
			if literal, err := strconv.Unquote(fields[2]); err == nil {
				literals = append(literals, literal)
			}
		}
	}
	for _, row := range table {
		isFrozen := slices.ContainsFunc(literals, func(literal string) bool {
			return literal == row.frozen || (len(literal) >= longPrefix && strings.HasPrefix(row.frozen, literal))
		})
		if !isFrozen {
			t.Errorf("%q is not a frozen text", row.frozen)
		}
	}
}
