package slurmimport

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxNodes bounds the expansion of host ranges, at the most nodes that a cluster can have.
const maxNodes = 100_000

// AgentOptions are options of muster-agent. The JSON keys are the flags' names.
type AgentOptions struct {
	CoresAsCPUs   bool     `json:"cores-as-cpus,omitempty"`
	Features      string   `json:"features,omitempty"`
	GPUType       string   `json:"gpu-type,omitempty"`
	Gres          []string `json:"gres,omitempty"`
	RealMemory    string   `json:"real-memory,omitempty"`
	RebootProgram string   `json:"reboot-program,omitempty"`
	TmpFS         string   `json:"tmp-fs,omitempty"`
}

// AgentGroup is a set of nodes with the same options.
type AgentGroup struct {
	// Nodes is a host list.
	Nodes   string       `json:"nodes"`
	Options AgentOptions `json:"options"`
}

type node struct {
	name    string
	options AgentOptions
	// line is its NodeName line, with the defaults.
	line statement
}

// gresLine is a line of gres.conf.
type gresLine struct {
	statement
	// nodes is nil for a line that holds on every node.
	nodes map[string]bool
}

func (im *importer) convertNodes(statements, gresConf []statement) {
	gresLines := im.gresLines(gresConf)
	seen := map[string]bool{}
	for _, s := range withDefaults(statements, "NodeName", nodeScope) {
		names, err := notation.Expand(s[0].value)
		if err == nil && len(im.nodes)+len(names) > maxNodes {
			err = fmt.Errorf("a cluster has at most %d nodes", maxNodes)
		}
		if err != nil {
			im.note(NotCarried, s[0], "%v", err)
			continue
		}
		options := AgentOptions{Features: s.take("Feature", "Features").text(), RealMemory: im.realMemory(s)}
		options.CoresAsCPUs, options.GPUType = im.countsCores(s), im.gpuType(s.find("Gres"))
		for _, name := range names {
			if seen[name] {
				im.note(NotCarried, s[0], "some of the nodes are defined already; the first definition is used")
				continue
			}
			seen[name] = true
			options.Gres = im.nodeGres(name, s.take("Gres"), gresLines)
			im.nodes = append(im.nodes, &node{name: name, options: options, line: s})
		}
	}
	for _, line := range gresLines {
		if !line.find("Name").taken {
			im.noteAll(NotCarried, line.statement, "no node has this GRES in slurm.conf, or it cannot be converted")
		}
	}
}

// countsCores reports whether a node's CPUs are its cores, as they are in Slurm if CPUs leaves out the threads. It notes a number of
// CPUs that the agent may not arrive at.
func (im *importer) countsCores(s statement) bool {
	factor := func(keys ...string) uint64 { return uint64(max(1, im.number(s.find(keys...)))) }
	sockets := cmp.Or(uint64(im.number(s.find("Sockets"))), factor("Boards")*factor("SocketsPerBoard"))
	cores, threads := sockets*factor("CoresPerSocket"), factor("ThreadsPerCore")
	given := s.find("CPUs", "Procs")
	cpus := cmp.Or(uint64(im.number(given)), cores*threads)
	switch {
	case threads > 1 && cpus == cores:
		s.take("CPUs", "Procs")
		return true
	case threads > 1 && cpus == cores*threads:
		if !strings.Contains(strings.ToLower(im.globals.find("SelectTypeParameters").text()), "cr_cpu") {
			im.note(Changed, s.find("ThreadsPerCore"), "Slurm rounds a job's CPUs on a node up to whole cores; Muster allocates single threads")
		}
	default:
		if origin := cmp.Or(given, s.find("CoresPerSocket", "Sockets", "SocketsPerBoard")); origin != nil {
			im.note(Changed, origin, `the agent offers every hardware thread; if "nproc --all" prints more than the line has, see its cores-as-cpus`)
		}
	}
	return false
}

// gpuTypesIn returns the types of the GPUs in a node's Gres. That of GPUs without one is empty.
func gpuTypesIn(gres *field) (types []string) {
	for entry := range strings.SplitSeq(strings.ToLower(gres.text()), ",") {
		if name, kind, count := splitGres(entry); name == "gpu" && count != "0" && !slices.Contains(types, kind) {
			types = append(types, kind)
		}
	}
	return types
}

// gpuType returns the name by which jobs ask for a node's GPUs; empty leaves it to the agent.
func (im *importer) gpuType(gres *field) string {
	types := gpuTypesIn(gres)
	if len(types) > 1 {
		im.note(Changed, gres, `several types of GPU on a node are detected; check that "sinfo -o %%G" shows the names that job scripts use`)
	}
	if len(types) != 1 {
		return ""
	}
	return types[0]
}

// realMemory returns the memory that jobs may have.
func (im *importer) realMemory(s statement) string {
	total, reserve := s.take("RealMemory"), s.take("MemSpecLimit")
	totalMB, reserveMB := im.number(total), im.number(reserve)
	if reserve != nil && reserveMB >= totalMB {
		im.note(NotCarried, reserve, "it needs a larger RealMemory; the agent keeps a reserve of its own")
		reserveMB = 0
	}
	if totalMB == 0 {
		return ""
	}
	return config.FormatMemory(uint64(totalMB - reserveMB))
}

// number returns the value of a field; 0 if it is nil or no number.
func (im *importer) number(f *field) uint32 {
	if f == nil {
		return 0
	}
	number, err := partition.ParseNumber(f.value)
	if err != nil {
		im.note(NotCarried, f, "%v", err)
	}
	return number
}

// gresLines returns the lines of gres.conf about devices other than GPUs.
func (im *importer) gresLines(statements []statement) []gresLine {
	var lines []gresLine
	for _, s := range statements {
		name := s.find("Name")
		if name == nil {
			s.take("NodeName")
			continue
		}
		if strings.EqualFold(name.value, "gpu") {
			im.noteAll(NotNeeded, s, "the agent detects GPUs with their types, files and cores")
			continue
		}
		line := gresLine{statement: s}
		if f := s.take("NodeName"); f != nil {
			names, err := notation.Expand(f.value)
			if err != nil {
				im.noteAll(NotCarried, s, err.Error())
				continue
			}
			line.nodes = map[string]bool{}
			for _, name := range names {
				line.nodes[name] = true
			}
		}
		lines = append(lines, line)
	}
	return lines
}

// nodeGres converts a node's "gpu:a100:8,ib:2" into values of the agent's --gres.
func (im *importer) nodeGres(node string, f *field, lines []gresLine) []string {
	var options []string
	for entry := range strings.SplitSeq(f.text(), ",") {
		name, kind, count := splitGres(entry)
		switch {
		case name == "" || strings.HasSuffix(name, ")") || count == "0":
		case strings.EqualFold(name, "gpu") && kind == "":
			im.note(NotNeeded, f, "the agent detects GPUs with their types, files and cores")
		case strings.EqualFold(name, "gpu"): // See gpuType.
		case name == "mps" || name == "shard":
			im.note(NotCarried, f, "GPUs are not shared by %s", name)
		case strings.Contains(entry, ":no_consume"):
			im.note(NotCarried, f, "GRES are always consumed; make %s a feature", name)
		default:
			option, err := gresOption(name, kind, count, linesFor(lines, node, name, kind))
			if err != nil {
				im.note(NotCarried, f, "%v", err)
				continue
			}
			options = append(options, option)
		}
	}
	return options
}

// splitGres reads NAME[:TYPE][:COUNT].
func splitGres(entry string) (name, kind, count string) {
	entry, _, _ = strings.Cut(entry, "(") // scontrol appends the sockets: "gpu:8(S:0-1)"
	parts := strings.Split(entry, ":")
	name, count = parts[0], "1"
	for _, part := range parts[1:] {
		if isCount(part) {
			count = part
		} else {
			kind = part
		}
	}
	return name, kind, count
}

func isCount(text string) bool {
	_, err := strconv.ParseUint(strings.TrimRight(text, "kKmMgGtTpP"), 10, 64)
	return err == nil
}

func linesFor(lines []gresLine, node, name, kind string) []gresLine {
	return slices.DeleteFunc(slices.Clone(lines), func(line gresLine) bool {
		onNode := line.nodes == nil || line.nodes[node]
		ofKind := kind == "" || strings.EqualFold(line.find("Type").text(), kind)
		return !onNode || !ofKind || !strings.EqualFold(line.find("Name").text(), name)
	})
}

// gresOption returns NAME[:TYPE]=COUNT[:FILES], if the agent accepts it.
func gresOption(name, kind, count string, lines []gresLine) (string, error) {
	var files []string
	for _, line := range lines {
		kind = cmp.Or(kind, line.find("Type").text())
		if f := line.find("File"); f != nil {
			files = append(files, f.value)
		}
	}
	if number, err := partition.ParseNumber(count); err == nil {
		count = strconv.Itoa(int(number))
	}
	option, words := name, "Name="+name+" Count="+count
	if kind != "" {
		option, words = option+":"+kind, words+" Type="+kind
	}
	option += "=" + count
	if list := strings.Join(files, ","); list != "" {
		option, words = option+":"+list, words+" File="+list
	}
	if _, err := gpu.ParseGres(words); err != nil {
		return "", err
	}
	for _, line := range lines {
		for _, key := range []string{"Name", "Type", "Count", "File"} {
			line.take(key)
		}
	}
	return option, nil
}

// agentGroups returns the nodes that need options, in the order of slurm.conf.
func (im *importer) agentGroups() []AgentGroup {
	var reboot, tmpFS string
	if len(im.nodes) > 0 {
		reboot = im.globals.take("RebootProgram").text()
		tmpFS = im.globals.take("TmpFS").text()
	}
	var groups []AgentGroup
	members := map[string][]string{}
	for _, n := range im.nodes {
		n.options.RebootProgram, n.options.TmpFS = reboot, tmpFS
		key := fmt.Sprintf("%#v", n.options)
		if members[key] == nil && key != fmt.Sprintf("%#v", AgentOptions{}) {
			groups = append(groups, AgentGroup{Options: n.options})
		}
		members[key] = append(members[key], n.name)
	}
	for i := range groups {
		groups[i].Nodes = foldSet(members[fmt.Sprintf("%#v", groups[i].Options)])
	}
	return groups
}

func foldSet(names []string) string {
	notation.Sort(names)
	return notation.Fold(slices.Compact(names))
}
