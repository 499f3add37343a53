package autoresume

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// copyingTrainer saves every tenth step in -out, by copying a prepared file, and loads its newest save unless it -ignores them.
// Its first attempt has NaN weights from step -nan on, and crashes at step -crash. Later ones wait at step 25 for the file "go".
const copyingTrainer = `#!/usr/bin/perl -s
sub content { local (@ARGV, $/) = @_; -e $_[0] ? <> : '' }
($|, $end, $weights, $is_first) = (1, $end || 80, 'finite', $ENV{MUSTER_ATTEMPT} == 1);
mkdir $out;
($step) = sort { $b <=> $a } map { /(\d+)\.pt$/ } glob "$out/*";
$weights = 'nan' if content("$out/ckpt_step$step.pt") eq content('saved/nan/state.pt');
($step) = grep { content("$out/last.pt") eq content("state-$_") } 1 .. $end if $last && -e "$out/last.pt" && !$ignores;
print "loaded $step, which is $weights\n" if $step;
while (++$step <= $end) {
	select undef, undef, undef, 0.2;
	exit 1 if $is_first && $step == $crash;
	$weights = 'nan' if $is_first && $step == $nan;
	print "step $step/$end", $lossless ? '' : $weights eq 'nan' ? ' loss nan' : ' loss 2.1', "\n" unless $silent;
	sleep 1 until $is_first || $step != 25 || !$ignores || -e 'go';
	next if $step % 10;
	open my $file, '>', $last ? "$out/last.pt" : "$out/ckpt_step$step.pt" or die $!;
	print $file content($last ? "state-$step" : "saved/$weights/state.pt");
}
print "ended $weights\n";
`

// stateOfStep imitates a file of torch.save.
func stateOfStep(t *testing.T, step byte) []byte {
	pickle := []byte("\x80\x02(")
	for _, word := range []string{"optimizer", "param_groups", "global_step"} {
		pickle = append(binary.LittleEndian.AppendUint32(append(pickle, 'X'), uint32(len(word))), word...)
	}
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	member, err := archive.CreateHeader(&zip.FileHeader{Name: "archive/data.pkl", Method: zip.Store})
	fatal.On(t, err)
	_, err = member.Write(append(pickle, 'K', step, 't', '.'))
	fatal.On(t, err)
	fatal.On(t, archive.Close())
	return file.Bytes()
}

func startTrainerSite(t *testing.T, nodes int) *site {
	s := startSite(t, nodes)
	saved, err := zip.OpenReader("../../../checkpoint/internal/tensors/testdata/torch.zip")
	fatal.On(t, err)
	defer saved.Close()
	fatal.On(t, os.CopyFS(filepath.Join(s.Dir, "saved"), saved))
	for step := byte(10); step <= 80; step += 10 {
		fatal.On(t, os.WriteFile(filepath.Join(s.Dir, fmt.Sprint("state-", step)), stateOfStep(t, step), 0o644))
	}
	s.Script("train", copyingTrainer)
	return s
}

func (s *site) awaitEnd(id, state string) {
	s.t.Helper()
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), state)
}

func TestASaveThatARestartIgnoresSurvives(t *testing.T) {
	s := startTrainerSite(t, 5)
	submit := func(dir, flags string) string {
		return s.submit("srun ./train -last -crash=45 -out="+dir+" "+flags, "--auto-resume", "--checkpoint-dir="+dir)
	}
	overwriters := map[string]string{"logs": submit("logs", "-ignores"), "silent": submit("silent", "-ignores -silent")}
	needNoCopy := map[string]string{"loads": submit("loads", ""), "catches-up": submit("catches-up", "-ignores")}

	t.Log("a program that starts over goes on, and the save that it has overwritten can be restored")
	for dir, id := range overwriters {
		s.await(id, s.output("muster", "checkpoint", "list", id), "replaced", "Muster has copied it")
		s.await(id, s.file(dir+"/last.pt"), s.read("state-20"))
		s.Must(s.Dir, "scancel", id)
		s.awaitEnd(id, "CANCELLED")
		s.remove(dir + "/last.pt")
		s.await(id, s.output("muster", "checkpoint", "restore", id, "40"), "Restored")
		if s.read(dir+"/last.pt") != s.read("state-40") {
			t.Errorf("step 40 is lost in %s", dir)
		}
	}

	t.Log("a program that resumes, or gets as far again, leaves no copy behind")
	s.touch("go")
	for dir, id := range needNoCopy {
		s.awaitEnd(id, "COMPLETED")
		s.await(id, func() string {
			left, _ := filepath.Glob(filepath.Join(s.Dir, dir, "*"))
			return fmt.Sprint(left)
		}, "["+filepath.Join(s.Dir, dir, "last.pt")+"]")
	}
}

func TestAContinuedRunStartsFromItsLastSoundSave(t *testing.T) {
	s := startTrainerSite(t, 4)
	continueRun := func(dir string, options ...string) string {
		diverged := s.submit("srun ./train -lossless -nan=25 -end=30 -out="+dir, "--checkpoint-dir="+dir)
		return s.submit("srun ./train -end=40 -out="+dir, append(options, "--auto-resume", "--from-job="+diverged)...)
	}
	declared, undeclared := continueRun("declared", "--checkpoint-dir=declared"), continueRun("undeclared")

	t.Log("without the directory, the job waits for it")
	s.await(undeclared, s.output("muster", "why", undeclared), "has diverged", "--checkpoint-dir")
	s.Must(s.Dir, "muster", "restart", undeclared, "--checkpoint-dir=undeclared")
	for _, id := range []string{declared, undeclared} {
		s.awaitEnd(id, "COMPLETED")
		s.await(id, s.file("out."+id), "loaded 20, which is finite", "ended finite")
		s.checkNoNaNWasLoaded(id)
	}
}

func TestAFoundSaveWithNaNIsNotResumedFrom(t *testing.T) {
	for name, flags := range map[string]string{"a crash": "-nan=25 -crash=45", "an exit with 0": "-nan=25 -end=30"} {
		t.Run(name, func(t *testing.T) {
			s := startTrainerSite(t, 2)
			id := s.submit("srun ./train -lossless -out=run "+flags, "--auto-resume")
			s.await(id, s.output("muster", "why", id), "held", "--checkpoint-dir="+filepath.Join(s.Dir, "run"))
			s.Must(s.Dir, "muster", "restart", id, "--now", "--checkpoint-dir=run")
			s.awaitEnd(id, "COMPLETED")
			s.await(id, s.file("out."+id), "loaded 20, which is finite", "ended finite")
			s.checkNoNaNWasLoaded(id)
		})
	}
}

func TestFiniteWeightsClearTheNaNOfAnOlderLog(t *testing.T) {
	s := startTrainerSite(t, 2)
	const olderLog = "seq -f 'step %g/80 loss 2.1' 30 40; seq -f 'step %g/80 loss nan' 41 59"
	id := s.submit(olderLog+"; ./train -silent -out=run -end=30", "--auto-resume")
	s.awaitEnd(id, "COMPLETED")
	if output := s.read("out." + id); strings.Contains(output, "attempt 2") {
		s.t.Errorf("job %s wrote:\n%s", id, output)
	}
}

func (s *site) checkNoNaNWasLoaded(id string) {
	s.t.Helper()
	if output := s.read("out." + id); strings.Contains(output, "which is nan") {
		s.t.Errorf("job %s wrote:\n%s", id, output)
	}
}
