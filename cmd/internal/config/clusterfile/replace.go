package clusterfile

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// PlanReplacing is Plan for a new version of a file. The partitions, pools, licenses, switches and settings that only the
// previous version had are removed; those that neither version has are kept. So are all accounts, users and QOS, whose usage
// would be lost. previous may be nil. The plan's Kept is empty.
func (f *File) PlanReplacing(previous *File, cluster *apiv1.GetConfigurationResponse) (*Plan, error) {
	const prune = false
	p, err := f.Plan(cluster, prune)
	if err != nil {
		return nil, err
	}
	p.Kept = nil
	if previous == nil {
		return p, nil
	}
	old, wanted := previous.content, f.content
	p.after.Partitions = withoutDropped(p.after.Partitions, old.Partitions, wanted.Partitions)
	p.after.NodePools = withoutDropped(p.after.NodePools, old.NodePools, wanted.NodePools)
	p.after.Licenses = withoutDropped(p.after.Licenses, old.Licenses, wanted.Licenses)
	p.after.Topology = withoutDropped(p.after.Topology, old.Topology, wanted.Topology)
	old.Settings.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if !wanted.Settings.ProtoReflect().Has(field) {
			p.after.Settings.ProtoReflect().Clear(field)
		}
		return true
	})
	p.Changes = diff(p.before, p.after)
	return p, nil
}

// withoutDropped removes the entries that old names and wanted does not.
func withoutDropped[M proto.Message](entries, old, wanted []M) []M {
	oldByName, wantedByName := indexByName(old), indexByName(wanted)
	return slices.DeleteFunc(entries, func(entry M) bool {
		_, wasListed := oldByName[nameOf(entry)]
		_, isListed := wantedByName[nameOf(entry)]
		return wasListed && !isListed
	})
}
