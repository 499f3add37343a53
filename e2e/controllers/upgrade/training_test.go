package upgrade

import (
	"fmt"
	"path/filepath"
)

// rankScript runs examples/train, of which only rank 0 prints.
// The ranks wait for rank 0, which listens on MASTER_PORT.
const rankScript = `#!/bin/bash
echo $$ >>$SLURM_JOB_NAME.pids.$SLURM_PROCID
until [ -e $SLURM_JOB_NAME.pids.0 ]; do sleep 0.05; done
exec "$1" --dir $SLURM_JOB_NAME --steps 1000000 --pace 250ms --log-every 4 --save-every 40 --keep 100
`

// training is an --auto-resume job that saves in a directory of its name. It is examined with the commands of the
// release that submitted it.
type training struct {
	site               *site
	version, name, job string
}

func (s *site) submitTraining(version, name, options string) training {
	s.write(name+".sh", rankScript)
	program := filepath.Join(s.dir, "releases", version, "examples", "train")
	submit := fmt.Sprintf("sbatch --parsable --auto-resume -J %[1]s -o %[1]s.out %s --wrap 'srun ./%[1]s.sh %[3]s'", name, options, program)
	return training{site: s, version: version, name: name, job: s.must(version, submit)}
}

// newestSave returns a shell word for the path of the newest checkpoint that is not cut short.
func (tr training) newestSave() string {
	return "$(find " + tr.name + "/step-* -size +10k | tail -1)"
}

// awaitSave waits for a checkpoint that is not there yet.
func (tr training) awaitSave() {
	tr.site.t.Helper()
	tr.site.must(tr.version, "touch now")
	tr.site.await(tr.version, `[ "`+tr.newestSave()+`" -nt now ]`)
}

// crash kills a rank, and waits until the training has resumed without losing a checkpoint, and has saved again.
func (tr training) crash() {
	s := tr.site
	s.t.Helper()
	saved := s.must(tr.version, "echo "+tr.newestSave()+" | tr -dc 0-9")
	s.must(tr.version, "kill -9 $(tail -1 "+tr.name+".pids.1)")
	s.await(tr.version, fmt.Sprintf("[ $(awk '/^resumed from/ {print $NF}' %s.out | tail -1) -ge %s ]", tr.name, saved))
	tr.awaitSave()
}

// expectRestarts also fails if Muster has warned in the job's output.
func (tr training) expectRestarts(want int) {
	s := tr.site
	s.t.Helper()
	check := fmt.Sprintf(`[ $(wc -l <%[1]s.pids.0) = %[2]d ] && scontrol -o show job %[3]s | grep 'JobState=RUNNING.* Restarts=%[4]d ' &&
		! grep 'muster: warning' %[1]s.out`, tr.name, want+1, tr.job, want)
	if out, err := s.run(tr.version, check); err != nil {
		s.t.Fatalf("want %d restarts and no warning:\n%s\n%s", want, out, s.must(tr.version, "muster postmortem "+tr.job))
	}
}
