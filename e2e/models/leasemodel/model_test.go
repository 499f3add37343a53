package leasemodel

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
)

// These are the model's assertions as the verifier prints them.
const (
	cleanupIsSafe = "(deadline==0)"
	nodeSurvives  = "(deadline>0)"
)

// commandTimeout is many times what the largest search takes, which is under 10 s on an idle machine.
// CI gives it only the processor time that other tests leave.
const commandTimeout = 30 * time.Minute

func TestProtocolIsSafe(t *testing.T) {
	for _, scenario := range []string{"PARTITION", "LEADERS", "REBOOT", "REPLACE", "POOL", "UPGRADE", "OUTAGE", "MASS_OUTAGE", "DRIFT"} {
		t.Run(scenario, func(t *testing.T) {
			found := search(t, "-O1", "SCENARIO_"+scenario)
			if !found.isCompleteAndClean() {
				t.Fatalf("want a complete search without errors; the package documentation says how to read a counterexample:\n%s", found.output)
			}
			t.Logf("%s states", found.states)
		})
	}
}

func TestModelIsNotVacuous(t *testing.T) {
	for _, c := range []struct{ scenario, goal string }{
		{"PARTITION", "FENCES"},
		{"LEADERS", "FENCES"},
		{"REBOOT", "FENCES"},
		{"REPLACE", "FENCES"},
		{"POOL", "FENCES"},
		{"UPGRADE", "FENCES"},
		{"MASS_OUTAGE", "FENCES"},
		{"DRIFT", "FENCES"},
		{"OUTAGE", "SURVIVES"},
	} {
		t.Run(c.scenario+"/"+c.goal, func(t *testing.T) {
			found := search(t, "-O0", "SCENARIO_"+c.scenario, "GOAL_"+c.goal)
			if found.violated == "" || found.violated == cleanupIsSafe || found.violated == nodeSurvives {
				t.Fatalf("want a run that reaches the goal:\n%s", found.output)
			}
		})
	}
}

func TestPlantedFlawsAreFound(t *testing.T) {
	for _, c := range []struct{ scenario, flaw, violates string }{
		{"PARTITION", "ONE_ANSWER_TOO_FEW", cleanupIsSafe},
		{"PARTITION", "ASKS_BEFORE_DEADLINE", cleanupIsSafe},
		{"PARTITION", "JUDGES_AT_ANSWER", cleanupIsSafe},
		{"PARTITION", "LEASE_COUNTS_FROM_ANSWER", cleanupIsSafe},
		{"PARTITION", "EXTENSION_COUNTS_FROM_ANSWER", cleanupIsSafe},
		{"PARTITION", "ACCEPTS_LATE_EXTENSION", cleanupIsSafe},
		{"PARTITION", "RESTART_FORGETS", cleanupIsSafe},
		{"LEADERS", "DEPOSED_LEADER_GRANTS", cleanupIsSafe},
		{"LEADERS", "DEPOSED_LEADER_FENCES", cleanupIsSafe},
		{"LEADERS", "NEW_LEADER_DOES_NOT_WAIT", cleanupIsSafe},
		{"REBOOT", "REBOOTED_WITNESS_BELIEVED", cleanupIsSafe},
		{"REBOOT", "UNJOINED_WITNESS_AGREES", cleanupIsSafe},
		{"REBOOT", "SECOND_POWER_OFF_UNNOTICED", cleanupIsSafe},
		{"REBOOT", "RELEASE_COUNTS_AS_OFF", cleanupIsSafe},
		{"REPLACE", "DROPS_UNCONFIRMED_SET", cleanupIsSafe},
		{"REPLACE", "CONFIRMS_DURING_EXTENSION", cleanupIsSafe},
		{"REPLACE", "CONFIRMS_UNSAVED_LIST", cleanupIsSafe},
		{"UPGRADE", "NO_OUTAGE_LIMIT", cleanupIsSafe},
		{"UPGRADE", "LAST_POLL_FORGOTTEN", cleanupIsSafe},
		{"UPGRADE", "RELEASED_PEERS_NOT_COUNTED", cleanupIsSafe},
		{"UPGRADE", "ASKS_WHILE_NODE_POLLS", cleanupIsSafe},
		{"UPGRADE", "THRESHOLD_STAYS_ON_DISK", cleanupIsSafe},
		{"UPGRADE", "OLD_AGENT_ALWAYS_GETS_THRESHOLD", cleanupIsSafe},
		{"UPGRADE", "DOWNGRADE_NOT_WAITED_OUT", cleanupIsSafe},
		{"UPGRADE", "SAVED_LIST_OUTLIVES_DOWNGRADE", cleanupIsSafe},
		{"DRIFT", "NO_DRIFT_MARGIN", cleanupIsSafe},
		{"DRIFT", "EXTENSION_WITHOUT_MARGIN", cleanupIsSafe},
		{"OUTAGE", "NO_HEAD_START", nodeSurvives},
	} {
		t.Run(c.flaw, func(t *testing.T) {
			found := search(t, "-O0", "SCENARIO_"+c.scenario, "FLAW_"+c.flaw)
			if found.violated != c.violates {
				t.Fatalf("want a violation of %s:\n%s", c.violates, found.output)
			}
			t.Logf("found after %s states", found.states)
		})
	}
}

// result is what the verifier reports of one search. It stops at the first violated assertion.
type result struct {
	output, states, violated string
}

var (
	statesPattern   = regexp.MustCompile(`(\S+) states, stored`)
	violatedPattern = regexp.MustCompile(`assertion violated +(.+) \(at depth`)
	// The verifier exits with 0 and reports no errors also when it has reached a limit.
	limitPattern = regexp.MustCompile(`max search depth too small|Search not completed|out of memory|MEMLIM bound`)
)

func (r result) isCompleteAndClean() bool {
	return strings.Contains(r.output, "Full statespace search") && strings.Contains(r.output, "errors: 0\n") && !limitPattern.MatchString(r.output)
}

// search generates, compiles and runs the verifier. Optimizing it pays only for a search of all states.
func search(t *testing.T, optimization string, defines ...string) result {
	t.Helper()
	for _, program := range []string{"spin", "cc"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("the model needs spin and a C compiler: %v", err)
		}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	generate := []string{"-Pcc -E -x c"} // Spin's default preprocessor is gcc.
	for _, name := range defines {
		generate = append(generate, "-D"+name)
	}
	run(t, dir, "spin", append(generate, "-a", "lease.pml")...)
	// Every step uses shared variables, so partial order reduction would gain nothing. MEMLIM is in MiB.
	run(t, dir, "cc", optimization, "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=2000", "-o", "pan", "pan.c")
	output := run(t, dir, "./pan", "-n", "-m500000", "-w22")
	return result{output: output, states: firstGroup(statesPattern, output), violated: firstGroup(violatedPattern, output)}
}

func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, args...)
	command.Dir = dir
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
	return string(output)
}

func firstGroup(pattern *regexp.Regexp, text string) string {
	if match := pattern.FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return ""
}
