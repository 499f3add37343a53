package state

import (
	"fmt"
	"maps"

	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// RootAccount is the account above all others. It is there without being made.
const RootAccount = "root"

// Sums returns what jobs have together, by account, user, quality of service and licence.
func (v *View) Sums() *tally.Sums { return v.sums }

// Held returns what a job counts for in the sums that it is in.
func (s *State) Held(job uint32) tally.Use { return s.tally.Held(job) }

// CountNodes says how many distinct nodes a sum would have if a job's attempt were replaced by another.
func (s *State) CountNodes(key tally.Key, job uint32, next *apiv1.Attempt) tally.NodeCounts {
	return s.tally.CountNodes(key, job, next)
}

// CountAccounts makes the sums of accounts follow the tree of accounts in the catalogue. It must be called when accounts were put or removed.
func (s *State) CountAccounts() {
	if parents := s.parents(); !maps.Equal(parents, s.sums.Parents()) {
		s.tally.SetParents(parents)
	}
}

func (v *View) parents() map[string]string {
	parents := map[string]string{RootAccount: ""}
	for e := range v.Entries(EntryAccount) {
		switch a := e.GetAccount(); {
		case a.Name == RootAccount:
		case a.Parent == "":
			parents[a.Name] = RootAccount
		default:
			parents[a.Name] = a.Parent
		}
	}
	return parents
}

// countPartitions counts everything again if partitions have other qualities of service than before.
func (s *State) countPartitions() {
	qos := s.partitionQos()
	if maps.Equal(qos, s.sums.Partitions()) {
		return
	}
	s.tally.Reset(qos)
	s.View.count(s.tally)
}

func (v *View) partitionQos() map[string]string {
	qos := map[string]string{}
	for _, p := range v.configuration.GetPartitions() {
		if p.Qos != "" {
			qos[p.Name] = p.Qos
		}
	}
	return qos
}

// count adds everything that there is to a tally that knows accounts and partitions.
func (v *View) count(t *tally.Tally) {
	for e := range v.Entries(EntryUsage) {
		t.Charged(nil, e.GetUsage())
	}
	for j := range v.ScanActiveJobs(0) {
		t.Job(nil, j)
		t.Hold(j, v.Attempt(j.Id, j.Status.Attempt))
	}
}

// checkSums compares the sums with what they are when everything is counted anew.
func (v *View) checkSums() error {
	fresh := tally.New()
	fresh.SetParents(v.parents())
	fresh.Reset(v.partitionQos())
	v.count(fresh)
	if key, same := v.sums.Equal(&fresh.Sums); !same {
		return fmt.Errorf("the sum of %+v is %+v, counted again %+v", key, v.sums.Of(key), fresh.Of(key))
	}
	return nil
}
