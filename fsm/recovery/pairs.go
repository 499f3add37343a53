package recovery

import "slices"

// PlanPairTests is one step of the search for bad nodes with a test that needs two nodes. It takes the pairs that have
// passed and failed so far. It returns the pairs to test next, which have no node in common, and the culprits so far.
// The search is over when it returns no pair.
//
// Neighbours are tested first. A node that has passed with any partner is good. Every other node is then tested with a
// good one, and comes first in that pair. It is a culprit once it has failed with two partners, of which one is good.
// round varies the partners, so that a test without a result is repeated with another one.
func PlanPairTests[N comparable](nodes []N, passed, failed [][2]N, round int) (next [][2]N, culprits []N) {
	if len(passed) == 0 {
		return pairUnknownNodes(nodes, failed), nil
	}
	hasPassed, failedWith := map[N]bool{}, map[N][]N{}
	for _, p := range passed {
		hasPassed[p[0]], hasPassed[p[1]] = true, true
	}
	for _, p := range failed {
		failedWith[p[0]] = append(failedWith[p[0]], p[1])
		failedWith[p[1]] = append(failedWith[p[1]], p[0])
	}
	isGood := func(n N) bool { return hasPassed[n] }
	partners := slices.DeleteFunc(slices.Clone(nodes), func(n N) bool { return !isGood(n) })
	shift := max(0, round) % max(1, len(partners))
	partners = slices.Concat(partners[shift:], partners[:shift])
	// A node that has failed and then passed may fail now and then, so it is the last choice.
	slices.SortStableFunc(partners, func(a, b N) int { return len(failedWith[a]) - len(failedWith[b]) })

	for _, suspect := range slices.DeleteFunc(slices.Clone(nodes), isGood) {
		earlier := failedWith[suspect]
		if len(earlier) >= 2 && slices.ContainsFunc(earlier, isGood) {
			culprits = append(culprits, suspect)
			continue
		}
		if i := slices.IndexFunc(partners, func(n N) bool { return !slices.Contains(earlier, n) }); i >= 0 {
			next = append(next, [2]N{suspect, partners[i]})
			partners = slices.Delete(partners, i, i+1)
		}
	}
	return next, culprits
}

// pairUnknownNodes plans a round while no node is known to be good.
func pairUnknownNodes[N comparable](nodes []N, failed [][2]N) (next [][2]N) {
	switch {
	case len(failed) == 0:
		for ; len(nodes) >= 2; nodes = nodes[2:] {
			next = append(next, [2]N{nodes[0], nodes[1]})
		}
	case len(nodes) == 3 && len(failed) < 3: // One bad node spoils the only pair, so the two other pairs are tried.
		next = append(next, [2]N{nodes[len(failed)-1], nodes[2]})
	}
	return next
}
