package notation

import (
	"fmt"
	"strings"
)

// Count returns how many names Expand would return, without making them. Errors are those of Expand.
func Count(list string) (int, error) {
	total := 0
	for rest := list; rest != ""; {
		item, tail, err := cutItem(list, rest)
		if err != nil {
			return 0, err
		}
		rest = tail
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		n, err := countItem(list, item)
		if err != nil {
			return 0, err
		}
		if total += n; total > MaxNames {
			return 0, &SyntaxError{List: list, Why: fmt.Sprintf("more than %d names", MaxNames)}
		}
	}
	return total, nil
}

// countItem counts the names of one item such as "a[1-2]b[3,5]".
func countItem(list, item string) (int, error) {
	names := 1
	for rest := item; rest != ""; {
		open := strings.IndexByte(rest, '[')
		if open < 0 {
			if rest != item {
				return 0, &SyntaxError{List: list, Why: "text after a bracket", Range: rest}
			}
			return 1, nil
		}
		end := strings.IndexByte(rest, ']')
		numbers := 0
		for part := range strings.SplitSeq(rest[open+1:end], ",") {
			first, last, _, err := parseRange(list, strings.TrimSpace(part))
			if err != nil {
				return 0, err
			}
			if numbers += int(last-first) + 1; names*numbers > MaxNames {
				return 0, &SyntaxError{List: list, Range: part, Why: fmt.Sprintf("more than %d names", MaxNames)}
			}
		}
		names, rest = names*numbers, rest[end+1:]
	}
	return names, nil
}
