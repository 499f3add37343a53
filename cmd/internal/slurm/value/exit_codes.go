package value

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// ParseExitCodes reads an exit code of a failure, or a range such as "90-93".
func ParseExitCodes(text string) (first, last uint32, err error) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	low, lowErr := strconv.ParseUint(from, 10, 8)
	high, highErr := strconv.ParseUint(to, 10, 8)
	if lowErr != nil || highErr != nil || low == 0 || low > high {
		return 0, 0, fmt.Errorf("%q is not an exit code from 1 to 255, nor a range such as 90-93", text)
	}
	return uint32(low), uint32(high), nil
}

// FoldExitCodes writes exit codes as slurm.conf does, such as "1-9,18".
func FoldExitCodes(codes []uint32) string {
	var parts []string
	for codes = slices.Sorted(slices.Values(codes)); len(codes) > 0; {
		n := 1
		for n < len(codes) && codes[n] == codes[n-1]+1 {
			n++
		}
		part := fmt.Sprint(codes[0])
		if n > 1 {
			part += fmt.Sprint("-", codes[n-1])
		}
		parts, codes = append(parts, part), codes[n:]
	}
	return strings.Join(parts, ",")
}
