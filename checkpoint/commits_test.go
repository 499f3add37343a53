package checkpoint

import (
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnAbandonedCommitIsNotTakenForTornWhenAScanFindsItAgain(t *testing.T) {
	ledger := entriesOf("v1@1 v2@2")
	for _, c := range ledger {
		c.Format, c.Origin, c.ManifestHash = described, originCommitted, "committed"
	}
	scanned := proto.CloneOf(ledger[1])
	ledger[1].Abandoned = true
	for manifest, want := range map[string]bool{"committed": false, "saved again": true} {
		scanned.ManifestHash = manifest
		if got := LacksCommit(scanned, ledger, &apiv1.SaveLayout{Name: "v{step}"}); got != want {
			t.Errorf("%s: lacks its commit: %t", manifest, got)
		}
	}
}
