package nodes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

func removeNodesCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "remove NODE…", Short: "Retire nodes and revoke their certificates", Args: cli.AtLeastOne("node names"),
		Long: "Retire nodes and revoke their certificates. A node must have no jobs: drain it first, or mark it fenced if it is dead.\n" +
			"Finished jobs keep its name. To use the name again, run `muster join` on the machine with a new token.",
		Example: "  muster nodes drain n4 --reason retiring\n  muster nodes remove n4",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			var references []*apiv1.NodeReference
			err := administerNodes(ctx, a, "Removed", names, func(s apiv1connect.NodeAdminServiceClient) (nodesAnswer, error) {
				answer, err := s.RemoveNodes(ctx, &apiv1.RemoveNodesRequest{RequestId: client.NewRequestID(), Names: names})
				references = answer.GetReferences()
				a.PrintWarnings(answer.GetWarnings())
				return answer, err
			})
			for _, reference := range references {
				fmt.Fprintln(a.ErrOut, "muster:", record.ReferenceWarning(reference))
			}
			return err
		}),
	}
}

func acceptHardwareCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "accept NODE…", Short: "Accept that nodes have less hardware or fewer network ports than before, and end the drain for that", Args: cli.AtLeastOne("node names"),
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			return administerNodes(ctx, a, "Accepted the hardware of", names, func(s apiv1connect.NodeAdminServiceClient) (nodesAnswer, error) {
				return s.AcceptHardware(ctx, &apiv1.AcceptHardwareRequest{RequestId: client.NewRequestID(), Names: names})
			})
		}),
	}
}

func repairedNodesCommand(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "repaired NODE…", Short: "Record a repair: forget the nodes' failures, test them, and return them to service", Args: cli.AtLeastOne("node names"),
		Example: "  muster nodes repaired n7 --reason 'replaced the cable of port 2'",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			if reason == "" {
				return cli.Usagef("nodes repaired needs --reason, which `muster failures` shows")
			}
			return a.WithClient(ctx, func(api *client.Client) error {
				answer, err := api.Repairs().RecordRepair(ctx, &apiv1.RecordRepairRequest{RequestId: client.NewRequestID(), Names: names, Reason: reason})
				if err != nil {
					return err
				}
				return a.ReportChange(answer, answer.Refusals, func() {
					if changed := describeChangedNodes(names, answer.Refusals); changed != "" {
						fmt.Fprintf(a.Out, "Recorded the repair of %s; a drained node returns when it is idle and its checks have passed\n", changed)
					}
				})
			})
		}),
	}
	c.Flags().StringVarP(&reason, "reason", "r", "", "`text` that says what was done")
	return c
}

func rebootNodesCommand(a *cli.App) *cobra.Command {
	request := &apiv1.RebootNodesRequest{}
	var nextState, within string
	var cancel bool
	c := &cobra.Command{
		Use: "reboot {NODE… | --all}", Short: "Reboot nodes once they are idle",
		Example: "  muster nodes reboot n[1-8] --asap --reason 'kernel update'\n  muster nodes reboot --all --within 15m --reason 'new driver'\n  muster nodes reboot n3 --cancel",
		RunE: func(c *cobra.Command, args []string) (err error) {
			if request.Names, err = cli.ParseHostLists(args); err != nil {
				return err
			}
			if request.All == (len(args) > 0) {
				return cli.Usagef("nodes reboot needs either node names or --all")
			}
			if request.NextState, err = parseNextState(nextState); err != nil {
				return err
			}
			if within != "" {
				if request.EndWorkAfterS, err = recovery.Seconds(within); err != nil {
					return cli.Usagef("--within=%s: %v", within, err)
				}
			}
			if !cancel {
				return rebootNodes(c.Context(), a, request)
			}
			if request.Asap || request.Reason != "" || nextState != "" || within != "" {
				return cli.Usagef("--cancel cannot be combined with --asap, --within, --next-state or --reason")
			}
			return cancelReboot(c.Context(), a, &apiv1.CancelRebootRequest{Names: request.Names, All: request.All})
		},
	}
	flags := c.Flags()
	flags.BoolVar(&request.All, "all", false, "reboot every node")
	flags.BoolVar(&request.Asap, "asap", false, "drain the nodes until they are rebooted; otherwise they keep getting jobs")
	flags.StringVar(&within, "within", "", "stop running jobs after this `TIME` (10m); they are notified at once, and restart on rebooted nodes; implies --asap")
	flags.StringVar(&nextState, "next-state", "", "`state` after the reboot: resume (also ends an earlier drain) or down (stay drained)")
	flags.StringVarP(&request.Reason, "reason", "r", "", "`reason` to show in node listings")
	flags.BoolVar(&cancel, "cancel", false, "cancel reboots that have not been issued")
	return c
}

func parseNextState(word string) (apiv1.RebootNextState, error) {
	switch strings.ToLower(word) {
	case "":
		return apiv1.RebootNextState_REBOOT_NEXT_STATE_UNSPECIFIED, nil
	case "resume":
		return apiv1.RebootNextState_REBOOT_NEXT_STATE_RESUME, nil
	case "down":
		return apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN, nil
	}
	return 0, cli.Usagef("--next-state=%s: use resume or down", word)
}

func rebootNodes(ctx context.Context, a *cli.App, request *apiv1.RebootNodesRequest) error {
	request.RequestId = client.NewRequestID()
	return administerNodes(ctx, a, "Requested the reboot of", request.Names, func(s apiv1connect.NodeAdminServiceClient) (nodesAnswer, error) {
		return s.RebootNodes(ctx, request)
	})
}

func cancelReboot(ctx context.Context, a *cli.App, request *apiv1.CancelRebootRequest) error {
	request.RequestId = client.NewRequestID()
	return administerNodes(ctx, a, "Cancelled the reboot of", request.Names, func(s apiv1connect.NodeAdminServiceClient) (nodesAnswer, error) {
		return s.CancelReboot(ctx, request)
	})
}

// nodesAnswer is what the answers of NodeAdminService have in common.
type nodesAnswer interface {
	proto.Message
	GetRefusals() []*apiv1.ErrorDetail
}

// administerNodes makes one call and reports for which nodes it was done. No names means all nodes.
func administerNodes(ctx context.Context, a *cli.App, done string, names []string, call func(apiv1connect.NodeAdminServiceClient) (nodesAnswer, error)) error {
	return a.WithClient(ctx, func(c *client.Client) error {
		answer, err := call(c.NodeAdmin())
		if err != nil {
			return err
		}
		return a.ReportChange(answer, answer.GetRefusals(), func() {
			if changed := describeChangedNodes(names, answer.GetRefusals()); changed != "" {
				fmt.Fprintln(a.Out, done, changed)
			}
		})
	})
}

// describeChangedNodes names the nodes that were not refused; "" if there are none, or the refusals do not tell.
func describeChangedNodes(names []string, refusals []*apiv1.ErrorDetail) string {
	switch {
	case len(names) == 0 && len(refusals) == 0:
		return "all nodes"
	case len(names) == 0:
		return "all nodes but those named in the errors"
	}
	refused := map[string]bool{}
	for _, refusal := range refusals {
		name, isOfNode := strings.CutPrefix(refusal.Subject, "node ")
		if !isOfNode {
			return ""
		}
		refused[name] = true
	}
	return notation.Fold(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return refused[name] }))
}

// rebootMark says how far a node's reboot is; "" if it has none.
func rebootMark(n *apiv1.Node) string {
	if n.Reboot == nil {
		return ""
	}
	state := notation.EnumName(n.Reboot.State)
	return "reboot " + strings.ToLower(strings.ReplaceAll(state, "_", " "))
}
