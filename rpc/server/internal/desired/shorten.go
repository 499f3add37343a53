package desired

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/state"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/orderlists"
)

// maxInlineBytes is the longest list that every order repeats.
const maxInlineBytes = 256

// Shorten takes what grows with a job's width out of the orders of a response, as far as the agent that asks can put it back.
func (g *Gangs) Shorten(request *nodev1.SyncRequest, response *nodev1.SyncResponse) {
	for _, order := range response.Desired {
		if request.TakesFoldedCounts {
			g.foldCounts(order)
		}
		if request.KnownLists != nil {
			g.replaceLongLists(order, request.KnownLists.Keys, response)
		}
	}
}

func (g *Gangs) foldCounts(order *nodev1.DesiredAttempt) {
	for _, step := range order.Steps {
		fold := func() string { return notation.FoldCounts(step.TasksPerNode) }
		if len(step.TasksPerNode) < wideNodes {
			step.FoldedTasksPerNode = fold()
		} else {
			step.FoldedTasksPerNode = g.counts.findOrMake(idOf(step.TasksPerNode), fold)
		}
		step.TasksPerNode = nil
	}
}

// replaceLongLists sends each list once to each node. An order has the job's node list three times, and a launch has four orders.
func (g *Gangs) replaceLongLists(order *nodev1.DesiredAttempt, known []string, response *nodev1.SyncResponse) {
	isLong := func(list *string) bool { return len(*list) > maxInlineBytes }
	if !slices.ContainsFunc(orderlists.Fields(order), isLong) {
		return
	}
	unshare(order)
	for _, list := range orderlists.Fields(order) {
		if !isLong(list) {
			continue
		}
		key := g.keys.findOrMake(*list, func() string {
			sum := sha256.Sum256([]byte(*list))
			return orderlists.KeyPrefix + hex.EncodeToString(sum[:16])
		})
		if !slices.Contains(known, key) {
			if response.Lists == nil {
				response.Lists = map[string]string{}
			}
			response.Lists[key] = *list
		}
		*list = key
	}
}

// unshare gives an order its own copies of the messages with lists that it shares with the state and with other orders.
func unshare(order *nodev1.DesiredAttempt) {
	if order.Job.GetStatus() != nil {
		order.Job = state.CopyJob(order.Job)
		order.Job.Status = state.CopyJobStatus(order.Job.Status)
	}
	order.Components = slices.Clone(order.Components)
	for i, component := range order.Components {
		order.Components[i] = proto.CloneOf(component)
	}
}
