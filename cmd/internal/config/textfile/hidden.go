package textfile

import (
	"fmt"
	"strings"
	"unicode"
)

// DescribeHidden names the last character in lines first to last that looks like a space or like nothing, as text that is pasted from a
// web page has them. The result is the end of an error message; it is empty if only comments have such characters.
func DescribeHidden(text string, first, last int) (hint string) {
	number := 0
	for line := range strings.Lines(text) {
		if number++; number < first || number > last {
			continue
		}
		code, _, _ := strings.Cut(line, "#")
		for _, c := range code {
			switch {
			case c == '\u00a0' || c == '\u202f':
				hint = fmt.Sprintf("; line %d has a no-break space (%U): replace it with a plain space", number, c)
			case c > unicode.MaxASCII && unicode.In(c, unicode.Zs, unicode.Cf):
				hint = fmt.Sprintf("; line %d has the invisible character %U: retype the line", number, c)
			}
		}
	}
	return hint
}
