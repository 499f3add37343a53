package outer

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Variable is set inside the cluster. It lists the options of the site's plugins, with "=" after each that needs a value.
const Variable = "MUSTER_INSIDE_SLURM"

var (
	// pluginOptions are Shifter's. Muster's table has them only to refuse them.
	pluginOptions = []string{"image", "module", "volume"}
	// allocationOptions have their whole effect when Slurm chooses and prepares the nodes.
	allocationOptions = []string{
		"acctg-freq", "bb", "bbf", "cluster-constraint", "clusters", "consolidate-segments", "contiguous", "core-spec",
		"cores-per-socket", "delay-boot", "gres-flags", "max-switch-wait", "mcs-label", "network", "power", "profile", "reboot",
		"resv-ports", "segment", "spread-job", "spread-segments", "switches", "thread-spec", "tmp",
	}
	// startOptions concern the wait for a run's first allocation, and the call that queues it.
	startOptions = []string{"begin", "dependency", "hold", "kill-on-invalid-dep", "quiet", "test-only", "verbose", "wait"}
	// queueOptions apply to the main script through Slurm. Further jobs in the cluster may have their own.
	queueOptions = []string{"deadline", "mail-type", "mail-user", "nice", "nodefile", "nodelist", "priority", "time-min"}
	// scriptOptions describe the script's process. Given to Slurm, they would act on muster start instead.
	scriptOptions = []string{
		"chdir", "error", "export", "export-file", "get-user-env", "ignore-pbs", "input", "no-kill", "open-mode", "output", "signal", "wrap",
	}
)

var helpLine = lazyregexp.New(`(?m)^ {1,8}--([\w.-]+)(?:=(\S*))?`)

// ListPluginOptions returns the words for Variable from the help of Slurm's sbatch or srun.
func ListPluginOptions(help string) (words []string) {
	_, section, _ := strings.Cut(help, "Options provided by plugins:")
	section, _, _ = strings.Cut(section, "Help options:")
	for _, match := range helpLine.FindAllStringSubmatch(section, -1) {
		word, meta := match[1], match[2]
		isOptional := strings.HasPrefix(meta, "[") && strings.Index(meta, "]") == len(meta)-1
		if meta != "" && !isOptional {
			word += "="
		}
		words = append(words, word)
	}
	return words
}

// Extend lets a table accept the options that only the site's Slurm implements, and returns the names of the plugins' ones.
// declared is the value of Variable.
func Extend(table *option.Table, declared string) (plugins []string) {
	plugins = slices.Clone(pluginOptions)
	for word := range strings.FieldsSeq(declared) {
		name, needsValue := strings.CutSuffix(word, "=")
		if slices.ContainsFunc(table.Options, func(o option.Option) bool { return o.Long == name }) {
			continue
		}
		added := option.Option{Long: name, Arity: option.Optional, Repeats: true}
		if needsValue {
			added.Arity = option.Required
		}
		table.Options, plugins = append(table.Options, added), append(plugins, name)
	}
	for i, o := range table.Options {
		if slices.Contains(plugins, o.Long) {
			table.Options[i].Refused, table.Options[i].Repeats = "", true
		} else if slices.Contains(allocationOptions, o.Long) {
			table.Options[i].Refused = ""
		}
	}
	return plugins
}

// spell returns the chosen options as words of a command line.
func spell(set *option.Set, isChosen func(name string) bool) (words []string) {
	for _, name := range set.Names() {
		if !isChosen(name) {
			continue
		}
		given, _ := set.Get(name)
		for _, text := range set.All(name) {
			switch {
			case given.Option.Arity == option.None && given.Given: // A variable has turned a container's switch off, and still does.
			case given.Given || given.Option.Arity == option.Required:
				words = append(words, "--"+name+"="+text)
			default:
				words = append(words, given.Option.Spelled())
			}
		}
	}
	return words
}
