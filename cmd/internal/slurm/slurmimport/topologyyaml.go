package slurmimport

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// importTopology converts the named file, or else the one that Slurm reads: topology.yaml if it exists, otherwise topology.conf.
func (im *importer) importTopology() error {
	path := cmp.Or(im.sources.TopologyConf, filepath.Join(im.directory, "topology.yaml"))
	if extension := filepath.Ext(path); fspath.Exists(path) && (extension == ".yaml" || extension == ".yml") {
		if plugin := im.globals.find("TopologyPlugin"); plugin != nil {
			im.note(NotNeeded, plugin, "%s is used instead", filepath.Base(path))
		}
		im.noteUnread("topology.conf", NotNeeded, filepath.Base(path)+" is used instead")
		return im.convertTopologyYAML(path)
	}
	im.noteUnread("topology.yaml", NotCarried, "--topology-conf names another file")
	statements, err := im.readOptional(im.sources.TopologyConf, "topology.conf", topologyScope)
	im.convertTopology(statements)
	return err
}

// topologyFile is a topology.yaml that is being converted.
type topologyFile struct {
	*yamlproto.Document
	im *importer
}

// convertTopologyYAML converts the cluster's default topology, because Muster has one for all partitions.
func (im *importer) convertTopologyYAML(path string) error {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return err
	}
	document, err := yamlproto.Parse(path, text)
	if err != nil {
		return err
	}
	im.files = append(im.files, path)
	file := topologyFile{document, im}
	topologies := file.Items(file.Root)
	chosen := max(0, slices.IndexFunc(topologies, func(topology *yaml.Node) bool {
		return slices.ContainsFunc(file.Pairs(topology, yamlproto.Fold), func(p yamlproto.Pair) bool {
			return strings.EqualFold(p.Key, "cluster_default") && isYAMLTrue(p.Value.Value)
		})
	}))
	for i, topology := range topologies {
		keys, values := file.readMapping(topology)
		name := keys.take("topology")
		switch {
		case name == nil:
			file.Errorf(topology, "expected a list whose entries begin with \"topology: NAME\"")
		case i != chosen:
			im.noteAll(NotCarried, append(statement{name}, keys...), "a cluster has one topology: the first with cluster_default: true, or else the first")
		default:
			keys.take("cluster_default")
			keys.take("flat") // it is the same as no topology
			file.convertSwitches(values[keys.find("tree")], "switches", "switch")
			file.convertSwitches(values[keys.find("block")], "blocks", "block")
			if kind := cmp.Or(keys.take("tree"), keys.take("block")); kind != nil {
				im.topology.kind, im.topology.origin = kind.key, kind
			}
		}
	}
	return file.Err()
}

func isYAMLTrue(text string) bool {
	return strings.EqualFold(text, "true") || strings.EqualFold(text, "yes")
}

// convertSwitches converts the list of a tree or block topology. definition is nil if the topology is of another type.
func (t topologyFile) convertSwitches(definition *yaml.Node, listKey, nameKey string) {
	keys, values := t.readMapping(definition)
	if sizes := keys.find("block_sizes"); sizes != nil {
		sizes.value, t.im.topology.blockSizes = t.joinScalars(values[sizes]), sizes
	}
	for _, item := range t.listItems(values[keys.take(listKey)]) {
		entry, entryValues := t.readMapping(item)
		name := entry.take(nameKey)
		if name == nil {
			t.Errorf(item, "the entry has no name; add \"%s: NAME\"", nameKey)
			continue
		}
		t.im.addSwitch(name, &apiv1.Switch{
			Name: name.value, Block: nameKey == "block",
			Nodes: t.joinScalars(entryValues[entry.take("nodes")]), Switches: t.joinScalars(entryValues[entry.take("children")]),
		})
	}
}

// readMapping returns a mapping's keys as fields, so that those that nothing takes are reported, and the value of each.
func (t topologyFile) readMapping(mapping *yaml.Node) (keys statement, values map[*field]*yaml.Node) {
	if mapping == nil {
		return nil, nil
	}
	values = map[*field]*yaml.Node{}
	for _, pair := range t.Pairs(mapping, strings.ToLower) {
		f := &field{key: pair.Key, value: cmp.Or(pair.Value.Value, "..."), file: t.Name, line: pair.Line, scope: topologyScope}
		keys, values[f] = append(keys, f), pair.Value
	}
	t.im.fields = append(t.im.fields, keys...)
	return keys, values
}

// listItems is Items for the value of a key that may be missing.
func (t topologyFile) listItems(value *yaml.Node) []*yaml.Node {
	if value == nil {
		return nil
	}
	return t.Items(value)
}

func (t topologyFile) joinScalars(value *yaml.Node) string {
	var texts []string
	for _, item := range t.listItems(value) {
		texts = append(texts, t.Text(item))
	}
	return strings.Join(texts, ",")
}
