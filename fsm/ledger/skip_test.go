package ledger

import "testing"

func TestTheMarkOfASkippedCheckpointIsFrozen(t *testing.T) {
	if keptFailing != "the job kept failing when it resumed from it" {
		t.Error("stored ledgers have the old text, and UnskipForNewCode decides by it; reword it where it is shown")
	}
}
