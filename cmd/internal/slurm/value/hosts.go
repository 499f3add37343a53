package value

import (
	"regexp"
	"strings"

	"github.com/muster-hpc/muster/proto/notation"
)

// Hosts is notation.Expand for a list that a user typed, in which text may follow an item's last bracket: "n[1-2]-ib".
// The state machine decides by notation.Expand, which therefore has to go on refusing that.
func Hosts(list string) ([]string, error) {
	names, err := notation.Expand(list)
	if err == nil {
		return names, nil
	}
	suffix := regexp.MustCompile(`\]([^\[\],]+)(,|$)`)
	if _, err := notation.Count(suffix.ReplaceAllString(list, "]$2")); err != nil {
		return nil, err
	}
	for _, item := range regexp.MustCompile(`(\[.*?\]|[^,])+`).FindAllString(list, -1) {
		item = strings.TrimSpace(item)
		stem := suffix.ReplaceAllString(item, "]")
		stems, err := notation.Expand(stem)
		if err != nil {
			return nil, err
		}
		for _, name := range stems {
			names = append(names, name+item[len(stem):])
		}
	}
	return names, nil
}
