//go:build integration

package guests

import (
	"fmt"
	"strconv"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// trainer saves every 4 s, and would run for an hour.
const trainer = "/srv/current/train --hidden 8 --batch 8 --pace 500ms --save-every 8 --keep 1000 --log-every 1 --steps 7200"

// training is a run of examples/train on two nodes.
type training struct {
	job
	// dir has the checkpoints. It is relative to /home on the nodes, and to /export on the server.
	dir string
}

// startTraining starts on n1 and n2, and leaves head free to replace one.
func (l lab) startTraining() training {
	l.awaitIdle()
	dir := l.login.run("cd /home; mktemp -d vision/training.XXXX")
	l.head.run("scontrol update NodeName=head State=DRAIN Reason=spare")
	t := training{l.submit(fmt.Sprintf("-N2 --requeue --checkpoint-dir=/home/%s --wrap 'srun %s --dir /home/%[1]s'", dir, trainer)), dir}
	l.head.await("test -e /export/" + dir + "/step-00000016.safetensors")
	l.head.run("muster nodes resume head")
	return t
}

func (t training) newestStep() int {
	step, err := strconv.Atoi(t.head.run("ls /export/" + t.dir + " | tail -1 | tr -dc 0-9"))
	fatal.On(t.t, err)
	return step
}

func (t training) awaitAnotherSave() {
	t.head.await(fmt.Sprintf("test -e /export/%s/step-%08d.safetensors", t.dir, t.newestStep()+8))
}

// loseFirstNode stops the node that saves, and waits until the training has resumed from its last save.
func (t training) loseFirstNode(how string) {
	t.n2.as(researcher).run("ls -l /home/" + t.dir) // fills the cache
	t.awaitAnotherSave()
	t.n1.control(how)
	want := fmt.Sprint("at step ", t.newestStep())
	if got := t.head.await("grep -a '^resumed from' /export/researcher/" + t.output() + " | grep -o 'at step.*'"); got != want {
		t.t.Errorf("the training resumed %s, want %s", got, want)
	}
	t.awaitAnotherSave()
}

func (t training) finish() {
	t.login.wantParts("muster postmortem "+t.id, "hardware", "n1")
	t.login.run("scancel " + t.id)
	t.wantEnd("CANCELLED", 1)
	t.awaitIdle()
}

func checkPowerOff(l lab) {
	t := l.startTraining()
	t.loseFirstNode(powerOff)
	l.n1.powerOn("")
	t.finish()
	l.n1.want("journalctl -qb -t muster-agent | grep 'level=ERROR' || true", "")
}

func checkPause(l lab) {
	t := l.startTraining()
	t.loseFirstNode(pause)
	l.n1.control(resume)
	l.n1.await("! pgrep -x train")
	t.awaitAnotherSave()
	t.finish()
	l.login.want("srun -Q -w n1 hostname", "n1") // Its clock is still behind by the pause.
	l.n1.setClock(0)
}
