package gpu

import (
	"cmp"
	"fmt"
	"strings"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// fabric judges whether a GPU has joined its NVSwitch fabric.
func (j *judge) fabric(d *nodev1.GpuDevice, r *nodev1.GpuReading) {
	notJoined := "start the service nvidia-fabricmanager, and wait until it is done"
	failed := "see the log of nvidia-fabricmanager; then restart it or reboot the node"
	if j.hasRackFabric(d) {
		notJoined = "check that the rack's NVLink switches and their fabric manager are up, and that the GPU is in an NVLink partition"
		failed = notJoined + "; then reset the GPU or reboot the node"
	}
	switch r.Fabric {
	case nodev1.GpuFabric_GPU_FABRIC_COMPLETED:
	case nodev1.GpuFabric_GPU_FABRIC_UNSPECIFIED:
		if wasRead := len(r.Errors) == 0; wasRead && j.needsFabric(d) {
			j.on(d, Finding{
				Verdict: Failed, Severity: SeverityFailed, Owner: OwnerHardware, Code: CodeFabric,
				Reason: `the driver reports its NVLink fabric as "not supported"`, Clears: failed,
			})
		}
	case nodev1.GpuFabric_GPU_FABRIC_NOT_STARTED, nodev1.GpuFabric_GPU_FABRIC_IN_PROGRESS:
		j.on(d, Finding{
			Verdict: Failed, Severity: SeverityFailed, Owner: OwnerSite, Code: CodeFabric,
			Reason: "it has not joined its NVSwitch fabric, so CUDA programs cannot start", Clears: notJoined,
		})
	case nodev1.GpuFabric_GPU_FABRIC_FAILED:
		j.on(d, Finding{
			Verdict: Failed, Severity: SeverityFailed, Owner: OwnerHardware, Code: CodeFabric,
			Reason: "it could not join its NVSwitch fabric", Clears: failed,
		})
	}
}

// hasRackFabric reports whether the fabric manager runs on the rack's switches instead of the node. A node that has never joined
// knows no domain, so the model decides too.
func (j *judge) hasRackFabric(d *nodev1.GpuDevice) bool {
	return NVLinkDomain(j.facts.Inventory) != "" || isRackModel(d)
}

func isRackModel(d *nodev1.GpuDevice) bool {
	return strings.Contains(d.Model, "GB200") || strings.Contains(d.Model, "GB300")
}

// needsFabric reports whether a GPU without a fabric state is faulty. PCIe cards, single GPUs and older models never have one.
func (j *judge) needsFabric(d *nodev1.GpuDevice) bool {
	if d.MigEnabled {
		return false
	}
	hasPeers, linksToPeers := false, uint32(0)
	for _, p := range j.facts.Inventory.GetPairs() {
		if p.A == d.Index || p.B == d.Index {
			hasPeers = true
			linksToPeers += p.Nvlinks
		}
	}
	// A board without switches divides a GPU's links among its peers. Through switches, every peer is reached by all of them.
	isWiredDirectly := linksToPeers > 0 && linksToPeers <= d.NvlinksActive
	isOnRackTray := isRackModel(d) && hasPeers && !isWiredDirectly
	return d.GetNvlinkDomain() != "" || isOnRackTray
}

// fabricProblems are the fields of the fabric health mask, with their severity under a driver that gives no summary.
var fabricProblems = map[nodev1.GpuFabricProblem]struct {
	words    string
	severity Severity
}{
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_BANDWIDTH:            {"bandwidth is degraded", SeverityDegraded},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_ROUTE_RECOVERY:       {"a route is being recovered", SeverityDegraded},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_ACCESS_TIMEOUT:       {"an access timeout is being recovered from", SeverityDegraded},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_MANAGER_DISCONNECTED: {"the fabric manager is disconnected", SeverityDegraded},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_ROUTE_UNHEALTHY:      {"a route is unhealthy", SeverityFailed},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_CONFIGURATION:        {"the configuration is incorrect", SeverityFailed},
	nodev1.GpuFabricProblem_GPU_FABRIC_PROBLEM_NO_PARTITION:         {"no partition is assigned", SeverityFailed},
}

// fabricHealth judges the fabric's health mask. The driver's own summary, where there is one, sets the severity. No work ends by it: a
// fault that running work cannot survive comes with a recovery action.
func (j *judge) fabricHealth(d *nodev1.GpuDevice, r *nodev1.GpuReading) {
	var words []string
	severity := SeverityInfo
	for _, p := range r.FabricProblems {
		if problem, known := fabricProblems[p]; known {
			words = append(words, problem.words)
			severity = max(severity, problem.severity)
		}
	}
	switch r.FabricHealth {
	case nodev1.GpuFabricHealth_GPU_FABRIC_HEALTH_UNSPECIFIED:
	case nodev1.GpuFabricHealth_GPU_FABRIC_HEALTH_HEALTHY:
		severity = SeverityInfo
	case nodev1.GpuFabricHealth_GPU_FABRIC_HEALTH_LIMITED:
		severity = SeverityDegraded
		words = append(words, "the driver reports limited capacity")
	case nodev1.GpuFabricHealth_GPU_FABRIC_HEALTH_UNHEALTHY:
		severity = SeverityFailed
		words = append(words, "the driver reports it as unhealthy")
	}
	if len(words) == 0 {
		return
	}
	j.on(d, Finding{
		Verdict: verdictOf(severity), Severity: severity, Owner: OwnerHardware, Code: CodeFabricHealth,
		Reason: "NVLink fabric: " + strings.Join(words, ", "),
		Clears: `the driver reports a healthy fabric; see "Fabric" in nvidia-smi -q and the fabric manager's log`,
	})
}

func verdictOf(s Severity) Verdict { return [...]Verdict{OK, Degraded, Failed}[s] }

// NVLinkDomain returns the multi-node NVLink domain that most of a node's GPUs are in, as "CLUSTER-UUID.CLIQUE"; empty if there is none.
func NVLinkDomain(inv *nodev1.GpuInventory) string {
	members := map[string]int{}
	most := ""
	for _, d := range inv.GetDevices() {
		domain := d.GetNvlinkDomain()
		if domain == "" || d.Missing {
			continue
		}
		members[domain]++
		if members[domain] > members[most] {
			most = domain
		}
	}
	return most
}

// splitDomain finds the GPUs that have joined another NVLink domain than the rest of their node.
func (j *judge) splitDomain() {
	domain := NVLinkDomain(j.facts.Inventory)
	for _, d := range j.facts.Inventory.GetDevices() {
		if d.NvlinkDomain == nil || d.Missing || d.GetNvlinkDomain() == domain {
			continue
		}
		j.on(d, Finding{
			Verdict: Degraded, Severity: SeverityDegraded, Owner: OwnerSite, Code: CodeDomainSplit,
			Reason: fmt.Sprintf("its NVLink domain is %s, and that of the node's other GPUs %s", cmp.Or(d.GetNvlinkDomain(), "none"), domain),
			Clears: "put all GPUs of the node into one NVLink partition",
		})
	}
}
