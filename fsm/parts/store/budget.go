package store

// Nothing else is applied while an entry is, and every lease waits for an entry. So work that a user can multiply is counted, and what
// exceeds the entry's budget is left to later entries. The count depends only on the log, so all controllers stop at the same place.
// Its unit is one condition of a dependency or one node of a job, which take up to 3 µs.
const (
	// entryBudget keeps an entry below about 30 ms.
	entryBudget = 10_000
	// RecordCost is the work of storing a changed job.
	RecordCost = 8
	// RecordsPerEntry is how many jobs the budget covers.
	RecordsPerEntry = entryBudget / RecordCost
)

// Budget counts the work of the entry that is being applied.
type Budget struct{ spent int }

// Spend counts work.
func (b *Budget) Spend(units int) { b.spent += units }

// IsSpent reports whether further work should be left to a later entry.
func (b *Budget) IsSpent() bool { return b.spent >= entryBudget }
