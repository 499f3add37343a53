package storage

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// training saves one checkpoint into the directory $1 the first time, says what it resumes from, and runs until the file $2 exists.
// Then it saves again, which fails if the directory is gone.
const training = `#!/bin/sh
if [ ! -e "$2.saved" ]; then
	mkdir -p "$1/step-10" && echo weights > "$1/step-10/weights" && muster checkpoint commit "$1/step-10" --step 10 || exit 9
	: > "$2.saved"
fi
echo "restart ${SLURM_RESTART_COUNT:-0} from step ${MUSTER_CHECKPOINT_STEP:-0}"
until [ -e "$2" ]; do sleep 0.2; done
rm "$2"
echo more > "$1/log"
`

// train submits the training with its checkpoints on the share, and waits until it has saved.
func (fs *share) train(options ...string) (job, log, trigger string) {
	dir := fs.t.TempDir()
	log, trigger = dir+"/log", dir+"/save"
	args := append([]string{"--parsable", "--requeue", "-o", log, "--checkpoint-dir", fs.point + "/run/ckpt"}, options...)
	job = fs.Must(dir, "sbatch", append(args, fs.Script("train", training), fs.point+"/run/ckpt", trigger)...)
	fs.waitForText(log, "restart 0 from step 0")
	return job, log, trigger
}

func TestMountOutagesAreTheNodesFault(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	whole := newSite(t)

	t.Run("CheckpointsSurviveAMountMissingEverywhere", func(t *testing.T) {
		fs := whole.part(t).newShare(nodes...)
		job, log, _ := fs.train()
		fs.unmount(nodes...)
		fs.Must("/", "scontrol", "requeue", job)
		fs.waitForOutage(job, fs.point+" is not mounted")
		fs.mount("n2")
		fs.waitForText(log, "restart 1 from step 10")
		fs.waitForNode("n2", fs.point, false)
	})

	t.Run("ATaskThatFailsWithItsMountIsRequeued", func(t *testing.T) {
		fs := whole.part(t).newShare(nodes...)
		job, log, trigger := fs.train()
		fs.unmount(fs.Must("/", "squeue", "-h", "-j", job, "-o", "%N"))
		must(t, os.WriteFile(trigger, nil, 0o644))
		fs.waitForText(log, "restart 1 from step 10")
	})

	t.Run("AFirstAttemptWaitsForAMountThatNoNodeEverHad", func(t *testing.T) {
		fs := whole.part(t).newShare()
		job := fs.Must(fs.point, "sbatch", "--parsable", "--requeue", "-o", "out", "--wrap", "pwd")
		fs.waitForOutage(job, fs.point+" is not mounted")
		fs.mount(nodes...)
		fs.waitForText(fs.disk+"/out", fs.point)
	})

	t.Run("EveryNodeOfAJobNeedsTheWorkingDirectory", func(t *testing.T) {
		fs := whole.part(t).newShare("n1")
		job := fs.Must(fs.point+"/run", "sbatch", "--parsable", "--requeue", "-N2", "--wrap", "srun sh -c 'pwd > $SLURMD_NODENAME'")
		fs.waitForNode("n2", fs.point+" is not mounted", true)
		fs.mount("n2")
		fs.WaitState(patience, job, "COMPLETED")
		fs.waitForText(fs.disk+"/run/n2", fs.point+"/run")
	})

	t.Run("AStepWithoutItsOutputDirectoryRequeuesTheJob", func(t *testing.T) {
		fs := whole.part(t).newShare(nodes...)
		fs.Must("/", "srun", "-N2", "true") // the nodes see the mount, which the job's own options do not name
		fs.unmount(nodes...)
		job := fs.Must("/", "sbatch", "--parsable", "--requeue", "-o", "/dev/null", "--wrap", "srun -o "+fs.point+"/run/out.%t echo done")
		fs.waitForOutage(job, fs.point+" is not mounted")
		fs.mount(nodes...)
		fs.WaitState(patience, job, "COMPLETED")
	})

	t.Run("DeletedCheckpointsAndTyposAreTheUsers", func(t *testing.T) {
		fs := whole.part(t).newShare(nodes...)
		typo := fs.Must("/", "sbatch", "--parsable", "--requeue", "-D", fs.point+"/rnu", "-o", "out", "--wrap", "true")
		fs.WaitState(patience, typo, "FAILED")
		fs.Must("/", "sbatch", "--requeue", "-o", fs.point+"/new/out", "--wrap", "echo created")
		fs.waitForText(fs.disk+"/new/out", "created")
		job, log, _ := fs.train()
		must(t, os.RemoveAll(fs.disk+"/run/ckpt"))
		fs.Must("/", "scontrol", "requeue", job)
		fs.waitForText(log, "restart 1 from step 0")
		if ledger := fs.Must("/", "muster", "checkpoint", "list", job); !strings.Contains(ledger, "it no longer exists") {
			t.Errorf("the ledger is\n%s", ledger)
		}
	})

	t.Run("FailingFileSystems", func(t *testing.T) {
		for _, errno := range []syscall.Errno{syscall.ESTALE, syscall.EIO, syscall.ENOTCONN} {
			fs := whole.part(t).newShare(nodes...)
			job, log, _ := fs.train()
			for _, node := range nodes {
				if device := fs.cover(node); errno == syscall.ENOTCONN {
					device.Close() // the daemon is gone
				} else {
					go failWith(device, errno)
				}
			}
			fs.Must("/", "scontrol", "requeue", job)
			fs.waitForOutage(job, fs.point+" fails: "+errno.Error())
			fs.unmount(nodes...)
			fs.waitForText(log, "restart 1 from step 10")
			fs.Must("/", "scancel", job)
		}
	})
}

func TestAHungMountIsTheNodesFault(t *testing.T) {
	if !cluster.Campaign() {
		t.Skip("waits for time limits; set MUSTER_CAMPAIGN=1")
	}
	if !cluster.OwnNetwork(t) {
		return
	}
	fs := newSite(t, "--prepare-timeout", "15s").newShare(nodes...)
	devices := []*os.File{fs.cover("n1"), fs.cover("n2")}
	job := fs.Must(fs.point+"/run", "sbatch", "--parsable", "--requeue", "-o", "out", "--wrap", "echo done")
	fs.waitForOutage(job, fs.point+" does not answer")
	fs.Must("/", "srun", "-N2", "true") // other work goes on
	for _, device := range devices {
		device.Close()
	}
	fs.unmount(nodes...)
	fs.waitForText(fs.disk+"/run/out", "done")
}

// e2e/deployment/guests does the same with a real NFS server.
func TestAStepOfARunningJobWaitsForAFileServer(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	fs := newSite(t, "--prepare-timeout", "6s").newShare(nodes...)
	dir := t.TempDir()
	script := fs.Script("steps", "#!/bin/sh -e\necho started\nuntil [ -e go ]; do sleep 0.2; done\n"+
		"srun --chdir="+fs.point+"/run true\necho \"done in attempt $MUSTER_ATTEMPT\"\n")
	fs.Must(dir, "sbatch", "--requeue", "-N2", "-o", "out", script)
	fs.waitForText(dir+"/out", "started")
	device := fs.cover("n2")
	must(t, os.WriteFile(dir+"/go", nil, 0o644))
	fs.waitForNode("n2", "does not answer", true)
	fs.Must("/", "srun", "-w", "n1", "sleep", "7") // beyond the prepare timeout
	fs.unmount("n2")
	device.Close()
	fs.waitForText(dir+"/out", "done in attempt 1")
}
