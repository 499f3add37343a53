package sacct

import "github.com/muster-hpc/muster/cmd/internal/spool"

// sortKey orders jobs by id, and keeps an array's elements together, by index. The elements' own ids depend on when they started,
// and one record can stand for elements that are not adjacent. The lines of a job's attempts and steps keep their order.
func sortKey(key spool.Key, l *line) spool.Key {
	var firstIndex uint32
	if elements := l.Elements(); !elements.Empty() {
		firstIndex = elements.First()
	}
	return key.Number(int64(l.ArrayID())).Number(int64(firstIndex))
}
