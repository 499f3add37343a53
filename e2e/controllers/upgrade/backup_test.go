package upgrade

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

func TestABackupOfThePreviousReleaseIsRestored(t *testing.T) {
	site := hosts.OnLoopback(t)
	c1 := site.Host("c1")
	previous := release.Previous(t)
	c1.Bin = previous.Build(t)
	key := c1.Init("").RecoveryKey
	c1.Must("sacctmgr -i add account lab && scontrol create reservation ReservationName=r StartTime=now+2days Duration=60 Nodes=ALL Users=root")
	site.Eventually("a job has run", func() bool { return c1.Run("srun -t1 -J done true").Code == 0 })
	held := c1.Must("sbatch --parsable --hold --auto-resume -t1 -J held --wrap 'echo kept >out'")
	const records = "sacct -nXP -j 1,2 -o jobid,jobname,state; sacctmgr -nP show account; sinfo -hT"
	before := c1.Must(records)
	c1.Must("muster backup create lab.mbak")
	c1.Wipe()

	c1.Bin = site.Bin
	c1.Must("echo " + key + " >key && muster backup restore lab.mbak --key-file key --yes")

	if after := c1.Must(records); after != before {
		t.Errorf("before the backup:\n%s\nafter the restore:\n%s", before, after)
	}
	c1.Must(fmt.Sprintf("muster cluster level | grep '^level %d;'", previous.Level))
	site.Eventually("the upgrade is finalized", func() bool { return c1.Run("muster cluster upgrade finalize").Code == 0 })
	c1.Must("muster policy show " + held + " | grep 'Limits .*standstill=9m'")
	c1.Must("scontrol release " + held)
	site.Eventually("the held job has run", func() bool { return c1.Run("grep -x kept out").Code == 0 })
}
