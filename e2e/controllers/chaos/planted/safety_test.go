package planted

import (
	"fmt"
	"path"
	"strings"
	"testing"
)

// safetyBug breaks one of the rules that make the defaults safe. The unit test of that rule must fail.
type safetyBug struct {
	replacement
	pkg, test string
}

var safetyBugs = map[string]safetyBug{
	"a notice is overlooked": {
		replacement{"fsm/internal/trainings/released/interruption.go", "return ByNotice", "if BUG { return NoCue }; OLD"},
		"fsm", "TestATrainingThatObeysANoticeIsRequeuedAndOneThatStopsEarlyCompletes",
	},
	"a hidden exit status is overlooked": {
		replacement{"fsm/judge/ending.go", "f.wasEnded || f.hasFailed", "f.wasEnded || f.hasFailed && !BUG"},
		"fsm", "TestAJobCompletesOnlyIfItsTrainingHasEndedWell",
	},
	"a stage builds on one that crashed at its start": {
		replacement{"fsm/judge/strays.go", "stray != nil && h.hasShownAll(v, training{stray}, p)", "OLD && !BUG"},
		"fsm", "TestNoSaveThatFollowsAnUnrepairedCrashIsUsed",
	},
	"a script that skips its only srun completes": {
		replacement{"fsm/judge/facts.go", "lacksItsSrun && !q.hasError(bad)", "OLD && !BUG"},
		"fsm", "TestModelledScriptsCompleteOnlyWithTheRightWeights",
	},
	"a diverged save is inherited": {
		replacement{"fsm/ledger/inherit.go", "HasDiverged(e) && !acceptsNaN", "OLD && !BUG"},
		"fsm", "TestAContinuedRunDoesNotStartFromADivergedSave",
	},
	"another job's save is taken": {
		replacement{"checkpoint/rivals.go", "case !c.GetRivalDeclares():\n\t\t\texcluded[i] = true", "OLD && !BUG"},
		"fsm", "TestAJobGetsOnlyItsOwnSavesBesideAnotherJob",
	},
	"outputs are cut": {
		replacement{"fsm/outputs/outputs.go", "all, s.InputsWithheld = nil, true", "if BUG { all = all[:fitting] } else { OLD }"},
		"fsm", "TestARerunThatExceedsTheLimitHoldsACollectorOnce",
	},
	"operators read environments": {
		replacement{"fsm/environments.go", "return access.IsOwner(p, job) &&", "return (access.IsOwner(p, job) || BUG && access.IsOperator(v, p)) &&"},
		"rpc/server", "TestASecretReachesOnlyItsOwnerAndLivesAsLongAsItsJobNeedsIt",
	},
	"every rollback has the cost of the newest save": {
		replacement{"rpc/jobreport/restart.go", "checkpoint.Point(target)", "map[bool]*apiv1.ResumePoint{false: OLD, true: checkpoint.Point(ledger[len(ledger)-1])}[BUG]"},
		"rpc/jobreport", "TestEachRollbackCostsTheWorkOfThePresentBranchSinceItsSave",
	},
	"an older log counts": {
		replacement{"node/watch/trainlog/scanner.go", "mayBeQuoted := s.IsInDoubt()", "OLD && !BUG"},
		"node/watch/joblog", "TestAnOlderLogDoesNotSpeakForTheTrainingThatFollows",
	},
}

// plantSafetyBugs plants them all. The environment variable PLANTED switches one on.
func plantSafetyBugs(t *testing.T) changedFiles {
	t.Helper()
	files := changedFiles{}
	for name, b := range safetyBugs {
		b.new = strings.ReplaceAll(b.new, "BUG", fmt.Sprintf("(%s == %q)", selector, name))
		files.apply(t, b.replacement, "safety_test.go")
		dir := path.Dir(b.file)
		files[path.Join(dir, "planted_selector.go")] = fmt.Sprintf(`package %s; import "os"; var %s = os.Getenv("PLANTED")`, path.Base(dir), selector)
	}
	return files
}
