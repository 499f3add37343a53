package jobchange

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/containerspec"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An attempt has each node once, so a small service shares nodes by giving up its component. The first component, its host, asks
// for the CPUs and memory of both.

// shareNodes moves the services of a batch job onto the nodes of its first role, as far as they fit there.
func (s *Service) shareNodes(view *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal) {
	if !hasComponentPerRole(spec) || spec.Roles[0].Service || spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return
	}
	if refusal, _ := admission.ValidateSpec(view, spec, owner); refusal != nil { // It also refuses roles below their feature level.
		return
	}
	partitions, _ := records.CandidatePartitions(view, spec)
	defaultMB := uint64(0)
	for _, p := range partitions {
		defaultMB = max(defaultMB, p.DefaultMemoryPerCpuMb)
	}
	foldServices(spec, defaultMB, func(host *apiv1.ResourceRequest) bool {
		alone := state.CopyJobSpec(spec)
		alone.Resources, alone.Roles, alone.ComponentContainers = host, nil, nil
		return s.control.CheckFit(view, alone, owner) == nil
	})
}

// hasComponentPerRole is false for a stored specification that is submitted again with shared nodes.
func hasComponentPerRole(spec *apiv1.JobSpec) bool {
	for index, role := range spec.Roles {
		if int(role.Component) != index {
			return false
		}
	}
	return len(spec.Roles) > 1 && len(spec.Roles) == len(spec.Resources.GetComponents())
}

// foldServices folds each service whose host still fits with it. defaultMB is the memory per CPU of a request that names none.
func foldServices(spec *apiv1.JobSpec, defaultMB uint64, fits func(host *apiv1.ResourceRequest) bool) {
	for index, role := range spec.Roles {
		if !mayShare(spec, role) {
			continue
		}
		host, guest := spec.Resources.Components[0], jobroles.Request(spec, role)
		both := combineRequests(host, guest, defaultMB)
		if both == nil || !fits(both) {
			continue
		}
		spec.Resources.Components[0] = both
		removeComponent(spec, int(role.Component))
		for _, later := range spec.Roles[index+1:] {
			later.Component--
		}
		need := shape.Of(guest)
		role.Component = 0
		role.Shared = &apiv1.SharedNodes{
			Nodes: uint32(need.NodesMin), TasksPerNode: uint32(need.Tasks / need.NodesMin), CpusPerTask: uint32(need.CPUsPerTask),
		}
	}
	if all := spec.Resources; len(all.Components) == 1 {
		spec.Resources = all.Components[0]
		spec.Resources.Licenses = all.Licenses
	}
}

func removeComponent(spec *apiv1.JobSpec, component int) {
	spec.Resources.Components = slices.Delete(spec.Resources.Components, component, component+1)
	if component <= len(spec.ComponentContainers) { // They begin with the second component.
		spec.ComponentContainers = slices.Delete(spec.ComponentContainers, component-1, component)
	}
}

// mayShare reports whether a role is a service that asks for nothing but CPUs and memory, on no more nodes than the first role.
func mayShare(spec *apiv1.JobSpec, role *apiv1.JobRole) bool {
	if !role.Service {
		return false
	}
	host, guest := spec.Resources.Components[0], jobroles.Request(spec, role)
	plain := &apiv1.ResourceRequest{
		NodesMin: guest.NodesMin, NodesMax: guest.NodesMax, Ntasks: guest.Ntasks, NtasksPerNode: guest.NtasksPerNode, CpusPerTask: guest.CpusPerTask,
		MemoryPerNodeMb: guest.MemoryPerNodeMb, MemoryPerCpuMb: guest.MemoryPerCpuMb, ComponentName: guest.ComponentName,
	}
	if slices.Equal(guest.Exclude, host.Exclude) {
		plain.Exclude = guest.Exclude
	}
	need := shape.Of(guest)
	hasRoom := need.NodesMin <= shape.Of(host).NodesMin && need.Tasks%need.NodesMin == 0
	hasSameContainer := proto.Equal(containerspec.OfComponent(spec, role.Component), containerspec.OfComponent(spec, 0))
	// A lost node restarts the whole job if any role on it says so.
	keepsHostScope := jobroles.Scope(spec, role) != jobroles.ScopeJob || jobroles.Scope(spec, spec.Roles[0]) == jobroles.ScopeJob
	return proto.Equal(guest, plain) && hasRoom && hasSameContainer && keepsHostScope
}

// combineRequests returns the host's request with the guest's CPUs and memory added on each node, and with the same tasks. It
// returns nil if what the host has on a node is not known before its placement.
func combineRequests(host, guest *apiv1.ResourceRequest, defaultMB uint64) *apiv1.ResourceRequest {
	need := shape.Of(host)
	hasFixedSize := need.NodesMin == need.NodesMax && (host.NodesMin > 0 || host.GpusTotal == 0)
	if !hasFixedSize || host.Overcommit || host.OneThreadPerCore || host.PackTasks {
		return nil
	}
	hostCPUs, hostMB := countOnNode(host, defaultMB)
	guestCPUs, guestMB := countOnNode(guest, defaultMB)
	both := proto.CloneOf(host)
	both.MinCpusPerNode = uint32(hostCPUs + guestCPUs)
	switch isHostFixed := host.MemoryPerNodeMb > 0 || host.MemoryPerGpuMb > 0; {
	case !isHostFixed && !shape.AsksMemory(guest):
		return both // The memory follows the CPUs, or has no limit.
	case hostMB == 0, host.Exclusive && host.MemoryPerNodeMb == 0:
		return nil // A sum would put a limit on a host that has had none, or the memory of whole nodes.
	default:
		both.MemoryPerNodeMb, both.MemoryPerCpuMb, both.MemoryPerGpuMb = hostMB+guestMB, 0, 0
		return both
	}
}

// countOnNode returns the most that a request takes on one of its nodes. memoryMB is 0 if it has no limit, or takes all.
func countOnNode(r *apiv1.ResourceRequest, defaultMB uint64) (cpus, memoryMB uint64) {
	need := shape.Of(r)
	onOneNode := func(total uint64) uint64 { return (total + need.NodesMin - 1) / need.NodesMin }
	gpus := max(need.GPUsPerNode, onOneNode(need.GPUsTotal))
	cpus = max(onOneNode(need.Tasks)*need.CPUsPerTask, gpus*need.CPUsPerGPU, uint64(r.MinCpusPerNode))
	if !shape.AsksMemory(r) && !r.MemoryAll {
		return cpus, cpus * defaultMB
	}
	return cpus, r.MemoryPerNodeMb + cpus*r.MemoryPerCpuMb + gpus*r.MemoryPerGpuMb
}
