package clusterfile

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// File is a cluster file whose syntax, keys and values are valid.
type File struct {
	// Version is the revision that the file was printed from; nil if it applies to any state.
	Version *apiv1.Revision

	// content has licenses and switches in their own sections, never in its settings.
	content  *apiv1.ClusterFile
	document *yamlproto.Document
}

// Load reads a file; the path "-" means stdin.
func Load(path string, stdin io.Reader) (*File, error) {
	var text string
	var err error
	if path == "-" {
		path = "stdin"
		text, err = textfile.Read(path, stdin)
	} else {
		text, err = textfile.ReadFile(path)
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster file: %w", err)
	}
	return Parse(path, text)
}

// Parse reads YAML or JSON. Each line of an error begins with name and a line number.
func Parse(name, text string) (*File, error) {
	document, err := yamlproto.Parse(name, text)
	if err != nil {
		return nil, err
	}
	f := &File{content: &apiv1.ClusterFile{}, document: document}
	document.Decode(f.content)
	if f.content.Version != "" {
		if f.Version, err = clusterconfig.ParseRevision(f.content.Version); err != nil {
			document.ErrorAt(document.Line(f.content, "version"), "version: %v; keep the printed value, or remove the line", err)
		}
	}
	f.liftSections()
	f.checkReservations()
	f.checkJobOptions()
	NormalizePartitions(f.content.Partitions)
	for _, qos := range f.content.Qos {
		qos.PreemptMode = strings.TrimPrefix(strings.ToLower(qos.PreemptMode), "preempt_mode_")
		if qos.PreemptMode == "false" { // YAML 1.1 tools rewrite off as false.
			qos.PreemptMode = "off"
		}
	}
	if err := document.Err(); err != nil {
		return nil, err
	}
	return f, nil
}

// checkJobOptions refuses a name that the commands would never pass on.
func (f *File) checkJobOptions() {
	for _, o := range f.content.Settings.GetJobOptions() {
		if o.Name != "" && submit.IsBuiltIn(o.Name) {
			f.document.ErrorAt(f.document.Line(o, "name"), "--%s is an option of sbatch, srun or salloc, or abbreviates one; choose another name", o.Name)
		}
	}
}

// NormalizePartitions accepts "all" for "ALL", as Slurm does.
func NormalizePartitions(partitions []*apiv1.Partition) {
	for _, p := range partitions {
		if strings.EqualFold(p.Nodes, state.AllNodes) {
			p.Nodes = state.AllNodes
		}
	}
}

// inSettings maps the sections that the API keeps among the settings to their fields there.
var inSettings = map[protoreflect.Name]protoreflect.Name{"licenses": "licenses", "topology": "switches"}

// liftSections moves licenses and switches out of the settings.
func (f *File) liftSections() {
	settings := f.content.Settings
	if settings == nil {
		return
	}
	for _, section := range []protoreflect.Name{"licenses", "topology"} {
		outer, inner := f.document.Line(f.content, section), f.document.Line(settings, inSettings[section])
		field := settings.ProtoReflect().Descriptor().Fields().ByName(inSettings[section])
		if outer > 0 && settings.ProtoReflect().Has(field) {
			f.document.ErrorAt(inner, "%s are already set by %q in line %d; remove one of the two", inSettings[section], section, outer)
		}
	}
	f.content.Licenses = append(f.content.Licenses, settings.Licenses...)
	f.content.Topology = append(f.content.Topology, settings.Switches...)
	settings.Licenses, settings.Switches = nil, nil
}

// sectionLine returns the line of a section's heading; 0 if the file does not have the section.
func (f *File) sectionLine(section protoreflect.Name) int {
	if section == "settings" && f.content.Settings == nil {
		return 0
	}
	line := f.document.Line(f.content, section)
	if field, lifted := inSettings[section]; lifted && line == 0 {
		return f.document.Line(f.content.Settings, field)
	}
	return line
}

func (f *File) has(sections ...protoreflect.Name) bool {
	return slices.ContainsFunc(sections, func(section protoreflect.Name) bool { return f.sectionLine(section) > 0 })
}

// HasAccounts reports whether the file has QOS, accounts or users, which are no part of a Configuration.
func (f *File) HasAccounts() bool { return f.has("qos", "accounts", "users") }

func (f *File) hasConfiguration() bool {
	return f.has("cluster_name", "partitions", "node_pools", "settings", "licenses", "topology")
}

// Configuration returns the file's configuration, with base's name, partitions and pools where the file has none, and checks it as
// the controllers would. base may be nil.
func (f *File) Configuration(base *apiv1.Configuration) (*apiv1.Configuration, error) {
	c := configurationOf(f.content)
	c.ClusterName = cmp.Or(c.ClusterName, base.GetClusterName())
	if !f.has("partitions") {
		c.Partitions = base.GetPartitions()
	}
	if !f.has("node_pools") {
		c.NodePools = base.GetNodePools()
	}
	if refusal := clusterconfig.CheckConfiguration(c); refusal != nil {
		return nil, fmt.Errorf("%s", f.Locate(refusal))
	}
	return proto.CloneOf(c), nil
}

// WholeConfiguration returns the configuration of a file that replaces one as it is, and so has no accounts.
func (f *File) WholeConfiguration() (*apiv1.Configuration, error) {
	if line := cmp.Or(f.sectionLine("qos"), f.sectionLine("accounts"), f.sectionLine("users"), f.sectionLine("reservations")); line > 0 {
		return nil, fmt.Errorf(`%s:%d: QOS, accounts, users and reservations cannot be set here; use "muster apply -f"`, f.document.Name, line)
	}
	return configurationOf(f.content), nil
}

func configurationOf(content *apiv1.ClusterFile) *apiv1.Configuration {
	settings := &apiv1.Settings{}
	proto.Merge(settings, content.Settings)
	settings.Licenses, settings.Switches = content.Licenses, content.Topology
	if content.Settings == nil && proto.Size(settings) == 0 {
		settings = nil
	}
	return &apiv1.Configuration{ClusterName: content.ClusterName, Partitions: content.Partitions, NodePools: content.NodePools, Settings: settings}
}
