package sinfo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the option table of sinfo.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	const oneCluster = "there is one cluster here, and no federation"
	return &option.Table{Options: []option.Option{
		{Long: "all", Short: 'a', Arity: none, Help: "all partitions", Env: "SINFO_ALL"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAMES", Help: "must name this cluster, or all", Env: "SLURM_CLUSTERS"},
		{Long: "dead", Short: 'd', Arity: none, Help: "nodes that do not answer"},
		{Long: "exact", Short: 'e', Arity: none, Help: "do not put nodes of different sizes in one line"},
		{Long: "federation", Arity: none, Help: "all clusters of the federation", Harmless: oneCluster, Env: "SINFO_FEDERATION"},
		{Long: "format", Short: 'o', Arity: required, Meta: "FORMAT", Help: "columns by letters, as \"%N %.6D %t\"", Env: "SINFO_FORMAT"},
		{Long: "Format", Short: 'O', Arity: required, Meta: "FIELDS", Help: "columns by names, as NodeHost:20,StateLong"},
		{Long: "future", Short: 'F', Arity: none, Help: "also nodes that do not exist yet", Harmless: "nodes exist when they have joined"},
		{Long: "help", Arity: none, Help: "this text"},
		{Long: "helpformat", Arity: none, Help: "the letters of --format"},
		{Long: "helpFormat", Arity: none, Help: "the names of --Format"},
		{Long: "helpstate", Arity: none, Help: "the words of --states"},
		{Long: "hide", Arity: none, Help: "leave out hidden partitions"},
		{Long: "iterate", Short: 'i', Arity: required, Meta: "SECONDS", Help: "list again and again"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "everything, as JSON"},
		{Long: "list-reasons", Short: 'R', Arity: none, Help: "why nodes are down or drained"},
		{Long: "local", Arity: none, Help: "this cluster only", Harmless: oneCluster, Env: "SINFO_LOCAL"},
		{Long: "long", Short: 'l', Arity: none, Help: "more columns"},
		{Long: "noconvert", Arity: none, Help: "sizes in MiB", Harmless: "they always are"},
		{Long: "Node", Short: 'N', Arity: none, Help: "a line for each node"},
		{Long: "nodes", Short: 'n', Arity: required, Meta: "HOSTS", Help: "these nodes"},
		{Long: "noheader", Short: 'h', Arity: none, Help: "no line of headers"},
		{Long: "partition", Short: 'p', Arity: required, Meta: "NAMES", Help: "these partitions", Env: "SINFO_PARTITION"},
		{Long: "reservation", Short: 'T', Arity: none, Help: "reservations"},
		{Long: "responding", Short: 'r', Arity: none, Help: "nodes that answer"},
		{Long: "sort", Short: 'S', Arity: required, Meta: "LETTERS", Help: "order, as #P,-t", Env: "SINFO_SORT"},
		{Long: "states", Short: 't', Arity: required, Meta: "STATES", Help: "nodes in these states (idle, mix, alloc, drain, down, comp)"},
		{Long: "summarize", Short: 's', Arity: none, Help: "a line for each partition"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "first list the options in force"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

// query is what a command line asks for.
type query struct {
	options    *option.Set
	nodes      record.NodeSet
	partitions []string
	states     [][]string // any of these, each with all of its words
	layout     format.Layout[*group]
	how        grouping
	sort       string
	every      time.Duration
	unknown    []string
}

// Run is the command. It returns 0, or 1 if words cannot be parsed or the cluster cannot be asked.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, words, err := table.Parse(s.Args)
	if err == nil && len(words) > 0 {
		err = &option.UsageError{Text: fmt.Sprintf("Unrecognized option: %s", words[0])}
	}
	if err != nil {
		return s.Wrong(err)
	}
	switch {
	case s.Texts(table, o, "", "Lists partitions and nodes."):
		return 0
	case o.Has("helpformat"):
		format.LetterList(s.Stdout, letters)
		return 0
	case o.Has("helpFormat"):
		format.WordList(s.Stdout, maps.Keys(namedFields()))
		return 0
	case o.Has("helpstate"):
		format.WordList(s.Stdout, maps.Keys(knownStates))
		return 0
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return s.Wrong(err)
	}
	q := &query{options: o.Over(env)}
	if err := q.parse(s); err != nil {
		return s.Wrong(err)
	}
	if q.options.Has("verbose") && !q.options.Has("json") {
		fmt.Fprint(s.Stdout, table.Describe(q.options))
	}
	if o.Has("reservation") {
		return reservations(ctx, s, o)
	}
	for _, name := range q.unknown {
		s.Errorf("Invalid node format specification: %s", name)
	}
	return session.Iterate(ctx, q.every, func() int { return q.list(ctx, s) })
}

func (q *query) parse(s *session.Session) (err error) {
	o := q.options
	if v, ok := o.Get("nodes"); ok {
		hosts, err := value.Hosts(v.Text)
		if err != nil {
			return err
		}
		q.nodes = record.NewNodeSet(hosts)
	}
	if v, ok := o.Get("partition"); ok {
		q.partitions = strings.Split(v.Text, ",")
	}
	if v, ok := o.Get("states"); ok {
		for _, term := range strings.FieldsFunc(strings.ToLower(v.Text), func(c rune) bool { return c == ',' || c == '|' }) {
			words := strings.Split(strings.ReplaceAll(term, "+", "&"), "&")
			for _, word := range words {
				if name, _ := cutStateSuffix(word); !knownStates[name] {
					return fmt.Errorf("Bad state string: \"%s\"", word)
				}
			}
			q.states = append(q.states, words)
		}
	}
	if q.every, err = session.ParseIterate(o); err != nil {
		return err
	}
	if err := document.ChooseParser(s, o); err != nil {
		return err
	}
	if v, ok := o.Get("Format"); ok && !namesAllFields(v.Text) {
		if err := q.useNames(v.Text); err != nil {
			return err
		}
	}
	_, err = format.SortKeys(o.Text("sort"), isLetter)
	return err
}

// knownStates are the words of -t; those that no node of Muster is ever in select nothing.
var knownStates = map[string]bool{
	"all": true, "alloc": true, "allocated": true, "comp": true, "completing": true, "down": true, "drain": true, "drained": true,
	"drng": true, "draining": true, "idle": true, "mix": true, "mixed": true, "no_respond": true, "unk": true, "unknown": true, "fail": true,
	"failing": true, "future": true, "futr": true, "maint": true, "perfctrs": true, "npc": true, "planned": true, "power_down": true, "powering_down": true,
	"powered_down": true, "power_up": true, "powering_up": true, "reboot_issued": true, "reboot_requested": true, "resv": true,
	"reserved": true, "blocked": true, "cloud": true, "inval": true, "reboot": true, "reboot^": true,
}

// suffixStates are the states that the last character of a word such as "idle~" stands for.
var suffixStates = map[string]string{"*": "no_respond", "~": "powered_down", "#": "powering_up", "%": "powering_down", "!": "power_down"}

// cutStateSuffix splits "idle~" into "idle" and "powered_down".
func cutStateSuffix(word string) (name, suffixState string) {
	for suffix, state := range suffixStates {
		if name, found := strings.CutSuffix(word, suffix); found {
			return name, state
		}
	}
	return word, ""
}

// inState tells whether a node is in a state by one of its words.
func inState(s record.NodeState, word string) bool {
	name, suffixState := cutStateSuffix(word)
	if suffixState != "" && !inState(s, suffixState) {
		return false
	}
	switch name {
	case "cloud":
		return s.IsInPool()
	case "power_down", "powered_down", "powering_down", "powering_up":
		return strings.EqualFold(s.PowerFlag(), name)
	case "power_up":
		return s.Power == apiv1.PowerState_POWER_STATE_STARTING
	case "all":
		return true
	case "alloc", "allocated":
		return s.Base == "ALLOCATED"
	case "mix", "mixed":
		return s.Base == "MIXED"
	case "idle":
		return s.Base == "IDLE" && !s.Drain
	case "down":
		return s.Base == "DOWN"
	case "drain":
		return s.Drain
	case "drained":
		return s.Drain && !s.Busy
	case "drng", "draining":
		return s.Drain && s.Busy
	case "comp", "completing":
		return s.Completing
	case "no_respond":
		return s.Silent
	case "reboot_requested", "reboot":
		return s.RebootRequested
	case "reboot_issued", "reboot^":
		return s.RebootIssued
	case "maint":
		return s.Maintenance
	case "resv", "reserved":
		return s.Reserved
	}
	return false
}

// keep is the filter of nodes; nil asks for a partition without nodes.
func (q *query) keep(n *apiv1.Node, state record.NodeState) bool {
	if n == nil {
		return q.nodes == nil && q.states == nil && !q.options.Has("dead") && !q.options.Has("list-reasons") && !q.options.Has("Node")
	}
	if q.nodes != nil && !q.nodes[n.GetSpec().GetName()] {
		return false
	}
	isMerelyOff := state.IsPoweredOff() && !state.Drain
	switch {
	case q.options.Has("dead") && !state.Silent, q.options.Has("responding") && state.Silent,
		q.options.Has("list-reasons") && (n.GetReason() == "" || isMerelyOff):
		return false
	}
	if q.states == nil {
		return true
	}
	return slices.ContainsFunc(q.states, func(words []string) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return !inState(state, word) })
	})
}

// choose picks the layout; widths of partitions and nodes follow their names.
func (q *query) choose(list *fetch.Nodes) error {
	o := q.options
	part, node := len("PARTITION"), len("NODELIST")
	for _, p := range list.Partitions {
		part = max(part, len(p.GetName())+1)
	}
	for _, n := range list.Nodes {
		node = max(node, len(n.GetSpec().GetName()))
	}
	P, N := strconv.Itoa(part), strconv.Itoa(node+1)
	text := "%" + P + "P %.5a %.10l %.6D %.6t %N"
	q.sort = "#P,-t"
	switch {
	case o.Has("list-reasons") && o.Has("long"):
		text, q.sort = "%20E %12U %19H %6t %N", "-t"
	case o.Has("list-reasons"):
		text, q.sort = "%20E %9u %19H %N", "-t"
	case o.Has("Node") && o.Has("long"):
		text, q.sort = "%"+N+"N %.6D %."+P+"P %.11T %4c %.8z %.6m %.8d %.6w %.8f %20E", "N"
	case o.Has("Node"):
		text, q.sort = "%"+N+"N %.6D %."+P+"P %6t", "N"
	case o.Has("summarize"):
		text = "%" + P + "P %.5a %.10l %.16F %N"
	case o.Has("long"):
		text = "%" + P + "P %.5a %.10l %.10s %.4r %.8h %.10g %.6D %.11T %.11i %N"
	}
	if v, ok := o.Get("sort"); ok {
		q.sort = v.Text
	}
	q.how = grouping{single: o.Has("Node")}
	if v, ok := o.Get("format"); ok {
		text = format.ExpandAll(v.Text, letters)
	}
	if namesAllFields(o.Text("Format")) {
		text = format.ExpandAll("%all", letters)
	}
	if err := q.useLetters(text); err != nil {
		return err
	}
	if v, ok := o.Get("Format"); ok && !namesAllFields(v.Text) {
		return q.useNames(v.Text)
	}
	return nil
}

// namesAllFields recognises "-O All", which means "-o %all".
func namesAllFields(names string) bool { return strings.EqualFold(names, "all") }

// useLetters makes the layout of -o and groups by its columns.
func (q *query) useLetters(text string) error {
	var err error
	if q.layout, err = format.Letters(text, letters); err != nil {
		return err
	}
	for letter := range lettersOf(text) {
		q.group(letters[letter], roles[letter])
	}
	return nil
}

func (q *query) group(f field, r role) {
	switch r {
	case ofPart:
		q.how.parts = true
	case tells:
		q.how.keys = append(q.how.keys, f.Value)
	case measures:
		if q.options.Has("exact") {
			q.how.keys = append(q.how.keys, f.Value)
		}
	case sums:
	}
}

// lettersOf lists the letters of a format.
func lettersOf(text string) map[byte]bool {
	found := map[byte]bool{}
	for _, part := range strings.Split(text, "%")[1:] {
		part = strings.TrimLeft(part, ".0123456789")
		if part != "" {
			if _, ok := letters[part[0]]; ok {
				found[part[0]] = true
			}
		}
	}
	return found
}

// namedFields are all fields of -O.
func namedFields() map[string]field {
	known := maps.Clone(ownNames)
	for name, letter := range byName {
		known[name] = letters[letter]
	}
	return known
}

// useNames makes the layout of -O and groups by its columns.
func (q *query) useNames(text string) error {
	var err error
	if q.layout, q.unknown, err = format.Names(text, namedFields()); err != nil {
		return err
	}
	q.how = grouping{single: q.options.Has("Node")}
	for item := range strings.SplitSeq(text, ",") {
		name, _, _ := strings.Cut(item, ":")
		name = format.Normal(strings.TrimSpace(name))
		if letter, ok := byName[name]; ok {
			q.group(letters[letter], roles[letter])
		} else if f, ok := ownNames[name]; ok {
			q.group(f, tells)
		}
	}
	return nil
}

// list asks once and prints.
func (q *query) list(ctx context.Context, s *session.Session) int {
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_partitions", err))
	}
	if !s.CheckCluster(q.options.Text("clusters"), cluster) {
		return 1
	}
	list, err := fetch.ListNodesOrStale(ctx, cluster, q.needsLoads(), s.Stderr)
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_partitions", err))
	}
	for _, n := range list.Nodes {
		record.ExplainHardware(n)
		if !q.options.Has("list-reasons") { // A node that merely waits for a reboot is in service.
			record.ExplainReboot(n)
		}
	}
	if err := q.choose(list); err != nil {
		return s.Wrong(err)
	}
	if q.options.Has("json") {
		q.how = grouping{parts: true, keys: []func(*group) string{stateText(record.NodeState.Long), letters['G'].Value, letters['E'].Value,
			letters['f'].Value, letters['i'].Value, ownNames["comment"].Value, ownNames["extra"].Value}, single: q.options.Has("Node")}
	}
	var settings *apiv1.Settings
	if q.options.Has("json") || strings.Contains(q.sort, "M") || slices.ContainsFunc(q.layout.Columns, func(c format.Column[*group]) bool { return c.Field.Header == letters['M'].Header }) {
		if settings, err = fetch.Settings(ctx, cluster, list.Read); err != nil {
			return s.Fail(fetch.Error("slurm_load_partitions", err))
		}
	}
	if q.partitions == nil {
		list.Partitions = slices.DeleteFunc(list.Partitions, func(p *apiv1.Partition) bool { return record.IsHidden(p, q.options, s.UID) })
	}
	groups := q.how.gather(list, settings, cluster.ClusterName(), q.partitions, q.keep)
	order(groups, q.sort)
	times := s.TimeFormat() // set after sorting, which needs the standard form
	for _, g := range groups {
		g.times = times
	}
	if q.options.Has("json") {
		return writeJSON(s, groups, cluster.ClusterName())
	}
	var out []byte
	if len(q.unknown) > 0 && len(q.layout.Columns) == 0 {
		return 0
	}
	if q.every > 0 || q.options.Has("long") {
		out = append(out, list.Now.Format("Mon Jan 02 15:04:05 2006\n")...)
	}
	if q.options.Has("clusters") {
		out = append(out, "CLUSTER: "+cluster.ClusterName()+"\n"...)
	}
	if !q.options.Has("noheader") {
		out = q.layout.AppendHeader(out)
	}
	for _, g := range groups {
		out = q.layout.AppendRow(out, g)
	}
	if _, err := s.Stdout.Write(out); err != nil {
		return 1
	}
	return 0
}
