package autoresume

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// hastySaver works for -seconds, copies the file -from to -to in -out or $WHERE, and exits at once.
const hastySaver = `#!/usr/bin/perl -s
$out ||= $ENV{WHERE} || 'out';
mkdir $out;
open my $source, '<', $from or die $!;
my $content = do { local $/; <$source> };
select undef, undef, undef, $seconds;
open my $file, '>', "$out/" . ($to || 'ckpt_step40.pt') or die $!;
print $file $content;
close $file;
exit $code;
`

// submitIn submits an --auto-resume job with a working directory of its own.
func (s *site) submitIn(dir, script string) (id string) {
	s.t.Helper()
	fatal.On(s.t, os.MkdirAll(filepath.Join(s.Dir, dir, "out"), 0o755))
	return s.submit(script, "--auto-resume", "--chdir="+filepath.Join(s.Dir, dir), "-o", filepath.Join(s.Dir, "out.%j"))
}

func TestASaveJustBeforeAnExitIsFound(t *testing.T) {
	s := startTrainerSite(t, 4)
	s.Script("save", hastySaver)
	const diverge = "../save -seconds=3 -from=../saved/nan/state.pt"
	jobs := map[string]string{}
	for dir, script := range map[string]string{
		"plain":    diverge,
		"srun":     "srun " + diverge + " -out=$PWD/out",
		"followed": diverge + "; sleep 3",
		"variable": "sleep 2; WHERE=../elsewhere " + diverge,
		"stages":   "../save -seconds=1 -from=../state-10 -out=first -to=last.pt; sleep 5; " + diverge + " -out=second",
	} {
		jobs[dir] = s.submitIn(dir, script)
	}
	overwriter := s.submitIn("overwriter", `if [ $MUSTER_ATTEMPT = 1 ]
		then ../save -seconds=3 -from=../state-40 -to=last.pt -code=1
		else ../save -seconds=1 -from=../state-10 -to=last.pt; fi`)

	t.Log("a job whose only or last save has NaN does not complete")
	for dir, id := range jobs {
		t.Log(dir)
		s.await(id, s.output("muster", "why", id), "held", "--checkpoint-dir=")
	}

	t.Log("the one save before a crash survives a program that starts over")
	s.awaitEnd(overwriter, "COMPLETED")
	s.remove("overwriter/out/last.pt")
	s.await(overwriter, s.output("muster", "checkpoint", "restore", overwriter, "40"), "Restored")
	if s.read("overwriter/out/last.pt") != s.read("state-40") {
		t.Error("step 40 is lost")
	}
}

func TestAnotherProgramsSaveJustBeforeAnExitIsNotTheJobs(t *testing.T) {
	s := startTrainerSite(t, 2)
	s.Script("watch", "#!/usr/bin/perl\n$| = 1; print 'started'; select undef, undef, undef, 0.05 until -e 'out/ckpt_step40.pt';\n")
	save := func(name string) {
		fatal.On(t, os.MkdirAll(filepath.Join(s.Dir, "w/out"), 0o755))
		fatal.On(t, os.WriteFile(filepath.Join(s.Dir, "w/new"), []byte(s.read("saved/nan/state.pt")), 0o644))
		fatal.On(t, os.Rename(filepath.Join(s.Dir, "w/new"), filepath.Join(s.Dir, "w/out", name)))
	}
	save("ckpt_step30.pt")
	id := s.submitIn("w", "../watch --checkpoint-dir out")
	s.await(id, s.file("out."+id), "started")
	save("ckpt_step40.pt")
	s.awaitEnd(id, "COMPLETED")
	s.await(id, s.output("muster", "checkpoint", "list", id), "no recorded checkpoints")
}
