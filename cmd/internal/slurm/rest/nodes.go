package rest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/requestid"
)

// updateNode is `scontrol update NodeName=`.
func updateNode(ctx context.Context, c *call) *failure {
	c.warnOfParameters()
	names, err := value.Hosts(c.request.PathValue("name"))
	if err != nil {
		return invalidQuery("node", err.Error())
	}
	body, failed := c.readBody()
	if failed != nil {
		return failed
	}
	changes, err := parseNodeChanges(body)
	if err != nil {
		return newFailure(http.StatusBadRequest, parsingError("request", err.Error()))
	}
	for _, change := range changes {
		change.RequestId, change.Names = requestid.New(), names
		answer, err := c.cluster.Cluster().UpdateNodes(ctx, change)
		if err != nil {
			return failureOf(err, "node")
		}
		if refusals := answer.GetRefusals(); len(refusals) > 0 {
			return refusalOf(refusals[0].Reason, "node", refusals[0].Sentence)
		}
		for _, message := range answer.GetWarnings() {
			c.reply.warn("node", message)
		}
	}
	return nil
}

// nodeMember is the value of a member of a node's update. Clients send a list either as an array or as one text with commas.
type nodeMember string

func (m *nodeMember) UnmarshalJSON(data []byte) error {
	var list []string
	if json.Unmarshal(data, &list) == nil {
		*m = nodeMember(strings.Join(list, ","))
		return nil
	}
	return json.Unmarshal(data, (*string)(m))
}

// parseNodeChanges returns the changes that a body asks for. A member that is null counts as absent.
func parseNodeChanges(body []byte) (changes []*apiv1.UpdateNodesRequest, err error) {
	var members map[string]*nodeMember
	if json.Unmarshal(body, &members) != nil {
		return nil, errors.New(`the body must be an object of texts and lists, such as {"state": ["DRAIN"], "reason": "link errors"}`)
	}
	given := map[string]string{}
	for name, member := range members {
		if member != nil {
			given[name] = string(*member)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		change, text := &apiv1.UpdateNodesRequest{}, given[name]
		switch name {
		case "state":
			if change, err = stateChange(text, given["reason"]); err != nil {
				return nil, err
			}
		case "reason":
			if text != "" && given["state"] == "" {
				return nil, errors.New(`a reason needs a state; add "state": ["DRAIN"], or set comment`)
			}
			continue
		case "comment":
			change.Change = &apiv1.UpdateNodesRequest_Comment{Comment: text}
		case "extra":
			change.Change = &apiv1.UpdateNodesRequest_Extra{Extra: text}
		case "features", "features_act": // The active ones come last, and so count.
			features := value.Items(text)
			change.Change = &apiv1.UpdateNodesRequest_Features{Features: &apiv1.NodeFeatures{Names: features}}
		default:
			return nil, fmt.Errorf("the member %.100q is not supported; state, reason, comment, extra, features and features_act are", name)
		}
		changes = append(changes, change)
	}
	if len(changes) == 0 {
		return nil, errors.New("the body changes nothing; give state, comment, extra or features")
	}
	return changes, nil
}

func stateChange(state, reason string) (*apiv1.UpdateNodesRequest, error) {
	change := &apiv1.UpdateNodesRequest{Reason: reason}
	switch strings.ToUpper(state) {
	case "DRAIN", "FAIL":
		change.Change = &apiv1.UpdateNodesRequest_Drain{Drain: true}
	case "DOWN":
		change.Change = &apiv1.UpdateNodesRequest_Down{Down: true}
	case "RESUME", "UNDRAIN", "IDLE":
		change.Change = &apiv1.UpdateNodesRequest_Resume{Resume: true}
	default:
		return nil, fmt.Errorf("the state %.100q is not supported; give one of DRAIN, FAIL, DOWN, RESUME, UNDRAIN and IDLE", state)
	}
	if !change.GetResume() && reason == "" {
		return nil, fmt.Errorf("the state %s needs a reason", state)
	}
	return change, nil
}
