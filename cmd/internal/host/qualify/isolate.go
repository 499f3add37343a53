package qualify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
)

// pair is two nodes. In a second test, the suspect comes first.
type pair [2]string

// pairResult is the outcome of the site's command on a pair.
type pairResult struct {
	took time.Duration
	// failure is why the command failed; obstacle is why it did not run.
	failure, obstacle string
}

// isolation finds slow nodes: a node is blamed only if it is slow with two partners, of which the second is known to be good.
type isolation struct {
	// measure tests pairs that have no node in common, and returns their results in order.
	measure          func([]pair) []pairResult
	tolerancePercent uint32

	median time.Duration
	// good has the nodes of the first round's fast pairs.
	good []string
	// strikes describes the first bad test of each suspect.
	strikes  map[string]string
	findings doctor.Report
}

// isolate returns the findings about at least two nodes, in their order.
func (s *isolation) isolate(nodes []string) doctor.Report {
	s.strikes = map[string]string{}
	suspects := s.testNeighbours(nodes)
	for round := 0; len(suspects) > 0 && len(s.good) > 0; round++ {
		pairs := make([]pair, min(len(suspects), len(s.good)))
		for i := range pairs {
			pairs[i] = pair{suspects[i], s.good[(i+round)%len(s.good)]}
		}
		suspects = suspects[len(pairs):]
		for i, result := range s.measure(pairs) {
			if !s.judgeSuspect(pairs[i], result) {
				suspects = append(suspects, pairs[i][0])
			}
		}
	}
	for _, node := range suspects {
		message := "there is no good node to test it with; " + cmp.Or(s.strikes[node], "it had no partner")
		s.add(doctor.Finding{Status: doctor.Warning, Message: message, Remedy: "check the command, or test more nodes"}, node)
	}
	position := map[string]int{}
	for i, node := range nodes {
		position[node] = i
	}
	slices.SortFunc(s.findings, func(a, b doctor.Finding) int { return position[a.Hosts[0]] - position[b.Hosts[0]] })
	return s.findings
}

// testNeighbours is the first round. It returns the nodes of bad pairs, and the one without a partner.
func (s *isolation) testNeighbours(nodes []string) (suspects []string) {
	var pairs []pair
	for ; len(nodes) >= 2; nodes = nodes[2:] {
		pairs = append(pairs, pair{nodes[0], nodes[1]})
	}
	results := s.measure(pairs)
	var times []time.Duration
	for _, result := range results {
		if result.failure+result.obstacle == "" {
			times = append(times, result.took)
		}
	}
	if slices.Sort(times); len(times) > 0 {
		s.median = times[(len(times)-1)/2]
	}
	for i, result := range results {
		p := pairs[i]
		switch flaw := s.describeFlaw(result); {
		case result.obstacle != "":
			suspects = append(suspects, p[:]...)
		case flaw != "":
			suspects = append(suspects, p[:]...)
			s.strikes[p[0]], s.strikes[p[1]] = "with "+p[1]+" "+flaw, "with "+p[0]+" "+flaw
		default:
			s.good = append(s.good, p[:]...)
			s.add(s.passed(), p[:]...)
		}
	}
	return append(suspects, nodes...)
}

// judgeSuspect reports whether a test with a good partner has settled the matter.
func (s *isolation) judgeSuspect(p pair, result pairResult) bool {
	node, flaw := p[0], s.describeFlaw(result)
	switch {
	case result.obstacle != "":
		s.add(skip(result.obstacle, whenIdle), node)
	case flaw == "":
		s.add(s.passed(), node)
	case s.strikes[node] == "":
		s.strikes[node] = "with " + p[1] + " " + flaw
		return false
	default:
		s.add(fail(s.strikes[node]+", and with "+p[1]+" "+flaw, "drain and repair the node"), node)
	}
	return true
}

// describeFlaw returns "" for a good result.
func (s *isolation) describeFlaw(result pairResult) string {
	switch limit := s.median + s.median/100*time.Duration(s.tolerancePercent); {
	case result.failure != "":
		return "the command failed (" + result.failure + ")"
	case result.took > limit:
		return fmt.Sprintf("it took %.3g s instead of %.3g s", result.took.Seconds(), s.median.Seconds())
	}
	return ""
}

func (s *isolation) passed() doctor.Finding {
	return pass(fmt.Sprintf("within %d %% of the median pair's %.3g s", s.tolerancePercent, s.median.Seconds()))
}

func (s *isolation) add(f doctor.Finding, nodes ...string) {
	s.findings = append(s.findings, named("pair", f, slices.Clone(nodes)...))
}
