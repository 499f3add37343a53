package textfmt

import (
	"fmt"
	"strings"
)

// ShellQuote returns a word in single quotes, so that a POSIX shell reads it back unchanged.
func ShellQuote(word string) string {
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Truncate returns at most limit bytes of a text, without invalid UTF-8. A text that was cut ends with ellipsis, which counts
// towards the limit and must not exceed it.
func Truncate(text string, limit int, ellipsis string) string {
	if len(text) <= limit {
		return strings.ToValidUTF8(text, "")
	}
	return strings.ToValidUTF8(text[:limit-len(ellipsis)], "") + ellipsis
}

// Plural counts things whose plural ends in s: "1 node", "2000 nodes". Unlike go-humanize it writes no thousands separator,
// so that a user can copy the number into an option.
func Plural[N int | uint32 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
