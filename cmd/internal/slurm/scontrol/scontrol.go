package scontrol

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
)

const operands = "[COMMAND [ARGUMENTS...]]"

// Table is the option table of scontrol.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	const oneCluster = "there is one cluster here, and no federation"
	return &option.Table{Options: []option.Option{
		{Long: "all", Short: 'a', Arity: none, Help: "also hidden partitions", Env: "SCONTROL_ALL"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAMES", Help: "must name this cluster, or all", Env: "SLURM_CLUSTERS"},
		{Long: "details", Short: 'd', Arity: none, Help: "more details"},
		{Long: "federation", Arity: none, Help: "the federation", Harmless: oneCluster, Env: "SCONTROL_FEDERATION"},
		{Long: "future", Short: 'F', Arity: none, Help: "also nodes that do not exist yet", Harmless: "nodes exist when they have joined", Env: "SCONTROL_FUTURE"},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "hide", Arity: none, Help: "leave out hidden partitions"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "show as JSON"},
		{Long: "local", Arity: none, Help: "this cluster only", Harmless: oneCluster, Env: "SCONTROL_LOCAL"},
		{Long: "oneliner", Short: 'o', Arity: none, Help: "a line for each object"},
		{Long: "quiet", Short: 'Q', Arity: none, Help: "no messages besides errors", Harmless: "there are no others"},
		{Long: "sibling", Arity: none, Help: "jobs of other clusters", Harmless: oneCluster, Env: "SCONTROL_SIB"},
		{Long: "uid", Short: 'u', Arity: required, Refused: "changes are made as the user who asks"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "first list the options in force, on stderr"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

// call is one call of scontrol.
type call struct {
	// gaveTotalCPUs is set by an update with NumCPUs.
	gaveTotalCPUs bool

	s       *session.Session
	options *option.Set
	words   []string // after the command
	// jobCommand is the name of a command that changes a list of jobs, such as "hold"; empty for others.
	jobCommand string
}

// verb is a command of scontrol.
type verb struct {
	name   string
	run    func(context.Context, *call) error
	refuse string
}

// verbs are the commands and what runs for each; a sentence alone refuses by name.
var verbs = []verb{
	{name: "show", run: show},
	{name: "hold", run: hold},
	{name: "uhold", run: hold},
	{name: "release", run: release},
	{name: "requeue", run: requeue},
	{name: "requeuehold", run: requeueHold},
	{name: "update", run: update},
	{name: "ping", run: ping},
	{name: "version", run: sayVersion},
	{name: "help"}, // needs this table itself: see dispatch
	{name: "write", run: write},
	{name: "abort", refuse: "stop controllers with the service manager of their hosts"},
	{name: "cancel_reboot", run: cancelReboot},
	{name: "cluster", refuse: "there is one cluster here"},
	{name: "completing", run: completing},
	{name: "create", run: create},
	{name: "delete", run: deleteObject},
	{name: "errnumstr", refuse: "errors carry a message and a reason code instead of a number"},
	{name: "fsdampeningfactor", refuse: "fair share is by Fair Tree, which has no such factor"},
	{name: "listjobs", run: listJobs},
	{name: "listpids", refuse: "use sstat --pidformat"},
	{name: "liststeps", refuse: "use squeue --steps"},
	{name: "notify", run: notify},
	{name: "pidinfo", run: pidInfo},
	{name: "power", refuse: "start and release the nodes of a pool with `muster pools up` and `muster pools down`"},
	{name: "reboot", run: reboot},
	{name: "reconfigure", run: reconfigure},
	{name: "resume", run: resume},
	{name: "schedloglevel", refuse: "the log level is a setting of each controller"},
	{name: "setdebug", refuse: "the log level is a setting of each controller"},
	{name: "setdebugflags", refuse: "the log level is a setting of each controller"},
	{name: "shutdown", refuse: "stop controllers with the service manager of their hosts"},
	{name: "suspend", run: suspend},
	{name: "takeover", refuse: "controllers agree on a leader by themselves; move it with `muster cluster transfer`"},
	{name: "token", run: token},
	{name: "top", run: top},
	{name: "wait_job", run: waitJob},
}

// errSilent is an error that has been said.
var errSilent = errors.New("said already")

// Run is the command. It returns 0, or 1 if something was refused or could not be asked.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, words, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	switch {
	case o.Has("help"):
		fmt.Fprint(s.Stdout, helpText(s.Program))
		return 0
	case o.Has("version"):
		s.Version()
		return 0
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	options := o.Over(env)
	if options.Has("verbose") {
		fmt.Fprint(s.Stderr, table.Describe(options))
	}
	if len(words) == 0 {
		return s.ReadCommands(ctx, func(words []string) int { return runLine(ctx, s, options, words) })
	}
	return runCommand(ctx, s, options, words)
}

// runLine runs a line of the interactive mode. The name of an option turns it on for the lines that follow.
func runLine(ctx context.Context, s *session.Session, options *option.Set, words []string) int {
	name := strings.ToLower(words[0])
	if len(words) > 1 || !slices.Contains([]string{"all", "details", "hide", "oneliner", "quiet", "verbose"}, name) {
		return runCommand(ctx, s, options, words)
	}
	if err := options.Add(Table(), name, ""); err != nil {
		return s.Wrong(err)
	}
	return 0
}

func runCommand(ctx context.Context, s *session.Session, options *option.Set, words []string) int {
	c := &call{s: s, options: options, words: words[1:]}
	if err := c.dispatch(ctx, strings.ToLower(words[0])); err != nil {
		if !errors.Is(err, errSilent) {
			s.Errorf("%v", err)
		}
		return 1
	}
	return 0
}

// dispatch finds a command by its name or a unique prefix.
func (c *call) dispatch(ctx context.Context, word string) error {
	found := -1
	for i, v := range verbs {
		switch {
		case v.name == word:
			found = i
		case strings.HasPrefix(v.name, word) && len(word) > 2 && found < 0:
			found = i
			for _, other := range verbs[i+1:] {
				if strings.HasPrefix(other.name, word) && !strings.HasPrefix(other.name, v.name) {
					return fmt.Errorf("ambiguous keyword: %s", word)
				}
			}
		}
		if v.name == word {
			break
		}
	}
	switch {
	case found < 0:
		fmt.Fprintf(c.s.Stderr, "invalid keyword: %s\n", word)
		return errSilent
	case verbs[found].refuse != "":
		return fmt.Errorf("%s is not supported yet: %s", verbs[found].name, verbs[found].refuse)
	case verbs[found].run == nil:
		fmt.Fprint(c.s.Stdout, helpText(c.s.Program))
		return nil
	}
	return verbs[found].run(ctx, c)
}

// cluster opens the cluster and checks --clusters.
func (c *call) cluster(ctx context.Context) (session.Cluster, error) {
	cluster, err := c.s.Cluster(ctx)
	if err != nil {
		return nil, errors.New(c.s.Sentence(err))
	}
	if list := c.options.Text("clusters"); !session.AsksFor(list, cluster) {
		return nil, session.UnknownCluster(list, cluster.ClusterName())
	}
	return cluster, nil
}

func sayVersion(_ context.Context, c *call) error {
	c.s.Version()
	return nil
}

func helpText(program string) string {
	var supported, refused []string
	for _, v := range verbs {
		if v.refuse == "" {
			supported = append(supported, v.name)
		} else {
			refused = append(refused, v.name)
		}
	}
	slices.Sort(supported)
	return Table().Help(program, operands, "Shows and changes jobs and nodes. Without a command it reads commands from standard input. Commands: "+strings.Join(supported, " ")) +
		"\nCommands of Slurm that are refused until they are supported:\n  " + strings.Join(refused, " ") + "\n"
}
