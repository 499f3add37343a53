package mpi

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/steptree"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/run/pmi"
)

// secretVariable holds the secret that srun generates for a step. It travels in the step's environment, which only the owner and
// the step's nodes may read. Tasks do not get it.
const secretVariable = "MUSTER_PMI_SECRET"

// minSecretLength keeps the secret from being guessed.
const minSecretLength = 16

// Request describes one step on one node.
type Request struct {
	// Order is the attempt's order, with exactly this step.
	Order   *nodev1.DesiredAttempt
	Options *apiv1.TaskOptions
	// Environment is the one that was submitted with the step.
	Environment []string
	// TaskAddress is the address at which other nodes reach this node's tasks.
	TaskAddress string
	// Default is the type for a step that names none; see DefaultType.
	Default string
	// Supervisor is the path of muster-supervisor, beside which muster-pmix is installed.
	Supervisor string
	// TreeWidth is the cluster's setting.
	TreeWidth uint32
}

// DefaultType returns the type for steps without --mpi.
func DefaultType(settings *apiv1.Settings) string { return cmp.Or(settings.GetMpiDefault(), "pmix") }

// Plan returns the process manager that a step asks for, or nil if it asks for none. Every error is the user's fault.
func Plan(r Request) (*supervisorv1.ProcessManager, error) {
	step, kind := r.Order.GetSteps()[0], cmp.Or(r.Options.GetMpi(), r.Default)
	if step.GetStep().GetId() == environ.BatchStep || kind == "" || kind == "none" {
		return nil, nil
	}
	if kind != "pmi2" && kind != "pmix" {
		return nil, fmt.Errorf("unsupported --mpi type %.40q; use pmix, pmi2 or none", kind)
	}
	size := step.GetStep().GetNumTasks()
	manager := &supervisorv1.ProcessManager{
		Size:         size,
		UniverseSize: max(r.Order.GetNumTasks(), size),
		Node:         step.GetNodeIndex(),
		Nodes:        uint32(len(step.GetTasksPerNode())),
		NodeList:     step.GetStep().GetNodeList(),
		Mapping:      processMapping(r.Options.GetDistribution(), step),
		OnDemand:     r.Options.GetMpi() == "",
	}
	if manager.Nodes > 1 {
		secret, _ := environ.Lookup(r.Environment, secretVariable)
		if len(secret) < minSecretLength && manager.OnDemand {
			return nil, nil // started by an older srun, or through the API
		}
		if len(secret) < minSecretLength {
			return nil, fmt.Errorf("MPI tasks on several nodes need %s with at least %d random characters in the step's environment, "+
				"so that the nodes can authenticate each other; srun sets it", secretVariable, minSecretLength)
		}
		manager.Key = deriveKey(secret, r.Order)
		manager.TreeWidth = uint32(steptree.Width(r.TreeWidth, int(manager.Nodes)))
	}
	if address, err := netip.ParseAddr(r.TaskAddress); err == nil {
		manager.Listen = address.String()
	}
	if kind == "pmix" {
		manager.Pmix = planPMIx(r, manager.Key)
	}
	return manager, nil
}

// planPMIx names the step's PMIx server. key is empty for a step on one node.
func planPMIx(r Request, key []byte) *supervisorv1.PmixPlan {
	unguessable := rand.Text()
	if len(key) > 0 {
		mac := hmac.New(sha256.New, key)
		_, _ = mac.Write([]byte("PMIx namespace")) // writing to a hash never fails
		unguessable = hex.EncodeToString(mac.Sum(nil)[:16])
	}
	step := r.Order.GetSteps()[0].GetStep()
	return &supervisorv1.PmixPlan{
		Program:   filepath.Join(filepath.Dir(r.Supervisor), "muster-pmix"),
		Namespace: fmt.Sprintf("muster.%d.%d.%s", r.Order.GetJob().GetId(), step.GetId(), unguessable),
		Directory: "/tmp/muster-pmix." + rand.Text(),
		PartRanks: step.GetPartRanks(),
	}
}

// ParentAddress is where the process manager of this node's parent listens; empty if it does not.
func ParentAddress(step *nodev1.DesiredStep) string {
	if step.GetPmiWidth() > 0 {
		return step.GetPmiParent()
	}
	if step.GetPmiPort() == 0 || step.GetMasterAddress() == "" || step.GetStep().GetId() == environ.BatchStep {
		return ""
	}
	return net.JoinHostPort(step.GetMasterAddress(), strconv.FormatUint(uint64(step.GetPmiPort()), 10))
}

// deriveKey binds a secret to one placement of one step. Nodes of different releases must agree on the hashed text.
func deriveKey(secret string, order *nodev1.DesiredAttempt) []byte {
	fence, step := order.GetFence(), order.GetSteps()[0].GetStep()
	mac := hmac.New(sha256.New, []byte(secret))
	_, _ = fmt.Fprintf(mac, "process manager of %d.%d.%d.%d.%d", // writing to a hash never fails
		order.GetJob().GetId(), fence.GetIncarnation(), fence.GetAttempt(), fence.GetPlacement(), step.GetId())
	return mac.Sum(nil)
}

// processMapping returns PMI_process_mapping, or "" for a layout that this node cannot reconstruct.
func processMapping(distribution string, step *nodev1.DesiredStep) string {
	if len(step.GetStep().GetSpec().GetResources().GetTaskNodes()) > 0 || len(step.GetStep().GetPartRanks()) > 0 {
		return ""
	}
	var nodeOfRank []uint32
	overNodes, _, _ := strings.Cut(distribution, ":") // the rest distributes over CPUs
	switch overNodes {
	case "", "block":
		nodeOfRank = distributeInBlocks(step.GetTasksPerNode())
	case "cyclic":
		nodeOfRank = distributeCyclically(step.GetTasksPerNode())
	default:
		return ""
	}
	for _, rank := range step.GetRanks() {
		controllersAgree := uint64(rank) < uint64(len(nodeOfRank)) && nodeOfRank[rank] == step.GetNodeIndex()
		if !controllersAgree {
			return ""
		}
	}
	return pmi.Mapping(nodeOfRank)
}

func distributeInBlocks(tasksPerNode []uint32) (nodeOfRank []uint32) {
	for node, tasks := range tasksPerNode {
		for range tasks {
			nodeOfRank = append(nodeOfRank, uint32(node))
		}
	}
	return nodeOfRank
}

func distributeCyclically(tasksPerNode []uint32) (nodeOfRank []uint32) {
	if len(tasksPerNode) == 0 {
		return nil
	}
	for round := range slices.Max(tasksPerNode) {
		for node, tasks := range tasksPerNode {
			if round < tasks {
				nodeOfRank = append(nodeOfRank, uint32(node))
			}
		}
	}
	return nodeOfRank
}
