package storage

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// saving saves 2 MB into the directory $1 at its first start, and again when the file $2 exists. It removes a save that fails.
const saving = `#!/bin/sh
dir=$1
save() {
	mkdir -p "$dir/step-$1" && head -c 2000000 /dev/zero > "$dir/step-$1/weights" || { rm -r "$dir/step-$1"; exit 1; }
	muster checkpoint commit "$dir/step-$1" --step $1
}
[ -n "$MUSTER_CHECKPOINT_STEP" ] || save 10
echo "restart ${SLURM_RESTART_COUNT:-0} from step ${MUSTER_CHECKPOINT_STEP:-0}"
until [ -e "$2" ]; do sleep 0.2; done
save 20
`

// disk is a small file system that all nodes see.
type disk struct {
	*site
	point string
}

func newDisk(t *testing.T, c *cluster.Cluster) disk {
	d := disk{site: (&site{Cluster: c}).part(t), point: t.TempDir()}
	must(t, syscall.Mount("small", d.point, "tmpfs", 0, "size=8m,nr_inodes=64"))
	t.Cleanup(func() { must(t, syscall.Unmount(d.point, syscall.MNT_DETACH)) })
	return d
}

// fill runs a command in a directory on the disk, which free removes.
func (d disk) fill(command string) {
	d.run(exec.Command("sh", "-c", `mkdir "$0" && cd "$0" || exit; `+command+"; true", d.point+"/fill"))
}

func (d disk) free() { must(d.t, os.RemoveAll(d.point+"/fill")) }

func TestFullStorageIsWaitedOut(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	cluster.IP(t, "link set lo up")
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	const allBytes, allInodes = "cat /dev/zero > bytes", "touch $(seq 64)"

	for name, test := range map[string]struct {
		fill, redirect, reason string
		isDeclared             bool
	}{
		"ASilentFailureOnAFullDisk":    {allBytes, " 2>/dev/null", " is full", true},
		"SpaceForAProbeButNotForASave": {"head -c 5000000 /dev/zero > bytes", "", " is full: it has less than the 3 MiB", false},
	} {
		t.Run(name, func(t *testing.T) {
			d, dir := newDisk(t, c), t.TempDir()
			script := d.Script("saving", saving) + " " + d.point + "/secret trigger" + test.redirect
			args := []string{"--parsable", "--auto-resume", "-o", "log", "--wrap", script}
			if test.isDeclared {
				args = append(args, "--checkpoint-dir", d.point+"/secret")
			}
			job := d.Must(dir, "sbatch", args...)
			d.waitForText(dir+"/log", "restart 0 from step 0")
			d.fill(test.fill)
			must(t, os.WriteFile(dir+"/trigger", nil, 0o644))
			d.waitForOutage(job, d.point+test.reason)
			for _, command := range [][]string{{"failures"}, {"postmortem", job}} {
				out := d.Must("/", "muster", command...)
				if !strings.Contains(out, d.point+" is full") || strings.Contains(out, "Faulty node") || strings.Contains(out, "user-code") {
					t.Errorf("muster %s:\n%s", command[0], out)
				}
			}
			if out := d.Must("/", "scontrol", "show", "node"); strings.Contains(out, "secret") {
				t.Errorf("the nodes name the checkpoints:\n%s", out)
			}
			d.free()
			d.WaitState(patience, job, "COMPLETED")
			d.waitForText(dir+"/log", "restart 1 from step 10")
		})
	}

	t.Run("NoInodeForTheOutputFile", func(t *testing.T) {
		d := newDisk(t, c)
		d.fill(allInodes)
		d.WaitState(patience, d.Must(d.point, "sbatch", "--parsable", "--wrap", "true"), "FAILED")
		job := d.Must(d.point, "sbatch", "--parsable", "--auto-resume", "--wrap", "true")
		d.waitForOutage(job, "it has no free inodes")
		d.free()
		d.WaitState(patience, job, "COMPLETED")
	})

	t.Run("AReaderAndACleanerDoNotWait", func(t *testing.T) {
		d := newDisk(t, c)
		d.fill(allBytes)
		reader := d.Must(d.point, "sbatch", "--parsable", "--requeue", "-i", "fill/bytes", "-o", t.TempDir()+"/log", "--wrap", "wc -c; exit 3")
		d.WaitState(patience, reader, "FAILED")
		cleaner := d.Must(d.point, "sbatch", "--parsable", "--auto-resume", "--checkpoint-dir", d.point, "--wrap", "rm -r fill")
		d.WaitState(patience, cleaner, "COMPLETED")
	})
}
