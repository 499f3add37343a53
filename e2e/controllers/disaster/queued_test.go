package disaster

import (
	"fmt"
	"testing"
)

func TestQueuedCommandsFollowARestoreToANewAddressOrSayThatTheirJobIsLost(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	c1.Must("muster hosts trust n1")
	s.submit("c1", "blocker", "-c 4", until("finish"))
	s.awaitRun("blocker")
	commands := map[string]string{"srun": "srun %s echo result", "salloc": "salloc %s echo result", "sbatch": "sbatch --wait %s --wrap true"}
	queueCommands := func(fate string) {
		for name, command := range commands {
			name = fate + "-" + name
			command = fmt.Sprintf(command, "--mem=10M -J "+name)
			s.Host("n1").Must(fmt.Sprintf("(%s; echo exit $?) > %s.log 2>&1 < /dev/null &", command, name))
			s.awaitOutput("c1", "squeue -h -o %j", name)
		}
	}
	queueCommands("kept")
	c1.Must("muster backup create lab.mbak")
	queueCommands("lost")
	c1.Wipe()

	s.Host("new1").Must("muster backup restore lab.mbak --key-file recovery.key")
	s.write("finish", "")

	for name := range commands {
		s.awaitOutput("new1", "cat kept-"+name+".log", "exit 0")
		s.awaitOutput("new1", "cat lost-"+name+".log", "lost in a restore")
		s.awaitOutput("new1", "cat lost-"+name+".log", "exit 1")
	}
	s.awaitOutput("new1", "cat kept-srun.log", "result")
}

func TestAHeldJobKeepsTheOutputOfItsLostAttempt(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, 1)
	c1 := s.Host("c1")
	job := s.submit("c1", "twice", "--hold -o twice.out", "echo restarts=${SLURM_RESTART_COUNT:-0}")
	c1.Must("muster backup create lab.mbak; scontrol release " + job)
	s.awaitState("c1", job, "COMPLETED")
	c1.Wipe()
	c1.Must("muster backup restore lab.mbak --key-file recovery.key")
	s.awaitOutput("c1", "squeue -h -o %r -j "+job, "JobHeldRestore")

	c1.Must("scontrol release " + job)

	s.awaitState("c1", job, "COMPLETED")
	if got := s.read("twice.out"); got != "restarts=0\nrestarts=1\n" {
		t.Errorf("the output is %q", got)
	}
}
