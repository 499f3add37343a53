package sacct

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
)

// sortRows orders jobs by id, and keeps an array's records together, by index. The elements' own ids depend on when they started.
func sortRows(rows []*record.Row) {
	firstIndex := make(map[*record.Row]uint32)
	for _, row := range rows {
		if elements := row.Elements(); !elements.Empty() {
			firstIndex[row] = elements.First()
		}
	}
	slices.SortFunc(rows, func(a, b *record.Row) int {
		if a.ArrayID() != b.ArrayID() {
			return cmp.Compare(a.ArrayID(), b.ArrayID())
		}
		return cmp.Compare(firstIndex[a], firstIndex[b])
	})
}
