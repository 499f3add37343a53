package jobchange

import (
	"testing"

	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

func TestPartsOfARequestHaveStableDifferentIDs(t *testing.T) {
	id := client.NewRequestID()
	seen := map[string]bool{}
	for part := range 20 {
		p := partID(id, part)
		if err := intake.CheckRequestID(p); err != nil || seen[p] || p != partID(id, part) || p[:13] != id[:13] {
			t.Errorf("part %d: %q of %q: %v", part, p, id, err)
		}
		seen[p] = true
	}
	if partID(id, 0) != id {
		t.Error("the first part has another id")
	}
}
