package recipients

// ChooseVictim returns the process of a task that most likely trains; nil if there is none. That is the one with the most
// memory, apart from launchers and data loaders.
func ChooseVictim(trees []*Process) (victim *Process) {
	for _, p := range trees {
		if p.isDataLoader() {
			continue
		}
		if !p.isUtility() {
			victim = larger(victim, p)
		}
		victim = larger(victim, ChooseVictim(p.children))
	}
	return victim
}

func larger(p, q *Process) *Process {
	if p == nil || q != nil && q.ResidentPages > p.ResidentPages {
		return q
	}
	return p
}
