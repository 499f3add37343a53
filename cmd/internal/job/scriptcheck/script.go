package scriptcheck

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/frameworks"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// script is a shell script with its job.
type script struct {
	spec     *apiv1.JobSpec
	commands []command
}

// Warnings returns a message with a remedy for each finding. A job with only Slurm's --requeue gets none.
// isWrapped is set for the script of --wrap, whose use of --resume-args is checked with the options.
func Warnings(spec *apiv1.JobSpec, text string, isWrapped bool) (warnings []string) {
	if !spec.GetAutomaticRecovery() && spec.GetCheckpoint() == nil {
		return nil
	}
	for _, dir := range spec.GetCheckpoint().GetDirectories() {
		warnings = append(warnings, checkDirectory(dir, spec.GetWorkDir()))
	}
	if isShell := matches(`^#!.*\b(ba|da|k|z)?sh\b`, text); isShell {
		s := script{spec, splitCommands(text)}
		if !isWrapped {
			warnings = append(warnings, s.checkResumeArguments())
		}
		warnings = append(warnings, s.checkOutputName(), s.checkMilestones())
		warnings = append(warnings, s.checkFlags()...)
	}
	return slices.DeleteFunc(warnings, func(warning string) bool { return warning == "" })
}

func matches(pattern, text string) bool { return regexp.MustCompile(pattern).MatchString(text) }

func (s script) mentions(pattern string) bool {
	compiled := regexp.MustCompile(pattern)
	return slices.ContainsFunc(s.commands, func(c command) bool { return compiled.MatchString(c.text) })
}

func (s script) hasResumeArguments() bool { return len(s.spec.GetCheckpoint().GetResumeArgs()) > 0 }

// handlesRestarts reports whether a restart may run the program with other arguments than the script shows.
func (s script) handlesRestarts() bool {
	return s.hasResumeArguments() ||
		s.mentions(`MUSTER_CHECKPOINT_|MUSTER_ATTEMPT|SLURM_RESTART_COUNT|resume[-_]from[-_]checkpoint`)
}

func (s script) checkResumeArguments() string {
	if !s.hasResumeArguments() || len(s.commands) == 0 {
		return ""
	}
	readsArguments := s.mentions(`\$\{?[@*1-9]|\bgetopts\b|^for \w+( do|$)|MUSTER_CHECKPOINT_`)
	endsInSourcedFile := matches(`^(source|\.)\s`, s.commands[len(s.commands)-1].text)
	if readsArguments || endsInSourcedFile {
		return ""
	}
	return `the script does not pass --resume-args on, so a restart starts over; add "$@" to the training command`
}

// checkMilestones looks for saves that Megatron-LM keeps for good, and that retention takes for ordinary ones.
func (s script) checkMilestones() string {
	if s.spec.GetCheckpoint().GetKeep() == 0 || !s.mentions(`--save-retain-interval\b`) {
		return ""
	}
	return "--checkpoint-keep also deletes the milestones of `--save-retain-interval`; omit --checkpoint-keep, or pin them"
}

// outputOption matches an option that says where a program saves, and its value.
const outputOption = `(?:\s--(?:save|out|outdir)|[-.\s](?:out|output|save|checkpoint|ckpt|default[-_]root)[-_]dir)[= ]+(\S+)`

// checkOutputName looks for a directory that has another name in each attempt.
func (s script) checkOutputName() string {
	if s.handlesRestarts() {
		return ""
	}
	var (
		assignment   = regexp.MustCompile(`^(?:export\s+)?(\w+)=(\S*)`)
		reference    = regexp.MustCompile(`\$\{?(\w+)`)
		substitution = regexp.MustCompile("(\\$\\(|`)(date|mktemp|uuidgen)\\b")
		output       = regexp.MustCompile(outputOption)
		training     = regexp.MustCompile(`train|finetune|torchrun|deepspeed|accelerate|srun`)
		evaluation   = regexp.MustCompile(`eval\w*\.py|lm[-_]eval`)
	)
	isChanging := map[string]bool{"RANDOM": true}
	changes := func(value string) bool {
		usesChanging := slices.ContainsFunc(reference.FindAllStringSubmatch(value, -1), func(m []string) bool {
			return isChanging[m[1]]
		})
		isOnlyDefault := strings.Contains(value, ":-")
		return !isOnlyDefault && (usesChanging || substitution.MatchString(value))
	}
	for _, c := range s.commands {
		if m := assignment.FindStringSubmatch(c.text); m != nil {
			isChanging[m[1]] = !c.isConditional && changes(m[2])
		}
		isTraining := training.MatchString(c.text) && !evaluation.MatchString(c.text)
		values := output.FindAllStringSubmatch(c.text, -1)
		hasFixedDir := slices.ContainsFunc(values, func(m []string) bool { return !changes(m[1]) })
		if isTraining && !c.isConditional && len(values) > 0 && !hasFixedDir {
			return "the training's output directory is named by the time or at random, so a restart finds no checkpoint in it; " +
				"name it by $SLURM_JOB_ID"
		}
	}
	return ""
}

func (s script) checkFlags() (warnings []string) {
	handlesRestarts := s.handlesRestarts()
	var flags []frameworks.Flag
	for _, f := range frameworks.All {
		flags = append(flags, f.HarmfulFlags...)
	}
	for _, flag := range flags {
		if flag.IsOverridable && handlesRestarts {
			continue
		}
		// What follows the flag must not be a further value of it.
		pattern := regexp.MustCompile(`(` + flag.Pattern + `)(?:["']?\s*$|\s+(?:[-+|>&]|2>|"?\$@|[\w.]+=))`)
		for _, c := range s.commands {
			onlyEvaluates := strings.Contains(c.text, "--do_eval") && !strings.Contains(c.text, "--do_train")
			if m := pattern.FindStringSubmatch(c.text); m != nil && !c.isConditional && !onlyEvaluates {
				warnings = append(warnings, fmt.Sprintf("`%s` %s", m[1], flag.Effect))
				break
			}
		}
	}
	return warnings
}
