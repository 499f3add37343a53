package clusterconfig

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxPools bounds the pools, which are searched linearly. A site has one for each machine type and zone.
	maxPools = 100
	// maxLabelBytes is the length of a DNS label, which bounds host names and the values of Kubernetes labels.
	maxLabelBytes = 63
	// maxPoolTimeoutS bounds a boot and a release, so that a lost machine is noticed within a day.
	maxPoolTimeoutS = 86_400
	// maxReplacementsPerHour bounds the times that a pool's status stores.
	maxReplacementsPerHour = 10_000
)

// RefusePool refuses a configuration because of one pool.
func RefusePool(name, message string, args ...any) *apiv1.ErrorDetail {
	return txn.Refuse("CONFIGURATION_INVALID", txn.PoolSubject(name), "pool %.100s: %s", name, fmt.Sprintf(message, args...))
}

// checkPools checks what can be seen of pools without the state.
func checkPools(configs []*apiv1.NodePool) *apiv1.ErrorDetail {
	if len(configs) > maxPools {
		return txn.Refuse("CONFIGURATION_INVALID", "node_pools", "there are %d node pools; at most %d are possible", len(configs), maxPools)
	}
	seen := make(map[string]bool, len(configs))
	poolOf := map[string]string{} // by node name in lower case, as in DNS
	for _, config := range configs {
		if !isDNSLabel(config.Name) {
			return RefusePool(config.Name, "a pool's name has 1 to %d lower-case letters, digits and inner hyphens", maxLabelBytes)
		}
		if seen[config.Name] {
			return RefusePool(config.Name, "it is defined twice; rename or remove one")
		}
		seen[config.Name] = true
		names, err := checkPoolNames(config)
		if err = cmp.Or(err, checkPoolTimes(config), checkPoolShape(config.Shape), checkPoolProvider(config)); err != nil {
			return RefusePool(config.Name, "%v", err)
		}
		for _, name := range names {
			key := strings.ToLower(name)
			if other, taken := poolOf[key]; taken {
				return RefusePool(config.Name, "node %s is already in pool %s; name each node once", name, other)
			}
			poolOf[key] = config.Name
		}
		if len(poolOf) > bounds.MaxNodes {
			return RefusePool(config.Name, "the pools have more than %d nodes in total; name fewer", bounds.MaxNodes)
		}
	}
	return nil
}

// checkPoolNames returns the names of a pool's nodes, if they agree with its sizes.
func checkPoolNames(config *apiv1.NodePool) ([]string, error) {
	if config.Nodes == "" && config.MaxNodes == 0 {
		return nil, errors.New("it has no nodes; set max_nodes, or name them in nodes")
	}
	if config.MaxNodes > bounds.MaxNodes {
		return nil, fmt.Errorf("max_nodes is %d; at most %d are possible", config.MaxNodes, bounds.MaxNodes)
	}
	names, err := pools.Names(config)
	if err != nil {
		return nil, fmt.Errorf("nodes: %w", err)
	}
	most := cmp.Or(int(config.MaxNodes), len(names))
	switch {
	case len(names) == 0:
		return nil, errors.New("nodes is an empty host list; name some, or leave it out and set max_nodes")
	case most > len(names):
		return nil, fmt.Errorf("max_nodes is %d, but nodes has only %d names; add names or lower max_nodes", most, len(names))
	case int(config.MinNodes) > most:
		return nil, fmt.Errorf("min_nodes is %d, above the maximum of %d; lower min_nodes or raise max_nodes", config.MinNodes, most)
	}
	for _, name := range names {
		if !bounds.IsName(name) {
			return nil, fmt.Errorf("%.300q is not a node name: use letters, digits, '_', '-' and '.'", name)
		}
		if config.GetKubernetes() != nil && !isDNSLabel(name) {
			return nil, fmt.Errorf("%s cannot be a pod's host name: use up to %d lower-case letters, digits and inner hyphens", name, maxLabelBytes)
		}
	}
	return names, checkKeepNodes(config)
}

func checkKeepNodes(config *apiv1.NodePool) error {
	kept, err := notation.Expand(config.KeepNodes)
	if err != nil {
		return fmt.Errorf("keep_nodes: %w", err)
	}
	if len(kept) == 0 {
		return nil
	}
	names := pools.NameSet(config)
	for _, name := range kept {
		if !names[name] {
			return fmt.Errorf("keep_nodes has %.300s, which is not one of its nodes; remove that name", name)
		}
	}
	return nil
}

func checkPoolTimes(config *apiv1.NodePool) error {
	switch {
	case config.BootTimeoutS > maxPoolTimeoutS:
		return fmt.Errorf("the boot timeout is %d s; at most %d are possible", config.BootTimeoutS, maxPoolTimeoutS)
	case config.ReleaseTimeoutS > maxPoolTimeoutS:
		return fmt.Errorf("the release timeout is %d s; at most %d are possible", config.ReleaseTimeoutS, maxPoolTimeoutS)
	case config.GetMaxReplacementsPerHour() > maxReplacementsPerHour:
		return fmt.Errorf("max_replacements_per_hour is %d; at most %d are possible", config.GetMaxReplacementsPerHour(), maxReplacementsPerHour)
	}
	return nil
}

func checkPoolShape(shape *apiv1.NodeShape) error {
	switch {
	case shape.GetCpus() == 0 || shape.MemoryMb == 0:
		return errors.New("its shape needs cpus and memory; set them to what the agent of such a machine offers to jobs")
	case shape.Gpus > bounds.MaxGPUs:
		return fmt.Errorf("its shape has %d GPUs; at most %d are possible", shape.Gpus, bounds.MaxGPUs)
	case shape.GpuType != "" && shape.Gpus == 0:
		return errors.New("its shape has a gpu_type and no GPUs; set gpus, or remove the type")
	case shape.GpuType != strings.ToLower(shape.GpuType), strings.Contains(shape.GpuType, " "):
		return fmt.Errorf("no agent reports the GPU type %.100q: a type is the chip's name in lower case; for an NVIDIA H100, write gpu_type h100",
			shape.GpuType)
	case shape.Cpus%max(1, shape.ThreadsPerCore) != 0:
		return fmt.Errorf("its shape has %d CPUs, which is no multiple of %d threads per core; correct one of them", shape.Cpus, shape.ThreadsPerCore)
	}
	for _, feature := range shape.Features {
		if !bounds.IsName(feature) {
			return fmt.Errorf("the feature %.100q is not a name: use letters, digits, '_', '-' and '.'", feature)
		}
	}
	if refusal := bounds.CheckNodeSpec(pools.ShapeSpec(shape, "shape")); refusal != nil {
		return errors.New("its " + strings.Replace(refusal.Sentence, "node shape", "shape", 1))
	}
	return nil
}

func checkPoolProvider(config *apiv1.NodePool) error {
	switch provider := config.Provider.(type) {
	case *apiv1.NodePool_Programs:
		programs := provider.Programs
		err := cmp.Or(checkPoolProgram("resume", programs.GetResume()), checkPoolProgram("suspend", programs.GetSuspend()))
		if err == nil && programs.ResumeFail != "" {
			err = checkPoolProgram("resume_fail", programs.ResumeFail)
		}
		return err
	case *apiv1.NodePool_Kubernetes:
		if !bounds.IsName(provider.Kubernetes.GetPodTemplate()) {
			return errors.New("kubernetes needs pod_template, the name of a PodTemplate in the controllers' namespace")
		}
		return nil
	case *apiv1.NodePool_Local:
		return nil
	default:
		return errors.New("it has no provider; add programs, kubernetes or local")
	}
}

func checkPoolProgram(field, program string) error {
	switch {
	case program == "":
		return fmt.Errorf("programs needs %s, the absolute path of a program on the controllers", field)
	case len(program) > bounds.MaxNameBytes || strings.ContainsRune(program, 0):
		return fmt.Errorf("the path of the %s program has a zero byte, or more than %d bytes", field, bounds.MaxNameBytes)
	case !path.IsAbs(program):
		return fmt.Errorf("the %s program %q is a relative path; give its absolute path on the controllers", field, program)
	}
	return nil
}

func isDNSLabel(name string) bool {
	hasOnlyLabelBytes := strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
	return name != "" && len(name) <= maxLabelBytes && hasOnlyLabelBytes && strings.Trim(name, "-") == name
}
