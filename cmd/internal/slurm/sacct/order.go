package sacct

import (
	"cmp"
	"slices"
)

// sortLines orders jobs by id, and keeps an array's elements together, by index. The elements' own ids depend on when they started,
// and one record can stand for elements that are not adjacent. The lines of a job's attempts and steps keep their order.
func sortLines(lines []*line) {
	firstIndex := make(map[*line]uint32)
	for _, l := range lines {
		if elements := l.Elements(); !elements.Empty() {
			firstIndex[l] = elements.First()
		}
	}
	slices.SortStableFunc(lines, func(a, b *line) int {
		return cmp.Or(cmp.Compare(a.ArrayID(), b.ArrayID()), cmp.Compare(firstIndex[a], firstIndex[b]))
	})
}
