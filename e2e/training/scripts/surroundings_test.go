//go:build integration

package scripts

import (
	"fmt"
	"slices"
	"strings"
)

// This file chooses what surrounds a script: its use of Muster's protocol, its fault, and other jobs.

// fault is what happens to one training at one step. The zero value is an undisturbed run.
type fault struct {
	kind, training string
	step           int
}

// String returns the value of $FAULT.
func (f fault) String() string { return fmt.Sprint(f.kind, " ", f.training, " ", f.step) }

// continuesItself reports whether the script gets past an early end of its program.
func (s *script) continuesItself() bool { return len(s.afterLaunch) > 0 }

func (s *script) isChain() bool { return s.hasAny("chain", "chain in advance") }

func (s *script) isDeclaredSweep() bool { return s.has("sweep") && !s.has("undeclared") }

// isSimple reports whether there is one training, which only Muster starts again. Muster names one save for each attempt.
func (s *script) isSimple() bool {
	return !s.hasAny("stages", "sweep", "overlap") && !s.continuesItself()
}

func (s *script) chooseProtocol() {
	if !s.isSimple() || s.has("uploader") {
		return
	}
	kinds := []string{"", "loads the named save", "local checkpoints", "ignores its saves"}
	if s.has("the trainer restarts alone") { // sbatch refuses local checkpoints then.
		kinds[2] = ""
	}
	switch s.pick(kinds...) {
	case "loads the named save":
		s.flags = append(s.flags, "--load-named")
	case "local checkpoints":
		s.flags = append(s.flags, "--local")
		s.sharedOptions = append(s.sharedOptions, "--local-dir=10M")
	case "ignores its saves":
		s.flags = append(s.flags, "--ignore-saves")
	}
}

func (s *script) chooseFault() {
	kinds := []string{"crash", "crash", "sigkill", "sigkill", "sigkill", "torn-save", "nan", "nan", "requeue", "kill", "kill-in-save", "resubmit"}
	if s.has("roles") {
		kinds = append(kinds, "server-crash", "server-crash", "server-crash", "server-crash")
	} else {
		kinds = append(kinds, "drain")
	}
	if s.hasAny("stages", "sweep") && (!s.continuesItself() || s.has("retry")) {
		kinds = append(kinds, "lasting-crash", "lasting-crash")
	}
	// Without a stated total it is a crash like any other, and the saves of later stages may be set aside.
	if s.statesTotal() || s.isSimple() {
		kinds = append(kinds, "crash-at-exit", "crash-at-exit")
	}
	keepsAllSaves := !s.hasAny("overwritten", "uploader", "own retention", "declared retention")
	if s.isSimple() && keepsAllSaves && !s.hasAny("no directory", "ignores its saves") {
		if !s.has("two counters") {
			kinds = append(kinds, "roll-back", "roll-back", "roll-back")
		}
		kinds = append(kinds, "inherited-nan", "inherited-nan", "inherited-nan")
	}
	// It is clear which saves precede a fault between them.
	s.fault = fault{kind: s.oneOf(kinds...), training: s.oneOf(s.soundTrainings...), step: 10*s.random.IntN(4) + 3 + s.random.IntN(6)}
	switch s.fault.kind {
	case "torn-save", "kill-in-save":
		s.fault.step += 10 - s.fault.step%10
	case "crash-at-exit":
		s.fault.step = 40
		if s.has("stops early") { // A restart that trains no further looks like one that a marker has cut short.
			s.declare(failuresOnlyWarn)
		}
	case "nan":
		if s.has("sweep") && s.has("no srun") && s.has("no directory") { // Muster can neither move its saves nor kill it alone.
			s.declare(nansOnlyWarn)
		}
	case "roll-back", "inherited-nan":
		s.fault.step = 20 + s.fault.step%10
	case "drain":
		s.flags = append(s.flags, "--obey-notice")
		s.afterNotice = `if [ -e "$MUSTER_NOTICE_FILE" ]; then exit 0; fi`
	}
	if s.isResubmitted() && !s.has("no directory") {
		s.sometimes(2, "from-job")
	}
}

func (s *script) isResubmitted() bool {
	return slices.Contains([]string{"resubmit", "inherited-nan"}, s.fault.kind)
}

func (s *script) chooseCompany() {
	if kind := s.pick("", "", "", "", "", "", "", "", "neighbour", "diverging neighbour"); kind != "" {
		// Its saves have higher numbers than the script's, and the last is half written for a while.
		s.neighbour = fmt.Sprintf("srun train %s --name neighbour --record %s --samples-per-step 4096 --linger 8s --log '%s'",
			s.layoutFlag(), neighbourRecord, s.logFormat)
		if kind == "diverging neighbour" {
			s.neighbour += " --diverging neighbour"
		}
	}
	s.sometimes(10, "evaluations")
	s.sometimes(10, "observed")
	if !s.isChain() && !s.isResubmitted() {
		s.sometimes(3, "successors")
		s.sometimes(12, "quality gate")
	}
}

func (s *script) layoutFlag() string {
	return "--layout " + s.flags[slices.Index(s.flags, "--layout")+1]
}

// gate returns the script's last line.
func (s *script) gate() string {
	if s.has("quality gate") {
		return "echo 'the score 0.61 is below the threshold'; exit 1\n"
	}
	return ""
}

// evaluation returns the script of --evaluate.
func (s *script) evaluation(name string) string {
	return fmt.Sprintf("#!/bin/bash\n#SBATCH --job-name=%s --output=evaluation-%%j --mem=100M\ntrain %s --evaluate\n",
		name, strings.Join(s.flags, " "))
}
