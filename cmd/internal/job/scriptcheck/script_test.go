package scriptcheck

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// warn checks a script as a job with --auto-resume, and with --resume-args if the script names that option.
func warn(text string) string {
	spec := &apiv1.JobSpec{AutomaticRecovery: true, Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	if matches(`#SBATCH.*--resume-args`, text) {
		spec.Checkpoint = &apiv1.CheckpointOptions{ResumeArgs: []string{"{path}"}}
	}
	return strings.Join(Warnings(spec, text, false), "\n")
}

func TestOnlyWhatDefeatsRecoveryGetsAWarning(t *testing.T) {
	const args = "#SBATCH --resume-args={path}\n"
	for want, scripts := range map[string][]string{
		`add "$@"`: {args + `srun train # don't forget "$@"`, args + ". venv/bin/activate\nsrun train"},
		"$SLURM_JOB_ID": {
			"srun a --output_dir runs/$(date +%s)", "T=`date +%F`\nexport OUT=\"r/${T}\"\ntorchrun a --save \"$OUT\"",
			"python train.py --save-dir=r$RANDOM", "srun python t.py --out r$RANDOM",
		},
		"turns saving off": {`a --save_strategy "no" --b`, "a --trainer.enable_checkpointing=false"},
		"no optimizer":     {`a --save_only_model True "$@"`, "ARGS=\"\n --no-save-optim\n --b\""},
		"start over":       {"a --overwrite_output_dir | cat", "a exp_manager.resume_if_exists=False b.c=1"},
		"": {
			args + `srun train "${@}"`, args + "source run.sh", args + `train "$MUSTER_CHECKPOINT_PATH"`,
			"torchrun a.py 2>&1 | tee log",
			"srun torchrun --rdzv_id $RANDOM a.py --output_dir out >log-$(date +%s)",
			"OUT=${OUT:-$(date +%s)}\nsrun a --save $OUT", "srun python eval.py --output_dir $(date +%s)",
			args + `srun a --output_dir r/$(date +%s) --overwrite_output_dir "$@"`,
			"a --save_only_model False", "a --overwrite_output_dir $FRESH", "a trainer.enable_checkpointing=False",
			"# --save_strategy no", "if [ $DEBUG ]; then\na --save_strategy no\nfi", "[ -d out ] || A=--overwrite_output_dir",
		},
	} {
		for _, text := range scripts {
			text = "#!/bin/bash\n" + text
			if got := warn(text); !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s\ngot %q, want %q", text, got, want)
			}
			if got := Warnings(&apiv1.JobSpec{Requeue: true}, text, false); got != nil {
				t.Errorf("%s\ngot %q without a request for recovery", text, got)
			}
		}
	}
}

func TestMilestonesGetAWarningOnlyBesideRetention(t *testing.T) {
	for keep := range uint32(2) {
		spec := &apiv1.JobSpec{Checkpoint: &apiv1.CheckpointOptions{Keep: keep}}
		if got := Warnings(spec, "#!/bin/sh\nsrun pretrain --save-retain-interval 20", false); len(got) != int(keep) {
			t.Errorf("with %d saves kept: %q", keep, got)
		}
	}
}

func TestACheckpointDirectoryMustBeReachable(t *testing.T) {
	for _, test := range []struct{ dir, workDir, want string }{
		{"/no-such/run-%j/saves", "/home", "/no-such does not exist"},
		{"/dev/shm/saves", "/home", "local to each node"},
		{"/tmp/new/run/saves", "/tmp/work", ""},
		{"/no-such/run/saves", "/no-such", ""},
		{"/usr/%j/saves", "/home", ""},
	} {
		if got := checkDirectory(test.dir, test.workDir); !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestTheManualAndTheExamplesGetNoWarning(t *testing.T) {
	scripts, count := regexp.MustCompile("(?s)#!/.*?(```|$)"), 0
	check := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		for _, text := range scripts.FindAllString(string(data), -1) {
			count++
			if got := warn(text); got != "" {
				t.Errorf("%s: %s", path, got)
			}
		}
		return err
	}
	for _, dir := range []string{"docs", "examples"} {
		if err := filepath.WalkDir("../../../../"+dir, check); err != nil {
			t.Fatal(err)
		}
	}
	if count < 20 {
		t.Errorf("found only %d scripts", count)
	}
}
