package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// backup takes a backup, and loads it as a restore would.
type backup struct{ file string }

func drawBackup(random *rand.Rand) Fault {
	return backup{fmt.Sprintf("backup-%08x.mbak", random.Uint32())}
}

func (f backup) Describe() Description {
	return Description{Hosts: []string{testbed.Admin}, Detail: f.file}
}

func (f backup) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	admin := bed.Host(testbed.Admin)
	if _, err := admin.Insist(ctx, "muster backup create "+f.file); err != nil {
		return err
	}
	_, err := admin.Run(ctx, fmt.Sprintf("MUSTER_RECOVERY_KEY=%s muster backup verify %s", bed.RecoveryKey, f.file))
	return err
}
