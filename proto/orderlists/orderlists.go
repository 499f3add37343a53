package orderlists

import nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

// KeyPrefix begins a key, and no list.
const KeyPrefix = "#"

// Fields returns the fields of an order that have such a text, or its key.
func Fields(order *nodev1.DesiredAttempt) []*string {
	fields := []*string{&order.NodeList, &order.CpusPerNode, &order.TasksPerNode}
	if status := order.Job.GetStatus(); status != nil {
		fields = append(fields, &status.NodeList)
	}
	for _, c := range order.Components {
		fields = append(fields, &c.NodeList, &c.CpusPerNode, &c.TasksPerNode)
	}
	for _, s := range order.Steps {
		fields = append(fields, &s.FoldedTasksPerNode)
		if s.Step != nil {
			fields = append(fields, &s.Step.NodeList)
		}
	}
	return fields
}
