package recovery

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// releasedWording gives the messages of holds the words that the digest was made of.
var releasedWording = strings.NewReplacer(
	"held: it restarted", "held: it began again",
	"the limit of its recovery policy", "which is the most that its recovery policy allows",
	"release it to restart it", "release it to let it begin again",
)

// The replay of an old log must decide as its release did, so the digest never changes.
func TestDecideAnswersAsItDidWhenItWasReleased(t *testing.T) {
	const want = "acf359931fa81b02dfc79600"
	classes := []apiv1.FailureClass{hardware, preemption, userCode, memory, timeLimit, hang, controlPlane}
	const ruleVariants, switches = 6 * 2, 7
	digest := sha256.New()
	for combination := range len(classes) * ruleVariants * ruleVariants << switches {
		choose := func(n int) (choice uint32) {
			choice, combination = uint32(combination%n), combination/n
			return choice
		}
		class := classes[choose(len(classes))]
		rules := func() []*apiv1.RecoveryRule {
			return []*apiv1.RecoveryRule{{Failure: class, Action: apiv1.RecoveryAction(choose(6)), Tries: choose(2)}}
		}
		decision := Decide(Case{
			Failure: class, Started: choose(2) == 1, RanS: 600 * int64(choose(2)), IsInferred: choose(2) == 1,
			Spec:     &apiv1.JobSpec{Requeue: choose(2) == 1, Recovery: &apiv1.RecoveryPolicy{Rules: rules()}},
			Settings: &apiv1.Settings{StalledTries: 1, ProgressAfterS: 600, Recovery: rules()},
			Status: &apiv1.JobStatus{
				StalledRestarts: choose(2), Replacements: choose(2),
				RestartsByClass: []*apiv1.ClassCount{{Failure: class, Count: choose(2)}},
			},
		})
		decision.Held = releasedWording.Replace(decision.Held)
		fmt.Fprintln(digest, decision)
	}
	if got := fmt.Sprintf("%.12x", digest.Sum(nil)); got != want {
		t.Errorf("the digest of the decisions is %s, not %s", got, want)
	}
}
