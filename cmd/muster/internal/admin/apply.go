package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// exitChanges is the exit code of a dry run that found changes.
	exitChanges = 5
	// maxKeptNames bounds the line about entries that are not in the file; --json has all.
	maxKeptNames = 20
)

type applyOptions struct {
	file, ifVersion      string
	dryRun, prune, force bool
}

// applyReport is the outcome of "muster apply", and its JSON.
type applyReport struct {
	Changes  []clusterfile.Change `json:"changes"`
	Kept     []string             `json:"kept"`
	Affected []affectedJobs       `json:"affected"`
	Warnings []string             `json:"warnings"`
	// hasReservationWarnings is set if the warnings may name jobs that Affected does not.
	hasReservationWarnings bool
	Applied                bool `json:"applied"`
	// Version is the cluster's when the command ends.
	Version string `json:"version"`
}

type affectedJobs struct {
	Effect  string   `json:"effect"`
	Message string   `json:"message"`
	JobIDs  []uint32 `json:"jobIds"`
	Count   uint32   `json:"count"`
	line    string
}

// ApplyCommand is `muster apply`.
func ApplyCommand(a *cli.App) *cobra.Command {
	var o applyOptions
	c := &cobra.Command{
		Use: "apply -f FILE", Short: "Apply a file of partitions, QOS, accounts and settings",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cli.Usagef("muster apply takes its file with -f: muster apply -f %s", args[0])
			}
			return nil
		},
		Long: `Make the cluster match a YAML or JSON file, in the format that "muster cluster export" prints.
The command prints the differences and the affected jobs, and makes all changes or none; reservations follow, one by one.
It stops no running job.

A section that the file does not have is left alone. An entry that the file omits from a section is kept,
unless --prune is given. A file with a version is refused if the cluster has changed since.

With --dry-run the exit code is 0 for no changes and 5 for changes.
See docs/operator/configuration.md for the format.`,
		Example: "  muster cluster export > cluster.yaml\n  muster apply -f cluster.yaml --dry-run\n  muster apply -f cluster.yaml",
		RunE:    func(c *cobra.Command, _ []string) error { return applyFile(c.Context(), a, o) },
	}
	flags := c.Flags()
	flags.StringVarP(&o.file, "file", "f", "", "cluster `file`, or - for standard input")
	flags.BoolVar(&o.dryRun, "dry-run", false, "check the file and print its effects, but change nothing")
	flags.BoolVar(&o.prune, "prune", false, "remove the entries that the file omits from its sections, with their usage")
	flags.BoolVar(&o.force, "force", false, "ignore the file's version")
	flags.StringVar(&o.ifVersion, "if-version", "", "refuse if the cluster has changed since this `version`, which a dry run prints")
	return c
}

func applyFile(ctx context.Context, a *cli.App, o applyOptions) error {
	if o.file == "" {
		return cli.Usagef("name the cluster file with -f FILE, or -f - for standard input")
	}
	file, err := clusterfile.Load(o.file, a.In)
	if err != nil {
		return err
	}
	if o.force {
		file.Version = nil
	}
	if o.ifVersion != "" {
		if file.Version, err = clusterconfig.ParseRevision(o.ifVersion); err != nil {
			return cli.Usagef("--if-version: %v", err)
		}
	}
	return a.WithClient(ctx, func(api *client.Client) error { return applyToCluster(ctx, a, api, file, o) })
}

func applyToCluster(ctx context.Context, a *cli.App, api *client.Client, file *clusterfile.File, o applyOptions) error {
	cluster, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
	if err != nil {
		return err
	}
	plan, err := file.Plan(cluster, o.prune)
	if err != nil {
		return err
	}
	reservations, err := file.PlanReservations(ctx, api.Reservations(), o.prune)
	if err != nil {
		return err
	}
	report := applyReport{
		Changes:  append([]clusterfile.Change{}, slices.Concat(plan.Changes, reservations.Changes)...),
		Kept:     append([]string{}, slices.Concat(plan.Kept, reservations.Kept)...),
		Affected: []affectedJobs{}, Warnings: append([]string{}, file.Warnings()...),
		Version: clusterconfig.FormatRevision(clusterfile.VersionOf(cluster)),
	}
	if !a.JSON {
		printPlan(a, report)
	}
	if len(plan.Changes) > 0 {
		if err := file.CheckVersion(cluster, file.Version); err != nil {
			return err
		}
		response, err := plan.Send(ctx, api.Configuration(), o.dryRun)
		if err != nil {
			return err
		}
		report.addResponse(file, response)
	}
	if len(reservations.Changes) > 0 {
		reservations.FollowsOtherChanges = len(plan.Changes) > 0
		warnings, err := reservations.Send(ctx, o.dryRun)
		if err != nil && report.Applied {
			return fmt.Errorf("%w\nThe other sections were applied", err)
		}
		if err != nil {
			return err
		}
		report.Warnings, report.Applied = append(report.Warnings, warnings...), !o.dryRun
		report.hasReservationWarnings = len(warnings) > 0
	}
	if a.JSON {
		err = a.PrintValue(report)
	} else {
		printApplyReport(a, report)
	}
	if err == nil && o.dryRun && len(report.Changes) > 0 {
		return &cli.ExitError{Code: exitChanges}
	}
	return err
}

func (r *applyReport) addResponse(file *clusterfile.File, response *apiv1.ApplyConfigurationResponse) {
	for _, warning := range response.Warnings {
		r.Warnings = append(r.Warnings, file.Locate(warning))
	}
	for _, jobs := range response.Affected {
		r.Affected = append(r.Affected, affectedJobs{
			Effect: jobs.Effect.String(), Message: jobs.Message, JobIDs: jobs.JobIds, Count: jobs.Count, line: rpc.DescribeAffected(jobs),
		})
	}
	if response.Revision != nil {
		r.Applied, r.Version = true, clusterconfig.FormatRevision(response.Revision)
	}
}

func printPlan(a *cli.App, plan applyReport) {
	for _, change := range plan.Changes {
		fmt.Fprintln(a.Out, change)
	}
	if len(plan.Kept) == 0 {
		return
	}
	names := strings.Join(plan.Kept[:min(len(plan.Kept), maxKeptNames)], ", ")
	if more := len(plan.Kept) - maxKeptNames; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	fmt.Fprintf(a.Out, "Not in the file, and kept without --prune: %s\n", notation.Printable(names))
}

func printApplyReport(a *cli.App, r applyReport) {
	a.PrintWarnings(r.Warnings)
	if len(r.Changes) == 0 {
		fmt.Fprintln(a.Out, "No changes.")
		return
	}
	if len(r.Affected) > 0 {
		fmt.Fprintln(a.Out, "\nAffected jobs:")
	} else if !r.hasReservationWarnings {
		fmt.Fprintln(a.Out, "\nNo job is affected.")
	}
	for _, jobs := range r.Affected {
		fmt.Fprintln(a.Out, "  "+notation.Printable(jobs.line))
	}
	if r.Applied {
		fmt.Fprintf(a.Out, "Applied. The cluster is at version %s.\n", r.Version)
	} else {
		fmt.Fprintf(a.Out, "Dry run: nothing was changed. The cluster is at version %s.\n", r.Version)
	}
}
