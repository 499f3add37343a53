package submit

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
)

// Command is a command that submits jobs, or a set of such commands.
type Command uint8

// The commands.
const (
	Sbatch Command = 1 << iota
	Srun
	Salloc
	MusterSubmit
	MusterRun

	slurmCommands  = Sbatch | Srun | Salloc
	musterCommands = MusterSubmit | MusterRun
	batchCommands  = Sbatch | MusterSubmit
	allCommands    = slurmCommands | musterCommands
)

func (c Command) isIn(set Command) bool { return c&set != 0 }

// envPrefix is what the names of the command's input variables begin with. The muster commands read none.
func (c Command) envPrefix() string {
	switch c {
	case Sbatch:
		return "SBATCH"
	case Salloc:
		return "SALLOC"
	case Srun:
		return "SLURM"
	default:
		return ""
	}
}

// scope says where an option may be given in a heterogeneous job or step ("A : B"). The zero value means once, with the first
// component.
type scope uint8

const (
	// perComponent options may differ between the components of a job.
	perComponent scope = 1 << iota
	// perStepPart options may differ between the parts of a step.
	perStepPart
	// notInStep options choose the nodes of a job. A step is refused them: it runs on nodes that the job already has.
	notInStep
	// firstComponentWins options are accepted with every component, and only the first component's value counts, as in Slurm.
	firstComponentWins
	// defaultsFirst options of a later component also apply to the first, if that has none.
	defaultsFirst
	// anyComponent options apply to the whole sbatch call, whichever component they follow on the command line.
	anyComponent

	sizing    = perComponent | perStepPart
	placement = perComponent | perStepPart | notInStep
)

// row declares one option. Rows may share a name if no command takes both.
type row struct {
	name  string // the long name; Slurm's, if Slurm has the option
	short byte
	// meta names the value in the help. An option without meta takes no value, unless optional is set.
	meta string
	// optional allows the option with and without a value.
	optional bool
	// implied is the value of an option that is given without one.
	implied string
	// off is the value that the variable of an option without a value stands for if it says no. If empty, the option is not given then.
	off string
	// repeats keeps every value of an option that is given several times, not only the last.
	repeats bool
	// aliasOf names the option for which this row is another spelling.
	aliasOf string

	commands Command
	scope    scope
	// group names options that replace each other: one on the command line hides the others in variables and directives.
	group string

	// env is the input variable. A leading * stands for each command's prefix; a full name applies to the command with that prefix.
	env string
	// srunEnv is a further variable of srun, which overrides env.
	srunEnv string
	// sharedEnv makes sbatch and salloc fall back to srun's variable.
	sharedEnv bool
	// passedToSteps are the commands that export the value in srun's variable, as the default for the job's steps.
	passedToSteps Command

	help string
	// example is a valid value, for error messages and tests.
	example string
	// freeText marks a value that is only shown, so that it may be converted from Latin-1.
	freeText bool
	// extension marks an option that Slurm does not have.
	extension bool

	// set parses the value and stores it. It is nil if a rule or the command reads the option.
	set setter
	// muster is how muster submit and muster run differ in spelling. Differences in values are in set; see dialects.
	muster variant

	// unsupported says why the option is refused, except with the values in tolerated.
	unsupported string
	tolerated   []string
	// harmless says why the option can be accepted without any effect.
	harmless string
	// advice says why the option is ignored with a warning, except with the values in tolerated. It must not affect a job's result.
	advice string
}

// variant overrides parts of a row for the muster commands. Empty fields keep the row's.
type variant struct {
	name, meta, help, example string
	// boolean makes an option with an optional value a boolean flag; otherwise the value is required.
	boolean bool
	// off is the value that --flag=false stands for. If empty, that is the same as leaving the flag out.
	off string
}

// as returns the row as a command sees it.
func (r row) as(c Command) row {
	if c.isIn(musterCommands) {
		r.name = cmp.Or(r.muster.name, r.name)
		r.meta = cmp.Or(r.muster.meta, r.meta)
		r.help = cmp.Or(r.muster.help, r.help)
		r.example = cmp.Or(r.muster.example, r.example)
	}
	return r
}

func (r *row) arity() option.Arity {
	switch {
	case r.optional:
		return option.Optional
	case r.meta != "":
		return option.Required
	default:
		return option.None
	}
}

// variables returns the input variables of the option for a command, separated by commas, in order of precedence.
func (r *row) variables(c Command) string {
	if c == Srun && r.srunEnv != "" {
		return r.srunEnv + "," + r.prefixedVariables(c)
	}
	return r.prefixedVariables(c)
}

func (r *row) prefixedVariables(c Command) string {
	prefix := c.envPrefix()
	suffix, forEachCommand := strings.CutPrefix(r.env, "*")
	switch {
	case prefix == "":
		return ""
	case strings.HasPrefix(r.env, "PYXIS_"): // the same for all three commands
		return r.env
	case forEachCommand && r.sharedEnv && c != Srun:
		return prefix + suffix + "," + Srun.envPrefix() + suffix
	case forEachCommand:
		return prefix + suffix
	case strings.HasPrefix(r.env, prefix):
		return r.env
	default:
		return ""
	}
}

// option returns what the command-line parser needs of the row.
func (r *row) option(c Command) option.Option {
	help := r.help
	if r.extension {
		help = "(Muster's own) " + help
	}
	harmless := r.harmless
	if r.advice != "" {
		harmless = "ignored with a warning, because " + r.advice
	}
	return option.Option{
		Long: r.name, Short: r.short, Arity: r.arity(), Meta: r.meta, Help: help, Repeats: r.repeats, Same: r.aliasOf,
		Value: r.implied, Off: r.off, Refused: r.unsupported, Only: r.tolerated, Harmless: harmless, Env: r.variables(c),
		IsExtension: r.extension,
	}
}

// rows returns the rows that the command takes, in table order.
func (c Command) rows() []*row {
	return slices.DeleteFunc(slices.Clone(table()), func(r *row) bool { return !c.isIn(r.commands) })
}

// Table returns the command's options for the command-line parser.
func (c Command) Table() *option.Table {
	rows := c.rows()
	options := make([]option.Option, len(rows))
	for i, r := range rows {
		options[i] = r.option(c)
	}
	return &option.Table{Options: options, StopAtOperand: true}
}

// spell returns an option's name as users of the command write it, with dashes.
func (c Command) spell(name string) string {
	for _, r := range c.rows() {
		if r.name == name {
			return "--" + r.as(c).name
		}
	}
	return "--" + name
}

// hasScope reports whether the command's option has one of the scopes.
func (c Command) hasScope(name string, scopes scope) bool {
	for _, r := range c.rows() {
		if r.name == name {
			return r.scope&scopes != 0
		}
	}
	return false
}
