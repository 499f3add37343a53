package autoresume

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// stage is "stage DIRECTORY LAST-STEP [NAN-STEP]". It resumes from its highest save, saves every tenth step, and keeps three
// saves. On SIGTERM it saves and exits, as Trainer does. Its first attempt diverges at NAN-STEP.
const stage = `#!/bin/bash
dir=$1 last=$2 nan=${3:-9999}
saves() { ls -v $dir | sed -n 's/^step-//p'; }
save() {
	cp -r saved/finite/distributed $dir/step-$step
	for old in $(saves | head -n -3); do rm -r $dir/step-$old; done
}
mkdir -p $dir
step=$(saves | tail -1)
echo "$dir begins after ${step:=0}"
trap 'save; exit 0' TERM
while [ $((++step)) -le $last ]; do
	[ $MUSTER_ATTEMPT = 1 -a $step -ge $nan ] && loss=nan || loss=2.5
	echo "step: $step  loss: $loss"
	[ $((step % 10)) = 0 ] && save
	[ -e $dir.pause -a $step = 35 ] && until [ ! -e $dir.pause ]; do sleep 0.1; done
	[ $loss = nan ] && sleep 1 || sleep 0.05
done
`

// ownFormat commits its saves, and loads the highest whatever Muster has chosen. Its loss is NaN from step 29 on, and in every later save.
const ownFormat = `#!/bin/bash
mkdir -p own
step=$(ls -v own | sed -n 's/^step_//p' | tail -1)
[ -n "$step" ] && loss=$(cat own/step_$step/state.bin) || loss=2.5
while [ $((++step)) -le 600 ]; do
	[ $MUSTER_ATTEMPT = 1 -a $step = 29 ] && loss=nan
	echo "step $step loss $loss"
	if [ $((step % 10)) = 0 ]; then
		mkdir own/step_$step && echo $loss > own/step_$step/state.bin && muster checkpoint commit own/step_$step
	fi
	[ $step -lt 29 ] || sleep 0.5
done
`

// unknownSaves diverges like ownFormat, but Muster cannot recognise its save.
const unknownSaves = `#!/bin/bash
read step loss < notes.txt || step=0 loss=2.5
while [ $((++step)) -le 600 ]; do
	[ $step = 29 ] && loss=nan
	echo "step $step loss $loss"
	[ $((step % 10)) = 0 ] && echo $step $loss > notes.new && mv notes.new notes.txt
	[ $step -lt 29 ] || sleep 0.5
done
`

// chain trains ten more steps in each job, and exits with 3 while work is left.
const chain = `#!/bin/bash
#SBATCH --auto-resume --exclusive --exclude=n1 -o out.%j
echo $SLURM_JOB_ID.$MUSTER_ATTEMPT >> links
srun sh -c 'for step in 1 2 3; do echo "step: $step  loss: 2.5"; sleep 1; done; [ $(wc -l < links) -ge 3 ] || exit 3'
code=$?
[ $code = 3 ] && sbatch chain.sh || echo finished >> links
[ $(wc -l < links) = 1 ] && exit 0 || exit $code
`

func TestAutoResumeDoesTheseJobsNoHarm(t *testing.T) {
	s := startSite(t, 6)
	saved, err := zip.OpenReader("../../../checkpoint/internal/tensors/testdata/torch.zip")
	fatal.On(t, err)
	defer saved.Close()
	fatal.On(t, os.CopyFS(filepath.Join(s.Dir, "saved"), saved))
	s.Script("stage", stage)
	s.touch("back.pause")
	stages := s.submit("[ -e pre.done ] || srun ./stage two/pre 50 && touch pre.done && srun ./stage two/sft 9 7",
		"--auto-resume", "--checkpoint-dir=two")
	back := s.submit("srun ./stage back 40", "--auto-resume", "--checkpoint-dir=back")
	own := s.submit(s.Script("own-format", ownFormat), "--auto-resume", "--checkpoint-dir=own", "--checkpoint-aside=0")
	unknown := s.submit(s.Script("unknown-saves", unknownSaves), "--auto-resume")
	healed := s.submit(`for line in "5  loss: 2.5" "6  loss: nan" "7  loss: 2.4"; do echo "step: $line"; sleep 3; done`, "--auto-resume")
	first := s.Must(s.Dir, "sbatch", "--parsable", s.Script("chain.sh", chain))
	awaitCompletion := func(id string) { s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED") }

	t.Log("a rollback gives the program no chance to delete a save, and leaves a link to an older save alone")
	s.await(back, s.output("muster", "checkpoint", "list", back), "step-30")
	s.await(back, s.file("out."+back), "step: 35 ")
	fatal.On(t, os.Symlink("step-10", filepath.Join(s.Dir, "back/current_best")))
	s.Must(s.Dir, "muster", "restart", back, "--from-step", "20")
	s.await(back, s.file("out."+back), "back begins after 20")
	if target, _ := os.Readlink(filepath.Join(s.Dir, "back/current_best")); target != "step-10" {
		t.Errorf("the link names %q", target)
	}
	if _, err := os.Stat(filepath.Join(s.Dir, "back/step-10")); err != nil {
		t.Errorf("the program has saved at the rollback, and deleted its oldest save: %v", err)
	}

	t.Log("a NaN in fine-tuning leaves the pre-training in place")
	awaitCompletion(stages)
	s.await(stages, s.output("muster", "postmortem", stages), "its loss is not a number")
	if _, err := os.Stat(filepath.Join(s.Dir, "two/pre/step-50")); err != nil {
		t.Errorf("the last save of the pre-training: %v", err)
	}

	t.Log("a program that loads a rejected save that was left in place is held")
	s.await(own, s.output("muster", "show", "job", own), "step 30, which was rejected", "muster release")

	t.Log("so is one that loads a diverged save which Muster does not know")
	s.await(unknown, s.output("muster", "show", "job", unknown), "still diverges; the last good step was 28", "muster release")

	t.Log("one NaN that heals restarts nothing")
	awaitCompletion(healed)
	if attempts := s.Must(s.Dir, "sacct", "-DXnP", "-oState", "-j", healed); attempts != "COMPLETED" {
		t.Errorf("its attempts are %q", attempts)
	}

	t.Log("each job of a chain runs once")
	s.await(first, s.file("links"), "finished")
	if links := s.read("links"); strings.Count(links, ".1\n") != 3 || len(strings.Fields(links)) != 4 {
		t.Errorf("these attempts ran: %q", links)
	}
}
