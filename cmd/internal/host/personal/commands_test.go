package personal

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestShellsFindMustersCommandsAndAreOtherwiseUnchanged(t *testing.T) {
	home := t.TempDir()
	for name, content := range map[string]string{
		"muster-slurm": "", "muster-srun": "#!/bin/sh\necho muster\necho $$ >pid\n",
		"srun": "#!/bin/sh\necho slurm\n", "site.sh": "module() { echo loaded; }\n",
	} {
		if err := os.WriteFile(filepath.Join(home, name), []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("HOME", home)
	t.Setenv("PATH", home+":/usr/bin:/bin")
	t.Setenv("BASH_ENV", home+"/site.sh")
	dir := runDir(home + "/lr:3 $(it's).muster")
	if err := dir.installCommands(home); err != nil {
		t.Fatal(err)
	}
	for script, want := range map[string]string{
		`PATH=~:/usr/bin; srun; timeout 9 srun; sh -c srun; exec srun`:          "muster muster muster muster",
		`f() { PATH=~:$PATH; srun; }; f; (PATH=~; srun)`:                        "muster muster",
		`sh -c '. "$BASH_ENV"; PATH=~; eval srun'`:                              "muster",
		`export SLURM_CONF=/site; head -c 12 "$SLURM_CONF"`:                     "muster start",
		`~/srun; (~/srun; echo on); ~/srun | cat`:                               "muster muster on muster",
		`~/srun & wait; [ $! = $(<pid) ]; srun & wait; [ $! = $(<pid) ]`:        "muster muster",
		`trap - DEBUG; (~/srun; echo on)`:                                       "muster on",
		`module; BASH_ENV=~/site.sh; bash -c 'module; PATH=~; srun'`:            "loaded loaded muster",
		`: last; echo $_; false | true; echo ${PIPESTATUS[@]}; ! true; echo $?`: "last 1 0 1",
		`g() { :; }; f() { trap 'echo left' RETURN; g; echo in; }; f`:           "in left",
		`unset PATH; set -x; true`:                                              "+ true",
	} {
		shell := exec.Command("bash", "-euc", script)
		shell.Dir, shell.Env = home, dir.innerEnvironment(home)
		output, err := shell.CombinedOutput()
		if got := strings.Join(strings.Fields(string(output)), " "); err != nil || got != want {
			t.Errorf("%s printed %q, not %q: %v", script, got, want, err)
		}
	}
}
