//go:build integration

package scripts

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// The site ends a standstill after standstillS instead of 540 s. In that scale a short wait takes five minutes, and a long one 15.
const standstillS, shortWaitS, longWaitS = 36, 20, 60

// unrecognisedFormat is a line from which Muster reads no step.
const unrecognisedFormat = "finished shard {step}"

const nansOnlyWarn, failuresOnlyWarn = "responses: {nan-loss: warn, nan-weights: warn}", "responses: {failed-step: warn}"

// script is what a seed composes.
type script struct {
	// traits name its parts, for the summary.
	traits []string
	// prologue, body and epilogue are lines. The body calls the shell function "run" for each training.
	prologue, body, epilogue []string
	// calls has the arguments of each call of "run", if the body does nothing else.
	calls []string
	// program is the command that trains, flags are its options, and pipe takes its output.
	program, pipe string
	flags         []string
	// afterLaunch are lines of "run" that go by the program's $code.
	afterLaunch []string
	// afterNotice is a line that precedes those.
	afterNotice string
	// soundTrainings are those that end well if nothing disturbs them.
	soundTrainings []string
	// service has the options of the job's second role, if there is one.
	service string
	// wording is the other way in which the script is written.
	wording wording

	// options go with --auto-resume. kept is the value of --checkpoint-keep among them, or 0.
	options []string
	kept    int
	// sharedOptions go with --requeue too.
	sharedOptions []string
	// neighbour is the command of another job in the same directory, if there is one.
	neighbour string
	// logFormat is that of a training's lines.
	logFormat string
	// hidesNaN is set if neither the log nor the weights can show a NaN.
	hidesNaN bool
	// declarations are the lines of a policy file that the script may need.
	declarations []string
	// fault is what a disturbed run meets.
	fault fault

	random *rand.Rand
}

func compose(seed uint64) *script {
	s := &script{random: rand.New(rand.NewPCG(seed, 0))}
	s.chooseShell()
	s.chooseTrainings()
	s.chooseRoles()
	s.chooseContinuation()
	s.chooseSaves()
	s.chooseOutput()
	s.chooseWait()
	s.chooseOptions()
	s.chooseProtocol()
	s.chooseFault()
	s.chooseCompany()
	s.chooseWording()
	return s
}

func (s *script) oneOf(choices ...string) string { return choices[s.random.IntN(len(choices))] }

// pick notes one of some traits. The empty one is the ordinary case.
func (s *script) pick(traits ...string) string {
	trait := s.oneOf(traits...)
	if trait != "" {
		s.traits = append(s.traits, trait)
	}
	return trait
}

// sometimes gives one script in n a trait.
func (s *script) sometimes(n int, trait string) bool {
	return s.pick(append(make([]string, n-1), trait)...) != ""
}

func (s *script) has(trait string) bool { return slices.Contains(s.traits, trait) }

func (s *script) hasAny(traits ...string) bool { return slices.ContainsFunc(traits, s.has) }

func (s *script) declare(line string) {
	if !slices.Contains(s.declarations, line) {
		s.declarations = append(s.declarations, line)
	}
}

func (s *script) chooseShell() {
	const tee = " 2>&1 | tee -a train.log"
	switch s.pick("", "", "", "no srun", "no srun", "tee inside srun") {
	case "":
		s.program = "srun train"
	case "no srun":
		s.program = "train"
	case "tee inside srun":
		s.program = `srun bash -c 'train "$@"` + tee + "' bash"
	}
	if !s.has("tee inside srun") && s.sometimes(3, "tee") {
		s.pipe = tee
	}
	if !s.isTask() {
		s.sometimes(5, "hidden exits")
	}
	if s.sometimes(2, "set -e") {
		s.prologue = append(s.prologue, "set -eo pipefail")
	}
	if s.sometimes(6, "set -x") {
		s.prologue = append(s.prologue, "set -x", ": 'after RuntimeError: CUDA error: out of memory, halve the batch'")
	}
	if s.sometimes(5, "data loader") {
		s.flags = append(s.flags, "--loader")
	}
}

// isTask reports whether the program is the task of an srun, whose exit status every agent sees.
func (s *script) isTask() bool { return !s.hasAny("no srun", "tee inside srun") }

func (s *script) chooseTrainings() {
	switch s.pick("", "", "", "", "stages", "stages", "stages", "sweep", "sweep", "sweep", "overlap") {
	case "":
		s.soundTrainings, s.calls, s.body = []string{"model"}, []string{"--name model"}, []string{"run --name model"}
	case "stages":
		s.soundTrainings, s.calls = []string{"pre", "sft"}, []string{"--name pre", "--name sft --base pre"}
		s.body = []string{"run --name pre", "run --name sft --base pre"}
		if s.sometimes(3, "stage marker") {
			s.calls, s.body[0] = nil, "if [ ! -e pre.done ]; then run --name pre && touch pre.done || exit; fi"
		}
	case "sweep":
		s.chooseSweep()
	case "overlap":
		s.program = strings.Replace(s.program, "srun", "srun --overlap", 1)
		s.soundTrainings, s.flags = []string{"small", "large"}, append(s.flags, "--beside", "2")
		s.body = []string{"run --name small & first=$!", "run --name large & second=$!", "wait $first $second"}
	}
}

// chooseRoles gives the trainer a service. The trainer's restart scope goes with --auto-resume.
func (s *script) chooseRoles() {
	if s.hasAny("no srun", "sweep", "overlap") || !s.sometimes(4, "roles") {
		return
	}
	s.program = strings.Replace(s.program, "srun", "srun --role=$SLURM_JOB_NAME", 1)
	s.service = "--job-name=server --mem=100M --service --stop-grace=1s --restart-scope=" + s.oneOf("job", "replica")
	s.prologue = append(s.prologue, "srun --role=server bash -c 'echo $$ > server.pid; exec sleep 3600' &", "muster role wait server")
	if s.sometimes(2, "the trainer restarts alone") {
		s.options = append(s.options, "--restart-scope=role")
	}
}

// setUpCommand returns the srun of a command that is no training.
func (s *script) setUpCommand(command string) string {
	if s.has("roles") {
		return "srun --no-replace " + command
	}
	return "srun " + command
}

func (s *script) chooseSweep() {
	trials := []string{"low", "mid", "high"}
	for _, trial := range trials {
		s.calls = append(s.calls, "--name "+trial)
	}
	if !s.sometimes(4, "undeclared") {
		s.options = append(s.options, "--trainings=independent")
	}
	bad, call := s.oneOf(trials...), "run --name $trial"
	kind := s.pick("", "diverging trial", "diverging trial", "oversized trial")
	switch kind {
	case "diverging trial":
		s.flags = append(s.flags, "--diverging", bad)
	case "oversized trial":
		s.flags = append(s.flags, "--oversized", bad)
	}
	if s.sometimes(2, "trials may fail") || kind == "oversized trial" {
		call += ` || echo "trial $trial failed"`
	}
	// Muster can end a trial only by killing its srun, and the script must outlive that.
	needsEveryTrial := s.has("no srun") || s.has("set -e") && !s.has("trials may fail")
	if kind == "diverging trial" && needsEveryTrial {
		s.declare(nansOnlyWarn)
	}
	s.body = []string{fmt.Sprintf("for trial in %s; do %s; done", strings.Join(trials, " "), call)}
	s.soundTrainings = slices.DeleteFunc(trials, func(trial string) bool { return kind != "" && trial == bad })
}

// chooseContinuation lets the script get past an early end of the program by itself. People bound such loops, and so does this.
func (s *script) chooseContinuation() {
	const mayGoOn = "[ $(grep -c ^began record) -lt 8 ]"
	const requeue = "scontrol requeue $SLURM_JOB_ID; sleep 600"
	// These scripts would not get the program's exit code, or would act on it in a subshell.
	if s.hasAny("tee inside srun", "overlap", "roles") {
		return
	}
	kind := s.pick("", "", "", "", "", "", "retry", "retry", "chain", "chain in advance", "requeues itself", "requeues on failure")
	if kind == "" {
		return
	}
	s.prologue = append(s.prologue, "set -o pipefail")
	if kind != "retry" {
		s.flags = append(s.flags, "--splitting", s.oneOf(s.soundTrainings...))
	}
	switch kind {
	case "retry":
		retry := `launch "$@"`
		if !s.has("oversized trial") && s.sometimes(2, "fits only when smaller") {
			s.flags = append(s.flags, "--oversized", s.oneOf(s.soundTrainings...))
			retry += " --smaller"
		}
		s.afterLaunch = []string{fmt.Sprintf("if [ $code != 0 ]; then code=0; %s || code=$?; fi", retry)}
	case "chain":
		s.afterLaunch = []string{"if [ $code = 3 ] && " + mayGoOn + "; then sbatch job.sh; exit " + s.oneOf("0", "3") + "; fi"}
	case "chain in advance":
		dependency := s.oneOf("singleton", "afterany:$SLURM_JOB_ID")
		s.prologue = append(s.prologue, "if grep -q ^ended record; then exit; fi",
			"if "+mayGoOn+"; then sbatch --dependency="+dependency+" job.sh; fi")
		s.afterLaunch = []string{"if [ $code = 3 ]; then exit; fi"}
		if s.has("oversized trial") { // Its marker keeps the trial from being tried again, and so from being given up.
			s.declare(failuresOnlyWarn)
		}
	case "requeues itself":
		s.afterLaunch = []string{"if [ $code = 3 ] && " + mayGoOn + "; then " + requeue + "; fi"}
	case "requeues on failure":
		isDue := "[ $code != 0 ]"
		if s.has("oversized trial") { // It would be tried for ever.
			isDue = "[ $code = 3 -o $code -gt 128 ]"
		}
		if s.has("diverging trial") { // The script would not get past a trial that Muster kills.
			s.declare(nansOnlyWarn)
		}
		s.afterLaunch = []string{"if " + isDue + " && " + mayGoOn + "; then " + requeue + "; fi"}
	}
}

func (s *script) chooseSaves() {
	layout := s.pick("trainer", "trainer", "trainer", "numbered", "numbered", "numbered", "overwritten")
	s.flags = append(s.flags, "--layout", layout)
	if s.sometimes(2, "saves on SIGTERM") {
		s.flags = append(s.flags, "--save-on-term")
	}
	if s.sometimes(3, "falls back") || layout == "overwritten" {
		s.flags = append(s.flags, "--fall-back")
	}
	switch {
	case layout == "overwritten":
		s.declare("saves: {elsewhere: true}")
		return
	case s.sometimes(6, "uploader"):
		s.flags = append(s.flags, "--upload")
		return
	case s.sometimes(6, "a directory for each start"):
		s.flags = append(s.flags, "--directory-per-start")
		return
	case s.sometimes(5, "two directories"):
		s.flags = append(s.flags, "--also-average")
	}
	if kind := s.pick("", "", "link pointer", "text pointer"); kind != "" {
		s.flags = append(s.flags, "--pointer", strings.TrimSuffix(kind, " pointer"))
	}
	if s.sometimes(3, "best link") {
		s.flags = append(s.flags, "--link-best")
		if s.has("diverging trial") { // That trial must reach its export.
			s.declare(nansOnlyWarn)
		}
	}
	if s.sometimes(3, "own retention") {
		s.flags = append(s.flags, "--keep", s.oneOf("2", "3"))
	}
}

func (s *script) chooseOutput() {
	format := s.oneOf("step: {step}  loss: {loss}", "iter {step}: loss {loss}, time 75.00ms", "step {step}/40 | loss {loss} | lr 3e-4",
		"iteration {step}/40 | lm loss: {loss}", `{"step": {step}, "train/loss": {loss}}`, "[rank0] global_step={step} train_loss={loss}",
		unrecognisedFormat)
	// Without an exit status, a stop short of the stated total is no success.
	if !s.has("hidden exits") && s.sometimes(6, "stops early") {
		format = "step {step}/80 loss {loss}"
	} else if s.sometimes(5, "two counters") {
		format = "update {step} | loss {loss}"
		s.flags = append(s.flags, "--samples-per-step", "2048")
	}
	s.logFormat = format
	s.hidesNaN = !strings.Contains(format, "{loss}") && !s.has("trainer")
	s.flags = append(s.flags, "--log", "'"+format+"'")
	if s.sometimes(5, "overflow") {
		s.flags = append(s.flags, "--overflow")
	}
	if s.sometimes(3, "other lines") {
		s.flags = append(s.flags, "--also-print", s.oneOf("'eval: val_loss nan (no batches)'", "'sample: Step 1: preheat. Step 2: cut your loss'",
			"'wandb: Network error (ConnectionError), entering retry loop.'", "'Evaluating: 100%|##| 8/8 [00:01<00:00, 7.9it/s]'"))
	}
	if s.sometimes(2, "preamble") {
		s.prologue = append(s.prologue, s.oneOf(
			"echo 'config: max_steps=100000 loss=cross_entropy skip_nan=True'",
			`for i in 1 2 3 4; do echo "Downloading: $((25 * i))%|##| $i/4 [00:05<00:05]"; done`,
			`printf 'Traceback (most recent call last):\n  File "probe.py", line 1\nImportError: no flash_attn\nusing the fallback\n'`,
			`while echo "monitor: step $((++tick)) gpu 97%"; do sleep 2; done &`,
			s.setUpCommand("hostname"),
			"tail -n 3 train.log 2>/dev/null || true"))
	}
	if s.sometimes(6, "replays a log") {
		s.prologue = append(s.prologue, s.replayDivergedRun())
	}
	if s.sometimes(2, "postscript") {
		s.epilogue = append(s.epilogue, s.oneOf(
			s.setUpCommand("cp -a out backup"),
			s.setUpCommand("false || echo 'the upload failed; never mind'"),
			"echo 'baseline: step 5000 loss nan'",
			"grep -h 40 train.log 2>/dev/null || true"))
	}
}

func (s *script) statesTotal() bool { return strings.Contains(s.logFormat, "/40") }

// replayDivergedRun returns a command that prints the log of an earlier run, which ends in NaN.
func (s *script) replayDivergedRun() string {
	line := strings.NewReplacer("{step}", "%d", "{loss}", "%s").Replace(s.logFormat)
	if !strings.Contains(s.logFormat, "{loss}") {
		line += " %.0s"
	}
	return fmt.Sprintf(`{ printf '%[1]s\n' $(seq -f '%%g 2.5' 1 9); printf '%[1]s\n' $(seq -f '%%g nan' 10 39); } > old.log; cat old.log`, line)
}

func (s *script) chooseWait() {
	if !s.sometimes(12, "waits") {
		return
	}
	var command string
	switch s.pick("for a score", "for its own job", "for a slow service", "after the training") {
	case "for a score":
		command = fmt.Sprintf("sleep %d; echo 0.75", shortWaitS)
	case "for its own job":
		command = fmt.Sprintf(`sbatch --wait -o /dev/null --wrap "sleep %d" >/dev/null; echo 0.75`, longWaitS)
	case "for a slow service":
		command = fmt.Sprint("sleep ", longWaitS)
	case "after the training":
		s.epilogue = append(s.epilogue, fmt.Sprint("sleep ", longWaitS))
		return
	}
	// One training waits, so that the test stays short.
	s.flags = append(s.flags, "--wait", fmt.Sprintf("'%s'", command), "--waiting", s.oneOf(s.soundTrainings...))
}

func (s *script) chooseOptions() {
	if s.sometimes(3, "no directory") {
		return
	}
	s.options = append(s.options, "--checkpoint-dir=out")
	// Retention must count the saves after a NaN that nothing shows, and then deletes the sound ones as it was told to.
	if !s.hidesNaN && s.sometimes(3, "declared retention") {
		s.kept = 1 + s.random.IntN(2)
		s.options = append(s.options, fmt.Sprint("--checkpoint-keep=", s.kept))
	}
}
