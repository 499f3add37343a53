package checkpoint

import "sync"

// memoSize holds the names in several full ledgers. A node's reports after an outage come together, and concern few jobs.
const memoSize = 2048

// memoize returns a function that remembers the results of a pure one, and is safe for concurrent use. Callers must not change a result.
//
// Apply reads every path of a job's ledger for each checkpoint that it enters, and nearly all of that time is spent in regular expressions.
func memoize[K comparable, V any](compute func(K) V) func(K) V {
	var mu sync.Mutex
	results := map[K]V{}
	return func(key K) V {
		mu.Lock()
		result, isKnown := results[key]
		mu.Unlock()
		if isKnown {
			return result
		}
		result = compute(key)
		mu.Lock()
		defer mu.Unlock()
		if len(results) >= memoSize {
			clear(results)
		}
		results[key] = result
		return result
	}
}
