package sacctmgr

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// decide is how long a change waits to be confirmed, as in Slurm.
const decide = 30 * time.Second

// Table is the table of sacctmgr.
func Table() *option.Table {
	const none, optional = option.None, option.Optional
	return &option.Table{Options: []option.Option{
		{Long: "associations", Short: 's', Arity: none, Help: "show users or accounts with their associations"},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "immediate", Short: 'i', Arity: none, Help: "change without asking"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "show everything as JSON"},
		{Long: "noheader", Short: 'n', Arity: none, Help: "no lines of headers"},
		{Long: "oneliner", Short: 'o', Arity: none, Help: "one line for each", Harmless: "every row is one line"},
		{Long: "parsable", Short: 'p', Arity: none, Help: "columns with | after each"},
		{Long: "parsable2", Short: 'P', Arity: none, Help: "columns with | between them"},
		{Long: "quiet", Short: 'Q', Arity: none, Help: "say nothing but errors"},
		{Long: "readonly", Short: 'r', Arity: none, Help: "refuse changes"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "first list the options in force, on stderr"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

const operands = "[VERB ENTITY ...]"

const purpose = `Manages accounts, users and QOS.

  add account|user|qos NAMES [KEY=VALUE...]
  modify account|user|qos [where] NAMES [KEY=VALUE...] set KEY=VALUE...
  modify job jobid=ID set Comment=TEXT|Extra=TEXT|DerivedExitCode=N
  delete account|user|qos [where] NAMES [KEY=VALUE...]
  add|delete coordinator account=ACCOUNTS names=USERS
  show account|user|qos|association [where] [NAMES] [KEY=VALUE...] [format=FIELDS]
  show cluster|config|tres
  show event [Nodes=LIST] [Start=TIME] [End=TIME] [All_Time] [States=DOWN,DRAIN] [format=FIELDS]
  dump CLUSTER [file=FILE]
  load file=FILE [cluster=CLUSTER] [clean]
  ping

Without a command it reads commands from standard input.`

// verbs and entities with the fewest letters that name them.
var (
	verbs = []keyword{
		{"add", 3, "", ""}, {"create", 1, "add", ""}, {"modify", 1, "", ""}, {"update", 1, "modify", ""}, {"delete", 1, "", ""}, {"remove", 1, "delete", ""},
		{"show", 2, "", ""}, {"list", 1, "show", ""}, {"dump", 2, "", ""}, {"load", 2, "", ""},
		{"ping", 4, "", ""}, {"help", 1, "", ""}, {"version", 4, "", ""},
	}
	entities = []keyword{
		{"accounts", 2, "", ""}, {"acct", 4, "accounts", ""}, {"users", 1, "", ""}, {"qos", 1, "", ""}, {"associations", 2, "", ""},
		{"coordinators", 2, "", ""}, {"clusters", 2, "", ""}, {"configuration", 3, "", ""}, {"tres", 3, "", ""},
		{"events", 1, "", ""},
	}
)

func verbOf(word string) string {
	verb, _ := findKeyword(verbs, strings.ToLower(word))
	return verb.means
}

func entityOf(word string) string {
	entity, _ := findKeyword(entities, strings.ToLower(word))
	return entity.means
}

// call is one call of the command.
type call struct {
	s       *session.Session
	options *option.Set
	cluster session.Cluster
	// have is what there is; request what is to change.
	have    *apiv1.ListAccountsResponse
	request *apiv1.ChangeAccountsRequest
	out     strings.Builder

	known, changed accountIndex // of have and of request
}

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, words, err := table.Parse(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	if s.Texts(table, o, operands, purpose) {
		return 0
	}
	if err := document.ChooseParser(s, o); err != nil {
		return s.Wrong(err)
	}
	if o.Has("verbose") {
		fmt.Fprint(s.Stderr, table.Describe(o))
	}
	if len(words) == 0 {
		return s.ReadCommands(ctx, func(words []string) int { return runLine(ctx, s, o, words) })
	}
	return runCommand(ctx, s, o, words)
}

// runLine runs a line of the interactive mode, which may have options of its own.
func runLine(ctx context.Context, s *session.Session, common *option.Set, line []string) int {
	own, words, err := Table().Parse(line)
	if err == nil && len(words) == 0 {
		err = errors.New("the line has no command; try: help")
	}
	if err != nil {
		return s.Wrong(err)
	}
	return runCommand(ctx, s, own.Over(common), words)
}

func runCommand(ctx context.Context, s *session.Session, o *option.Set, words []string) int {
	verb := verbOf(words[0])
	switch verb {
	case "":
		fmt.Fprintf(s.Stderr, "invalid keyword: %s\n", words[0])
		return 1
	case "help":
		fmt.Fprint(s.Stdout, Table().Help(s.Program, operands, purpose))
		return 0
	case "version":
		s.Version()
		return 0
	case "ping":
		return (&call{s: s}).ping(ctx)
	}
	isAboutJobs := verb == "modify" && isJobEntity(words[1:])
	if verb != "dump" && verb != "load" && !isAboutJobs && !checkEntity(s, verb, words[1:]) {
		return 1
	}
	if verb != "show" && verb != "dump" && o.Has("readonly") {
		return s.Fail("Can't run this command in readonly mode.")
	}
	var code int
	var shown string
	err := session.RetryConflicts(ctx, func() (err error) {
		c := &call{s: s, options: o, request: &apiv1.ChangeAccountsRequest{}}
		if isAboutJobs {
			code, err = c.modifyJobs(ctx, parse(words[2:]))
			return err
		}
		code, err = c.run(ctx, verb, words[1:], &shown)
		return err
	})
	if err != nil {
		s.Errorf("%s", s.Sentence(err))
	}
	return code
}

// checkEntity reports whether the first word is an entity that the verb takes, and says why not.
func checkEntity(s *session.Session, verb string, words []string) bool {
	word := ""
	if len(words) > 0 {
		word = strings.ToLower(words[0])
	}
	entity := entityOf(word)
	unsupported, isUnsupported := findKeyword(unsupportedEntities, word)
	isShownOnly := entity == "associations" || entity == "configuration" || entity == "tres" || entity == "events"
	switch {
	case isUnsupported:
		s.Errorf("%s are not supported: %s", unsupported.name, unsupported.means)
	case entity == "clusters" && verb != "show":
		s.Errorf("there is one cluster, which `muster init` created; for limits on all of it use: sacctmgr modify account root")
	case entity == "coordinators" && (verb == "show" || verb == "modify"):
		s.Errorf("coordinators are added and deleted; to list them use: sacctmgr show account withcoordinator")
	case entity == "" || (isShownOnly && verb != "show"):
		fmt.Fprintf(s.Stderr, "No valid entity in %s command\nInput line must include \"Account\", \"QOS\", or \"User\"", verb)
		if verb == "show" {
			fmt.Fprint(s.Stderr, ", or \"Association\"")
		}
		fmt.Fprintln(s.Stderr)
	default:
		return true
	}
	return false
}

// prepare fills in the request of a change. dump writes its file instead.
func (c *call) prepare(verb string, words []string) error {
	switch verb {
	case "add":
		return c.add(entityOf(words[0]), parse(words[1:]))
	case "modify":
		return c.modify(entityOf(words[0]), parse(words[1:]))
	case "delete":
		return c.remove(entityOf(words[0]), parse(words[1:]))
	}
	arguments, err := parseFileArguments(verb, words)
	if err != nil {
		return err
	}
	if verb == "load" {
		return c.load(arguments)
	}
	return c.dump(arguments)
}

// run reads the accounts and sends one change. It prints every error but the change's refusal, which it returns. shown is the
// description that the user has agreed to: a repeated change is confirmed again only if it is a different one.
func (c *call) run(ctx context.Context, verb string, words []string, shown *string) (code int, err error) {
	if c.cluster, err = c.s.Cluster(ctx); err == nil {
		c.have, err = c.cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	}
	if err != nil {
		fmt.Fprintln(c.s.Stderr, fetch.Error("sacctmgr", err))
		return 1, nil
	}
	c.withRoot()
	if verb == "show" && entityOf(words[0]) == "configuration" {
		return c.showConfig(ctx), nil
	}
	if verb == "show" && entityOf(words[0]) == "tres" {
		return c.showTres(parse(words[1:])), nil
	}
	if verb == "show" && entityOf(words[0]) == "events" {
		return c.showEvents(ctx, words[1:]), nil
	}
	if verb == "show" {
		return c.show(entityOf(words[0]), parse(words[1:])), nil
	}
	switch err := c.prepare(verb, words); {
	case errors.Is(err, errUnchanged):
		fmt.Fprintf(c.s.Stdout, " %v\n", errNothingAdded)
		return 0, nil
	case errors.Is(err, errNothingAdded), errors.Is(err, errNothingModified), errors.Is(err, errNothingDeleted):
		fmt.Fprintf(c.s.Stdout, " %v\n", err) // Configuration managers look for these words on stdout.
		return 1, nil
	case err != nil:
		fmt.Fprintf(c.s.Stderr, " %v\n", err)
		return 1, nil
	case verb == "dump":
		return 0, nil
	}
	if *shown == "" || *shown != c.out.String() {
		*shown = c.out.String()
		if !c.options.Has("quiet") {
			fmt.Fprint(c.s.Stdout, *shown)
		}
		if !c.confirmed() {
			fmt.Fprintln(c.s.Stdout, " Changes Discarded")
			return 0, nil
		}
	}
	// An unset revision would mean "any"; the zero revision means that no account has ever been changed.
	c.request.RequestId, c.request.Expected = c.s.RequestID(), cmp.Or(c.have.GetChanged(), &apiv1.Revision{})
	answer, err := c.cluster.Accounts().ChangeAccounts(ctx, c.request)
	if err != nil {
		return 1, err
	}
	for _, warning := range answer.GetWarnings() {
		fmt.Fprintln(c.s.Stderr, "sacctmgr: warning: "+warning)
	}
	return 0, nil
}

// confirmed asks whether a change is meant. Silence, and the end of the input, mean no.
func (c *call) confirmed() bool {
	if c.options.Has("immediate") {
		return true
	}
	fmt.Fprintf(c.s.Stdout, "Would you like to commit changes? (You have %.0f seconds to decide)\n(N/y): ", decide.Seconds())
	answer := make(chan string, 1)
	input := bufio.NewReader(c.s.Stdin) // in the interactive mode, the reader of commands itself
	go func() {                         // It ends with the input, or with the program.
		line, _ := input.ReadString('\n')
		answer <- strings.TrimSpace(line)
	}()
	select {
	case word := <-answer:
		return strings.EqualFold(word, "y") || strings.EqualFold(word, "yes")
	case <-time.After(decide):
		fmt.Fprintln(c.s.Stdout)
		c.s.Stdin = strings.NewReader("") // the goroutine keeps the input, so the interactive mode ends
		return false
	}
}
