package retention

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// picker is a job that writes down what each attempt finds in its directory. The test saves in its place.
type picker struct {
	*cluster.Cluster
	t       *testing.T
	id, out string
	attempt int
}

func startPicker(t *testing.T, c *cluster.Cluster, name string, options ...string) *picker {
	p := &picker{Cluster: c.For(t), t: t, out: filepath.Join(c.Dir, name)}
	script := fmt.Sprintf(`mkdir -p %[1]s; cd %[1]s; echo $(ls) $(readlink latest) "from $MUSTER_CHECKPOINT_STEP." > %[1]s.$MUSTER_ATTEMPT
exec sleep 600`, p.out)
	options = append(options, "--parsable", "--requeue", "--mem=10", "--checkpoint-dir="+p.out, "--wrap", script)
	p.id = strings.TrimSpace(p.Must(p.Dir, "sbatch", options...))
	t.Cleanup(func() { c.Run(c.Dir, "scancel", p.id) })
	p.finds("from .")
	return p
}

// finds waits for the next attempt, and checks what it sees.
func (p *picker) finds(want string) {
	p.t.Helper()
	p.attempt++
	var got []byte
	p.Eventually(cluster.Slack(time.Minute), fmt.Sprint("attempt ", p.attempt, " has started"), func() bool {
		got, _ = os.ReadFile(fmt.Sprint(p.out, ".", p.attempt))
		return len(got) > 0
	})
	if strings.TrimSpace(string(got)) != want {
		p.t.Fatalf("attempt %d finds %q, want %q\n%s", p.attempt, got, want, p.muster("checkpoint list"))
	}
}

// save writes checkpoints of Trainer with the present time.
func (p *picker) save(steps ...uint64) *disk {
	d := &disk{t: p.t, now: time.Now()}
	for _, step := range steps {
		staged := p.t.TempDir()
		d.trainer(staged, step, strings.Repeat("x", p.attempt))
		d.check(os.CopyFS(fmt.Sprint(p.out, "/checkpoint-", step), os.DirFS(staged)))
	}
	return d
}

func (p *picker) muster(command string, args ...string) string {
	p.t.Helper()
	return p.Must(p.Dir, "muster", append(append(strings.Fields(command), p.id), args...)...)
}

// listed returns where the list has the files of a step in a state.
func (p *picker) listed(row string) string {
	p.t.Helper()
	list := p.muster("checkpoint list")
	match := regexp.MustCompile(row + `.* -> (\S+)`).FindStringSubmatch(list)
	if match == nil || !exists(match[1]) {
		p.t.Fatalf("no row %q leads to files:\n%s", row, list)
	}
	return match[1]
}

func TestAProgramThatPicksItsCheckpointFindsTheChosenOne(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "2")
	t.Run("rollback and its undoing", func(t *testing.T) {
		p := startPicker(t, c, "rollback")
		p.save(10, 20, 30).check(os.Symlink("checkpoint-30", p.out+"/latest"))
		const all = "checkpoint-10 checkpoint-20 checkpoint-30 latest checkpoint-30 from 30."
		p.muster("restart", "--now")
		p.finds(all)
		for _, next := range []string{"--from-step=30", ""} {
			p.muster("restart", "--from-step=10")
			p.finds("checkpoint-10 latest checkpoint-10 from 10.")
			p.listed("30 +complete.*abandoned, set aside")
			if next != "" {
				p.muster("restart", next)
				p.finds(all)
			}
		}
		p.save(20)
		p.muster("restart", "--now")
		p.finds("checkpoint-10 checkpoint-20 latest checkpoint-10 from 20.") // A pointer to a sound save stays.
		p.Must(p.Dir, "scancel", p.id)
		p.WaitState(cluster.Slack(time.Minute), p.id, "CANCELLED")

		if outcome := p.Run(p.Dir, "muster", "checkpoint", "restore", p.id); !strings.Contains(outcome.Stderr, "checkpoint-20 exists") {
			t.Errorf("restoring over a later save: %+v", outcome)
		}
		if target, _ := os.Readlink(p.out + "/latest"); target != "checkpoint-30" || !exists(p.out+"/latest/optimizer.pt") {
			t.Errorf("after the restore, latest names %s among %s", target, matching(p.out, "*"))
		}
		earlier := p.listed("20 +replaced, set aside")
		p.muster("checkpoint prune", earlier)
		if list := p.muster("checkpoint list"); exists(earlier) || !exists(p.out+"/checkpoint-20") || strings.Contains(list, "set aside") {
			t.Errorf("after pruning the earlier save:\n%s", list)
		}
	})
	t.Run("the copy in place of last.ckpt does not cost its step", func(t *testing.T) {
		p := startPicker(t, c, "last")
		d := &disk{t: t}
		for i, name := range []string{"step=10.ckpt", "last.ckpt"} {
			d.check(os.WriteFile(p.out+"/"+name, d.torchArchive(uint64(10+10*i), "optimizer_states"), 0o644))
			time.Sleep(time.Second) // Manifests tell times apart by the second.
		}
		for _, next := range [][2]string{{"--now", "20"}, {"--from-step=10", "10"}, {"--now", "10"}, {"--from-step=20", "20"}} {
			p.muster("restart", next[0])
			p.finds("last.ckpt step=10.ckpt from " + next[1] + ".")
			if got := p.Must(p.Dir, "muster", "checkpoint", "verify", p.out+"/last.ckpt"); !strings.Contains(got, next[1]+"  complete") {
				t.Fatalf("after %s, last.ckpt is\n%s", next[0], got)
			}
		}
	})
	t.Run("switched off", func(t *testing.T) {
		p := startPicker(t, c, "off", "--checkpoint-aside=0")
		p.save(10, 20).check(os.Remove(p.out + "/checkpoint-20/trainer_state.json"))
		p.muster("restart", "--now")
		p.finds("checkpoint-10 checkpoint-20 from 10.")
	})
	t.Run("ten candidates are gone", func(t *testing.T) {
		p := startPicker(t, c, "gone")
		d := p.save(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)
		p.Must(p.Dir, "scontrol", "requeuehold", p.id)
		p.WaitState(cluster.Slack(time.Minute), p.id, "PENDING", "REQUEUE_HOLD")
		(&scenario{t: t, c: p.Cluster}).entered(p.id, 12)
		for step := 3; step <= 12; step++ {
			d.check(os.RemoveAll(fmt.Sprint(p.out, "/checkpoint-", step)))
		}
		p.Must(p.Dir, "scontrol", "release", p.id)
		p.finds("checkpoint-1 checkpoint-2 from 2.")
	})
	t.Run("the node dies during a save", func(t *testing.T) {
		p := startPicker(t, c, "dead", "--auto-resume")
		d := p.save(10, 20)
		d.check(os.Truncate(p.out+"/checkpoint-20/optimizer.pt", 100))
		d.check(os.Mkdir(p.out+"/checkpoint-30", 0o755))
		d.check(os.WriteFile(p.out+"/checkpoint-30/config.json", []byte("{}"), 0o644))
		(&disk{t: t, now: time.Now().Add(-time.Hour)}).safetensors(p.out + "/checkpoint-99/model.safetensors") // torn, but older than the job
		node := strings.TrimSpace(p.Must(p.Dir, "squeue", "-h", "-j", p.id, "-o", "%N"))
		p.KillTogether(node)
		p.finds("checkpoint-10 checkpoint-99 from 10.")
	})
}
