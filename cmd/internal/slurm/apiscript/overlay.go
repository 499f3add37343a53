package apiscript

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fieldGroups are fields that make up one setting. A request that sets one of them replaces all of them.
var fieldGroups = [][]protoreflect.Name{
	{"nodes_min", "nodes_max"},
	{"memory_per_node_mb", "memory_per_cpu_mb", "memory_per_gpu_mb", "memory_all"},
	{"gpus_per_node", "gpus_total", "gpus_per_task", "gpus_option"},
	{"cpus_per_task", "cpus_per_gpu"},
	{"dependencies", "any_dependency"},
	{"open_append", "open_truncate"},
	{"spares", "spare_percent"},
}

// overlay copies the fields that a request sets into the specification that was read from its script.
func overlay(spec, explicit *apiv1.JobSpec) {
	if len(explicit.GetResources().GetComponents()) > 0 {
		spec.Resources = &apiv1.ResourceRequest{}
	}
	if explicit.Array != "" {
		spec.ArrayThrottle = 0
	}
	overlayFields(spec.ProtoReflect(), proto.CloneOf(explicit).ProtoReflect())
}

// overlayRecovery repeats overlay for the fields that are read from the options last.
func overlayRecovery(spec, explicit *apiv1.JobSpec) {
	overlay(spec, &apiv1.JobSpec{Recovery: explicit.Recovery, Checkpoint: explicit.Checkpoint})
}

func overlayFields(lower, upper protoreflect.Message) {
	for field := range upper.Range {
		clearGroup(lower, field.Name())
	}
	for field, value := range upper.Range {
		switch field.Name() {
		case "resources", "task_options", "recovery", "checkpoint", "evaluation":
			overlayFields(lower.Mutable(field).Message(), value.Message())
		default:
			lower.Set(field, value)
		}
	}
}

func clearGroup(message protoreflect.Message, member protoreflect.Name) {
	for _, group := range fieldGroups {
		if !slices.Contains(group, member) {
			continue
		}
		for _, name := range group {
			message.Clear(message.Descriptor().Fields().ByName(name))
		}
	}
}
