package launch

import (
	"io"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestNoAgentCountsAsSilentWhileAnotherSaysSomething(t *testing.T) {
	reader := func(name string) *nodeReader {
		return &nodeReader{share: &apiv1.NodeShare{Node: name}, cancel: func() {}}
	}
	busy, quiet := reader("n1"), reader("n2")
	a := &attachment{nodes: map[string]*nodeReader{"n1": busy, "n2": quiet}, step: &apiv1.Step{},
		printer: newPrinter(Options{Stdout: io.Discard, Stderr: io.Discard}, 2)}
	const looks = int(drainAfterEnd / drainLook)
	for range 3 * looks {
		busy.contact.came()
		busy.contact.waits()
		a.settle(t.Context())
	}
	if quiet.done {
		t.Fatal("an agent was given up while output of another came")
	}
	for i := range looks {
		if quiet.done {
			t.Fatalf("given up after %d looks at which nothing came, not %d", i, looks)
		}
		a.settle(t.Context())
	}
	if !quiet.done || !busy.done && busy.silent == 0 {
		t.Error("a silent agent is waited for without end")
	}
	leaving := make(chan struct{})
	close(leaving)
	a.options.Leaving, a.nodes = leaving, map[string]*nodeReader{"n3": reader("n3")}
	for range int(drainLeaving/drainLook) + 1 { // at the first look fewer agents have said something
		a.settle(t.Context())
	}
	if !a.nodes["n3"].done {
		t.Error("a reader that was told to end waits for a silent agent as long as any other")
	}
}

// The step's record may be here before the last node has told its exits.
func TestWhatANodeSaidOfAMissingProgramIsNotRepeated(t *testing.T) {
	const missing = "execve(): /no/such: No such file or directory"
	for sentence, told := range map[string]bool{missing: false, "cancelled by root": true} {
		var out strings.Builder
		a := &attachment{
			printer: newPrinter(Options{Stdout: &out, Stderr: &out}, 1), step: &apiv1.Step{State: apiv1.StepState_STEP_STATE_FAILED, EndSentence: sentence},
			nodes: map[string]*nodeReader{"n1": {exits: []*apiv1.TaskExit{{Count: 1, Code: 2, LaunchError: missing}}}},
		}
		if a.explain(t.Context()); strings.Contains(out.String(), sentence) != told {
			t.Errorf("%s: %q", sentence, out.String())
		}
	}
}
