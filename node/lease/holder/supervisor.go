package holder

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/run"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// This file is for the supervisors, which ask by themselves when neither an agent nor a lease keeper moves their deadline.

// witnessShare divides the fence window: a supervisor gives its agent one part to move the deadline, and uses the other to ask the
// peers itself. An agent polls every third of the window, and may wait for answers for another third.
const witnessShare = 2

// PlanWitness returns the command with which a supervisor asks the peers when no agent moves its deadline; nil if there is none.
// A step with a fence delay also needs it after the node's own deadline, from which on the agent asks no more.
func PlanWitness(program []string, agentDir string, fenceWindow, fenceDelay time.Duration) *supervisorv1.Witness {
	if len(program) == 0 || fenceWindow == 0 {
		return nil
	}
	share := cmp.Or(fenceDelay, fenceWindow) / witnessShare
	shareMS := uint32(share.Milliseconds())
	command := append(slices.Clone(program), "--dir", agentDir, "--for", strconv.Itoa(int(shareMS)*9/10)+"ms")
	if fenceDelay > 0 {
		command = append(command, "--fence-delay", fenceDelay.String())
	}
	return &supervisorv1.Witness{Command: command, BeforeMs: shareMS, TimeoutMs: shareMS}
}

// AskWitnesses obtains an extension for the supervisors of an agent's directory when neither an agent nor a lease keeper moves their
// deadline. It returns the new deadline on the boot-time clock.
func AskWitnesses(ctx context.Context, dir string, witnesses extension.Caller) (time.Duration, error) {
	return extension.AskForSupervisor(ctx, dir, witnessRecordIn(dir), witnesses, bootClock)
}

// AskWitnessesAfterDeadline is AskWitnesses for a step with a fence delay. It asks until ctx ends, and the caller adds the delay.
func AskWitnessesAfterDeadline(ctx context.Context, dir string, witnesses extension.Caller) (time.Duration, error) {
	return extension.AskAfterDeadline(ctx, dir, witnessRecordIn(dir), witnesses, bootClock)
}

func witnessRecordIn(dir string) func() (*nodev1.WitnessRecord, error) {
	return func() (*nodev1.WitnessRecord, error) {
		record := new(nodev1.WitnessRecord)
		return record, protofile.Read(filepath.Join(dir, peers.File), record)
	}
}

func bootClock() time.Duration { return time.Duration(run.BootNow()) }
