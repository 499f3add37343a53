package state

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Preview returns a view with another configuration and changed catalogue entries, and leaves v as it is. The result shares jobs
// and nodes with v. Its revisions and its digest are v's, so it must not reach anything that caches by them.
func (v *View) Preview(c *apiv1.Configuration, put []*logv1.Entry, removed []string) (*View, error) {
	return v.PreviewWithNodes(c, put, removed, nil)
}

// PreviewWithNodes is Preview with new or changed node records. New ones come in the order of their numbers.
func (v *View) PreviewWithNodes(c *apiv1.Configuration, put []*logv1.Entry, removed []string, nodes []*apiv1.Node) (*View, error) {
	// Everything that Configure writes to is new. Cloning a table would write to the original, which other goroutines read.
	empty := New()
	s := &State{View: *v, hash: empty.hash, tally: empty.tally}
	s.sums, s.entries = empty.sums, empty.entries
	s.touched, s.touchedAt, s.changes = empty.touched, empty.touchedAt, empty.changes
	if len(nodes) > 0 {
		s.nodes, s.nodeNames, s.features, s.poolNodes, s.ailing = empty.nodes, empty.nodeNames, empty.features, empty.poolNodes, empty.ailing
		s.partitions, s.removedNodes, s.switchedOff, s.faulty = nil, 0, 0, FaultyNodes{}
		for n := range v.nodeRecords() {
			s.PutNode(n)
		}
		for _, n := range nodes {
			s.PutNode(n)
			s.nextNode = max(s.nextNode, n.Number+1)
		}
	}
	for kind := range entryKinds {
		if kind == EntryIdempotency { // there may be millions, and no configuration refers to them
			continue
		}
		for e := range v.Entries(kind) {
			s.entries.Put(e.Key, e)
		}
	}
	for _, e := range put {
		s.entries.Put(e.Key, e)
	}
	for _, key := range removed {
		s.entries.Delete(key)
	}
	s.configuration = c
	s.tally.SetParents(s.parents())
	s.tally.Reset(s.partitionQos())
	s.count(s.tally)
	if err := s.Configure(c, v.configuredAt); err != nil {
		return nil, err
	}
	return &s.View, nil
}
