package server

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/rpc/internal/clientlevel"
)

func TestClientsStateTheHighestLevel(t *testing.T) {
	if stated := clientlevel.Parse(clientlevel.Own); stated != level.Max {
		t.Errorf("clients state level %d; set clientlevel.Own to %d", stated, level.Max)
	}
}
