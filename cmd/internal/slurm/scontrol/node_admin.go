package scontrol

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var errNoNodeList = errors.New("name the nodes: ALL or a node list")

// reboot is "reboot [ASAP] [nextstate=RESUME|DOWN] [reason=TEXT] ALL|NODES".
func reboot(ctx context.Context, c *call) error {
	request, err := parseReboot(c.words)
	if err != nil {
		return err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	request.RequestId = c.s.RequestID()
	answer, err := cluster.NodeAdmin().RebootNodes(ctx, request)
	if err != nil {
		return c.explainAs("scontrol_reboot_nodes error", err)
	}
	return c.refusals(answer.GetRefusals())
}

func parseReboot(words []string) (*apiv1.RebootNodesRequest, error) {
	request := &apiv1.RebootNodesRequest{}
	var lists []string
	for _, word := range words {
		key, text, isAssignment := strings.Cut(word, "=")
		switch {
		case strings.EqualFold(word, "asap"):
			request.Asap = true
		case !isAssignment:
			lists = append(lists, word)
		case strings.EqualFold(key, "reason"):
			request.Reason = strings.Trim(text, "\"'")
		case !strings.EqualFold(key, "nextstate"):
			return nil, fmt.Errorf("reboot has no option %s; it takes ASAP, nextstate= and reason=", key)
		case strings.EqualFold(text, "resume"):
			request.NextState = apiv1.RebootNextState_REBOOT_NEXT_STATE_RESUME
		case strings.EqualFold(text, "down"):
			request.NextState = apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN
		default:
			return nil, fmt.Errorf("nextstate=%s: the next state is RESUME or DOWN", text)
		}
	}
	var err error
	request.Names, request.All, err = parseNodeList(lists)
	return request, err
}

// parseNodeList reads one word: ALL or a host list. A second word is more likely part of an unquoted reason than a node.
func parseNodeList(words []string) (names []string, all bool, err error) {
	switch {
	case len(words) == 0 || words[0] == "":
		return nil, false, errNoNodeList
	case len(words) > 1:
		return nil, false, fmt.Errorf("expected one node list, got %q; join nodes with commas, and quote a reason that has spaces", words)
	case strings.EqualFold(words[0], "all"):
		return nil, true, nil
	}
	names, err = value.Hosts(words[0])
	return names, false, err
}

// cancelReboot is "cancel_reboot ALL|NODES".
func cancelReboot(ctx context.Context, c *call) error {
	names, all, err := parseNodeList(c.words)
	if err != nil {
		return err
	}
	return c.cancelRebootOf(ctx, &apiv1.CancelRebootRequest{Names: names, All: all})
}

func (c *call) cancelRebootOf(ctx context.Context, request *apiv1.CancelRebootRequest) error {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	request.RequestId = c.s.RequestID()
	answer, err := cluster.NodeAdmin().CancelReboot(ctx, request)
	if err != nil {
		return c.explain(err)
	}
	return c.refusals(answer.GetRefusals())
}

// deleteObject is "delete NodeName=NODES", or the deletion of a reservation.
func deleteObject(ctx context.Context, c *call) error {
	if len(c.words) == 0 {
		return errors.New("say what to delete: NodeName=NODES, PartitionName=NAME or ReservationName=NAME")
	}
	key, list, isAssignment := strings.Cut(c.words[0], "=")
	lists := c.words[1:]
	if isAssignment {
		lists = append([]string{list}, lists...)
	}
	if entityOf(key) == "partitionname" {
		return c.deletePartition(ctx, lists)
	}
	if entityOf(key) != "nodename" {
		return deleteReservation(ctx, c)
	}
	names, all, err := parseNodeList(lists)
	if all || errors.Is(err, errNoNodeList) {
		return errors.New("name the nodes to delete: scontrol delete NodeName=NODES")
	}
	if err != nil {
		return err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.NodeAdmin().RemoveNodes(ctx, &apiv1.RemoveNodesRequest{RequestId: c.s.RequestID(), Names: names})
	if err != nil {
		return c.explainAs("slurm_delete_node error", err)
	}
	for _, reference := range answer.GetReferences() {
		c.warn([]string{record.ReferenceWarning(reference)})
	}
	c.warn(answer.GetWarnings())
	return c.refusals(answer.GetRefusals())
}
