package clusterfile

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Prefixes of the names of removable entries. Clusters store these names.
const (
	partitionPrefix = "partition/"
	poolPrefix      = "pool/"
	licensePrefix   = "license/"
	switchPrefix    = "switch/"
	settingPrefix   = "setting/"
)

// RemovableEntries names the file's partitions, pools, licenses, switches and settings, in sorted order. Accounts, users and QOS
// are not among them, because their usage would be lost.
func (f *File) RemovableEntries() []string {
	names := slices.Concat(
		prefixedNames(partitionPrefix, f.content.Partitions),
		prefixedNames(poolPrefix, f.content.NodePools),
		prefixedNames(licensePrefix, f.content.Licenses),
		prefixedNames(switchPrefix, f.content.Topology),
	)
	for field := range f.content.Settings.ProtoReflect().Range {
		names = append(names, settingName(field))
	}
	slices.Sort(names)
	return names
}

func prefixedNames[M proto.Message](prefix string, entries []M) []string {
	var names []string
	for _, entry := range entries {
		names = append(names, prefix+nameOf(entry))
	}
	return names
}

func settingName(field protoreflect.FieldDescriptor) string {
	return settingPrefix + string(field.Name())
}

// PlanReplacing is Plan for a new version of a file. previous has the RemovableEntries of the previous version. Those that the
// file no longer has are removed; entries that neither version has are kept. The plan's Kept is empty.
func (f *File) PlanReplacing(previous []string, cluster *apiv1.GetConfigurationResponse) (*Plan, error) {
	const prune = false
	p, err := f.Plan(cluster, prune)
	if err != nil {
		return nil, err
	}
	p.Kept = nil
	isDropped := map[string]bool{}
	for _, name := range previous {
		isDropped[name] = true
	}
	for _, name := range f.RemovableEntries() {
		delete(isDropped, name)
	}
	p.after.Partitions = withoutDropped(p.after.Partitions, partitionPrefix, isDropped)
	p.after.NodePools = withoutDropped(p.after.NodePools, poolPrefix, isDropped)
	p.after.Licenses = withoutDropped(p.after.Licenses, licensePrefix, isDropped)
	p.after.Topology = withoutDropped(p.after.Topology, switchPrefix, isDropped)
	settings := p.after.Settings.ProtoReflect()
	for field := range settings.Range {
		if isDropped[settingName(field)] {
			settings.Clear(field)
		}
	}
	p.Changes = diff(p.before, p.after)
	return p, nil
}

func withoutDropped[M proto.Message](entries []M, prefix string, isDropped map[string]bool) []M {
	return slices.DeleteFunc(entries, func(entry M) bool { return isDropped[prefix+nameOf(entry)] })
}
