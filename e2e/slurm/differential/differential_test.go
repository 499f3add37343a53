//go:build integration

package differential

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// concurrentScenarios run on each cluster. Most of them wait most of the time.
const concurrentScenarios = 12

// slurmRetries bounds how often Slurm repeats a scenario whose answers were unexpected.
const slurmRetries = 2

func TestMusterAnswersAsSlurmExceptForTheKnownDifferences(t *testing.T) {
	programs := findSlurm(t)
	if !cluster.OwnNetwork(t) {
		return
	}
	cluster.IP(t, "link set lo up")
	// Slurm resolves names with AI_ADDRCONFIG, which finds nothing on a host whose only address is 127.0.0.1.
	cluster.IP(t, "address add 127.0.0.2/8 dev lo")

	env := commonEnvironment()
	slurmEnv, stopSlurm := startSlurm(t, programs, env)
	known := readKnownDifferences(t, askRelease(t, programs, slurmEnv))
	scenarios := readScenarios(t)
	checkEntriesNameComparedLines(t, known, scenarios)
	selected := regexp.MustCompile(os.Getenv("MUSTER_TEST_SCENARIOS"))
	scenarios = slices.DeleteFunc(scenarios, func(s *scenario) bool { return !selected.MatchString(s.name) })

	musterEnv := startMuster(t, env)
	prelude := readFile(t, "testdata/prelude.sh")
	var slurm, muster []result
	var both sync.WaitGroup
	dir := makeShortDir(t)
	both.Go(func() { slurm = runScenarios(t, scenarios, prelude, slurmEnv, dir) })
	both.Go(func() { muster = runScenarios(t, scenarios, prelude, musterEnv, dir) })
	both.Wait()
	stopSlurm()

	// Slurm's answers have races of their own, so a new Slurm is asked again. Muster's first answers stand: its races are bugs.
	for range slurmRetries {
		var again []*scenario
		var indexes []int
		for i, s := range scenarios {
			if muster[i].err == nil && len(findProblems(s, slurm[i], muster[i], known)) > 0 {
				again, indexes = append(again, s), append(indexes, i)
			}
		}
		if len(again) == 0 {
			break
		}
		slurmEnv, stopSlurm = startSlurm(t, programs, env)
		for n, repeated := range runScenarios(t, again, prelude, slurmEnv, dir) {
			t.Logf("asked Slurm again for scenario %q", again[n].name)
			i := indexes[n]
			slurm[i] = replaceUnexpected(scenarios[i], slurm[i], repeated, muster[i], known)
		}
		stopSlurm()
	}

	compared, different := 0, 0
	for i, s := range scenarios {
		for _, problem := range findProblems(s, slurm[i], muster[i], known) {
			t.Error(problem)
		}
		for _, command := range s.compared {
			compared++
			if known[commandKey{s.name, command}] != "" {
				different++
			}
		}
	}
	t.Logf("%d of %d command lines have a known difference", different, compared)
}

// result is the outcome of one scenario on one cluster.
type result struct {
	answers []answer
	err     error
}

// replaceUnexpected takes from Slurm's repeated result only the answers that were unexpected. The others stand, because some
// answers differ on a Slurm that has no other jobs.
func replaceUnexpected(s *scenario, first, repeated, muster result, known map[commandKey]string) result {
	if first.err != nil {
		return repeated
	}
	if repeated.err != nil {
		return first
	}
	for i, command := range s.compared {
		if describeDifference(first.answers[i], muster.answers[i]) != known[commandKey{s.name, command}] {
			first.answers[i] = repeated.answers[i]
		}
	}
	return first
}

// findProblems describes each way in which the results of a scenario deviate from the known differences.
func findProblems(s *scenario, slurm, muster result, known map[commandKey]string) []string {
	if muster.err != nil {
		return []string{fmt.Sprintf("scenario %q on Muster: %v", s.name, muster.err)}
	}
	if slurm.err != nil {
		return []string{fmt.Sprintf("scenario %q on Slurm: %v", s.name, slurm.err)}
	}
	var problems []string
	for i, command := range s.compared {
		key := commandKey{s.name, command}
		switch difference := describeDifference(slurm.answers[i], muster.answers[i]); difference {
		case known[key]:
		case "":
			problems = append(problems, fmt.Sprintf("the answers now agree; remove this entry from %s:\n%s", knownFile, key))
		default:
			problems = append(problems,
				fmt.Sprintf("Slurm (-) and Muster (+) differ; fix Muster, or give the reason in %s:\n%s\n%s", knownFile, key, difference))
		}
	}
	return problems
}

func runScenarios(t *testing.T, scenarios []*scenario, prelude string, env []string, dir string) []result {
	results := make([]result, len(scenarios))
	var group errgroup.Group
	group.SetLimit(concurrentScenarios)
	for i, s := range scenarios {
		group.Go(func() error {
			results[i].answers, results[i].err = s.run(t.Context(), prelude, env, dir)
			return nil
		})
	}
	_ = group.Wait() // no function returns an error
	return results
}

func checkEntriesNameComparedLines(t *testing.T, known map[commandKey]string, scenarios []*scenario) {
	exists := map[commandKey]bool{}
	for _, s := range scenarios {
		for _, command := range s.compared {
			key := commandKey{s.name, command}
			if exists[key] {
				t.Errorf("%s is compared twice; tell the lines apart with a comment", key)
			}
			exists[key] = true
		}
	}
	for key := range known {
		if !exists[key] {
			t.Errorf("%s names a line that no scenario has: %s", knownFile, key)
		}
	}
}
