package hostrun

import (
	"context"
	"net/http"
	"net/url"
	"strings"
)

// unknownPosition is the value of Oracle Cloud's labels on every machine whose position it does not know.
const unknownPosition = "no-imds-data"

// Topology says which labels of a Kubernetes node give the network position of a pod on it.
type Topology struct {
	// Machine is the Kubernetes node; empty means that no labels are read.
	Machine string
	// AccountDir has the files token and ca.crt of a service account that may get nodes.
	AccountDir string
	// BlockLabels are tried in order. So are SwitchLabels, each of which lists the levels from the top, separated by commas.
	BlockLabels, SwitchLabels []string
}

// describeTopology waits for the API server: a node that joined without its position would be placed wrongly for its whole life.
func (r *runner) describeTopology(ctx context.Context, t Topology) error {
	if t.Machine == "" {
		return nil
	}
	return r.retry(ctx, "read the labels of the Kubernetes node "+t.Machine, func(ctx context.Context) error {
		labels, err := t.readLabels(ctx)
		if err != nil {
			return err
		}
		block, switches := t.place(labels)
		if block == "" && switches == "" {
			r.log.Warn("no label gives the machine's network position, so jobs are placed without it; "+
				"name its labels in the chart's topology.blockLabels and topology.switchLabels", "machine", t.Machine)
			return nil
		}
		r.log.Info("read the network position", "machine", t.Machine, "block", block, "switches", switches)
		for _, option := range [][2]string{{"block", block}, {"switches", switches}} {
			if option[1] != "" {
				r.defaultAgentOption(option[0], option[1])
			}
		}
		return nil
	})
}

// place prefers the list of which the machine has the most labels, because lists may share some. A dot would separate levels.
func (t Topology) place(labels map[string]string) (block, switches string) {
	valuesOf := func(names []string) (values []string) {
		for _, name := range names {
			if value := labels[name]; value != "" && value != unknownPosition {
				values = append(values, strings.ReplaceAll(value, ".", "-"))
			}
		}
		return values
	}
	if blocks := valuesOf(t.BlockLabels); len(blocks) > 0 {
		block = blocks[0]
	}
	var path []string
	for _, levels := range t.SwitchLabels {
		if values := valuesOf(strings.Split(levels, ",")); len(values) > len(path) {
			path = values
		}
	}
	return block, strings.Join(path, ".")
}

func (t Topology) readLabels(ctx context.Context) (map[string]string, error) {
	var node struct {
		Metadata struct{ Labels map[string]string }
	}
	err := callKubernetes(ctx, t.AccountDir, http.MethodGet, "/api/v1/nodes/"+url.PathEscape(t.Machine), nil, &node)
	return node.Metadata.Labels, err
}
