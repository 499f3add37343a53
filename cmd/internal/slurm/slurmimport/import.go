package slurmimport

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Sources are the paths of Slurm's files. Only SlurmConf is required.
type Sources struct {
	SlurmConf string
	// GresConf and TopologyConf default to the files of those names beside SlurmConf. TopologyConf may be a topology.yaml.
	GresConf, TopologyConf string
	// Dump is the file that "sacctmgr dump" writes.
	Dump string
	// Qos is the output of "sacctmgr -P show qos", for releases whose dump has no QOS.
	Qos string
}

// Result is a converted configuration.
type Result struct {
	Cluster *apiv1.ClusterFile
	Agents  []AgentGroup
	// Notes are ordered by kind, file and line, after those with an effect.
	Notes []Note
}

type importer struct {
	sources   Sources
	directory string
	// clusterName is the name as far as the files have been read, for "%c".
	clusterName string
	// reading are the files whose includes are being read; files are all that were read, in order.
	reading []os.FileInfo
	files   []string
	fields  []*field

	// globals are the fields of slurm.conf that belong to no node or partition.
	globals statement
	nodes   []*node
	// sets has the nodes of each NodeSet.
	sets     map[string][]string
	cluster  *apiv1.ClusterFile
	topology topologyInUse
	// origins has the field that each setting comes from, and partitionLines the line of each partition.
	origins        map[protoreflect.Name]*field
	partitionLines map[string]statement
	notes          []Note
	noted          map[Note]bool
}

// Import converts Slurm's files. It fails only if a named file cannot be read or is of another kind.
func Import(sources Sources) (*Result, error) {
	im := &importer{
		sources: sources, directory: filepath.Dir(sources.SlurmConf),
		cluster: &apiv1.ClusterFile{Settings: &apiv1.Settings{}},
		origins: map[protoreflect.Name]*field{}, partitionLines: map[string]statement{}, noted: map[Note]bool{},
	}
	statements, err := im.readConf(sources.SlurmConf, globalScope)
	if err != nil {
		return nil, err
	}
	if len(statements) == 0 {
		return nil, fmt.Errorf("%s has no line of the form KEY=VALUE; name Slurm's slurm.conf", sources.SlurmConf)
	}
	gres, err := im.readOptional(sources.GresConf, "gres.conf", gresScope)
	if err != nil {
		return nil, err
	}
	im.collectGlobals(statements)
	im.convertNodes(statements, gres)
	im.convertPartitions(statements)
	im.convertPools()
	if err := im.importTopology(); err != nil {
		return nil, err
	}
	im.flattenFatTree()
	im.convertSettings()
	if err := im.convertAccounting(); err != nil {
		return nil, err
	}
	im.convertPriority()
	im.convertPreemption()
	im.completeQos()
	im.dropInvalid()
	im.convertNetworkRules()
	agents := im.agentGroups()
	im.noteDefaults()
	im.noteUntaken()
	if proto.Size(im.cluster.Settings) == 0 {
		im.cluster.Settings = nil
	}
	slices.SortStableFunc(im.notes, func(a, b Note) int {
		return cmp.Or(
			cmp.Compare(min(len(b.Effect), 1), min(len(a.Effect), 1)),
			cmp.Compare(slices.Index(Kinds, a.Kind), slices.Index(Kinds, b.Kind)),
			cmp.Compare(slices.Index(im.files, a.File), slices.Index(im.files, b.File)),
			cmp.Compare(a.Line, b.Line))
	})
	return &Result{Cluster: im.cluster, Agents: agents, Notes: im.notes}, nil
}

// readOptional reads the file at path, or else the one of that name beside slurm.conf if there is one.
func (im *importer) readOptional(path, name string, scope scope) ([]statement, error) {
	statements, err := im.readConf(cmp.Or(path, filepath.Join(im.directory, name)), scope)
	if path == "" && errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return statements, err
}

func (im *importer) collectGlobals(statements []statement) {
	for _, s := range statements {
		if slices.ContainsFunc([]string{"NodeName", "NodeSet", "PartitionName"}, s[0].is) {
			continue
		}
		if s[0].is("DownNodes") || s[0].is("FrontendName") {
			im.noteAll(NotCarried, s, "node states are not configuration; drain such nodes after they have joined")
			continue
		}
		for _, f := range s {
			if earlier := im.globals.find(f.key); earlier != nil && !f.is("SlurmctldHost") {
				im.noteRepeated(earlier)
			}
			im.globals = append(im.globals, f)
		}
	}
}

func (im *importer) noteRepeated(earlier *field) {
	if earlier.matchesAny("Prolog Epilog") {
		im.note(NotCarried, earlier, "recent releases of Slurm run every such line, and Muster only the last; name them all with one pattern")
	} else {
		im.note(NotNeeded, earlier, "a later line sets the key again")
	}
}

// dropInvalid takes out what the controllers would refuse, so that the rest can be applied.
func (im *importer) dropInvalid() {
	for im.dropFirstInvalid() {
	}
	empty := state.New()
	empty.SetLevel(fsm.MaxLevel)
	request := &apiv1.ChangeAccountsRequest{Accounts: im.cluster.Accounts, Users: im.cluster.Users, Qos: im.cluster.Qos}
	if _, _, refusal := accounts.Change(&empty.View, request); refusal != nil {
		im.note(NotCarried, &field{key: refusal.Subject, file: cmp.Or(im.sources.Dump, im.sources.Qos)},
			"edit this entry before applying the file: %s", refusal.Sentence)
	}
}

// dropFirstInvalid reports whether it took something out.
func (im *importer) dropFirstInvalid() bool {
	c := im.cluster
	settings := proto.CloneOf(c.Settings)
	settings.Licenses, settings.Switches = c.Licenses, c.Topology
	configuration := &apiv1.Configuration{ClusterName: cmp.Or(c.ClusterName, "unnamed"), Partitions: c.Partitions, NodePools: c.NodePools, Settings: settings}
	if len(c.Partitions) == 0 {
		configuration.Partitions = []*apiv1.Partition{{Name: "any", Nodes: state.AllNodes}}
	}
	refusal := clusterconfig.CheckConfiguration(configuration)
	if refusal == nil {
		return false
	}
	if name, isPartition := strings.CutPrefix(refusal.Subject, "partition "); isPartition {
		im.note(NotCarried, im.partitionLines[name][0], "the partition is left out: %s", refusal.Sentence)
		c.Partitions = slices.DeleteFunc(c.Partitions, func(p *apiv1.Partition) bool { return p.Name == name })
		return true
	}
	if name, isPool := strings.CutPrefix(refusal.Subject, "pool "); isPool {
		im.note(NotCarried, im.globals.find("ResumeProgram"), "pool %s is left out: %s", name, refusal.Sentence)
		c.NodePools = slices.DeleteFunc(c.NodePools, func(pool *apiv1.NodePool) bool { return pool.Name == name })
		return true
	}
	setting, _, _ := strings.Cut(strings.TrimPrefix(refusal.Subject, "settings."), ".")
	origin := im.origins[protoreflect.Name(setting)]
	if origin == nil {
		im.note(NotCarried, &field{key: refusal.Subject, file: im.sources.SlurmConf}, "edit the file before applying it: %s", refusal.Sentence)
		return false
	}
	delete(im.origins, protoreflect.Name(setting))
	message := refusal.Sentence
	switch setting {
	case "cluster_name":
		c.ClusterName = ""
	case "licenses":
		c.Licenses = nil
	case "switches":
		c.Topology = nil
		message = "the whole topology is left out: " + message
	default:
		c.Settings.ProtoReflect().Clear(c.Settings.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(setting)))
	}
	im.note(NotCarried, origin, "%s", message)
	return true
}
