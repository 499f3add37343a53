//go:build integration

package live

import (
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/recoverycases"
)

func (r release) testRecoveryCases(t *testing.T) {
	if got, err := r.tryAsAlice(t, recoverycases.Script, "cat >cases.sh && bash cases.sh"); err != nil || got != recoverycases.Want+"\n" {
		t.Errorf("%s\n%v", got, err)
	}
	r.waitUntilGone(t, "node")
}
