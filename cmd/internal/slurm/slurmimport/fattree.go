package slurmimport

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// flattenFatTree converts a network in which a switch has several parents, which Muster's trees cannot express. Each
// connected fabric keeps its leaf switches below one top switch, so that the site keeps its rule that no job spans
// fabrics.
func (im *importer) flattenFatTree() {
	fabrics, isFat := connectSwitches(im.cluster.Topology)
	if !isFat {
		return
	}
	var kept []*apiv1.Switch
	leaves := map[string][]string{} // by fabric
	for _, s := range im.cluster.Topology {
		if s.Switches == "" {
			kept = append(kept, s)
			leaves[fabrics.find(s.Name)] = append(leaves[fabrics.find(s.Name)], s.Name)
		}
	}
	for _, s := range im.cluster.Topology {
		if below := leaves[s.Name]; s.Switches != "" && len(below) > 0 {
			kept = append(kept, &apiv1.Switch{Name: s.Name, Switches: notation.Fold(below)})
		}
	}
	im.cluster.Topology = kept
	im.note(Changed, im.origins["switches"], "some switches have several parents, so all upper switches of a connected fabric become one; "+
		"a job may span all leaf switches of its fabric")
}

// fabricsBySwitch leads from a switch to another of its fabric, and in the end to the one that names the fabric.
type fabricsBySwitch map[string]string

func (f fabricsBySwitch) find(name string) string {
	top := name
	for f[top] != "" {
		top = f[top]
	}
	if top != name {
		f[name] = top // Later searches are short.
	}
	return top
}

// connectSwitches reports whether a switch has several parents. It reports false for a topology with mistakes, which
// dropInvalid explains.
func connectSwitches(topology []*apiv1.Switch) (fabrics fabricsBySwitch, isFat bool) {
	fabrics = fabricsBySwitch{}
	parents := map[string]int{}
	for _, s := range topology {
		parents[s.Name] = 0
	}
	for _, s := range topology {
		children, err := notation.Expand(s.Switches)
		isUnknown := func(name string) bool { _, known := parents[name]; return !known }
		if s.Switches != "" && (err != nil || s.Nodes != "" || slices.ContainsFunc(children, isUnknown)) {
			return nil, false
		}
		for _, child := range children {
			parents[child]++
			isFat = isFat || parents[child] > 1
			if below, above := fabrics.find(child), fabrics.find(s.Name); below != above {
				fabrics[below] = above
			}
		}
	}
	return fabrics, isFat
}
