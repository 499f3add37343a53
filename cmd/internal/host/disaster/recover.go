package disaster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Recovery describes the rebuilding of a cluster from one stopped controller.
type Recovery struct {
	// Dir is the controller's data directory.
	Dir string
	// Applied is the last index that the controller had applied when it was stopped; 0 if unknown.
	Applied uint64
	// Peers are API addresses to ask, besides those in the state.
	Peers []string
	// JobIDsAbove is replica.Restoration.JobIDsAbove.
	JobIDsAbove uint32
	// Confirm is called after the report and before anything changes. An error stops the recovery.
	Confirm func() error
	// Progress gets the report.
	Progress io.Writer
}

// Recover makes the controller in a directory the only member of its cluster. It also returns NamesInUse. After an error the
// directory is unchanged. Errors: ErrAlone, and those of Confirm.
func Recover(ctx context.Context, r Recovery) (_ *Outcome, namesInUse []string, _ error) {
	survivor, err := readSurvivor(r.Dir)
	if err != nil {
		return nil, nil, err
	}
	identity, err := pki.Load(filepath.Join(r.Dir, "tls"))
	if err != nil {
		return nil, nil, err
	}
	prober := NewProber(identity)
	defer prober.Close()
	state := survivor.Machine.Publish()
	check := func() error {
		others := prober.FindControllers(ctx, state, r.Peers...)
		return errors.Join(CheckSurvivor(survivor, others), ctx.Err())
	}
	restoration := replica.Restoration{
		Dir: r.Dir, Member: describeSurvivor(survivor, identity.Name()), Source: "controller " + identity.Name(), JobIDsAbove: r.JobIDsAbove,
	}
	if err := check(); err != nil {
		return nil, nil, err
	}
	if err := replica.CheckRestorable(state, restoration); err != nil {
		return nil, nil, err
	}
	WriteLoss(r.Progress, state, restoration)
	WriteUncommitted(r.Progress, survivor, r.Applied)
	asked := time.Now()
	if err := r.Confirm(); err != nil {
		return nil, nil, err
	}
	if time.Since(asked) > probeTimeout { // controllers may have come back while the operator thought
		if err := check(); err != nil {
			return nil, nil, err
		}
	}
	restored, err := replica.Restore(survivor.Machine, restoration)
	if err != nil {
		return nil, nil, err
	}
	return OutcomeOf(restored), NamesInUse(state, identity.Name()), nil
}

func readSurvivor(dir string) (*replica.Survivor, error) {
	survivor, err := replica.ReadSurvivor(dir)
	isUnusable := errors.Is(err, replica.ErrNoState) || errors.Is(err, replica.ErrDamaged) || errors.Is(err, replica.ErrQuarantined)
	if isUnusable {
		return nil, fmt.Errorf("the cluster cannot be recovered from this controller: %w. Use another controller, or `muster backup restore`", err)
	}
	return survivor, err
}

func describeSurvivor(survivor *replica.Survivor, name string) *apiv1.Member {
	member := survivor.Member()
	member.Name, member.Version = name, version.Version
	return member
}
